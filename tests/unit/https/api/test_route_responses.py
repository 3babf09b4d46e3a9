"""The labels for compression, headers and maintenance: what is accepted, and where it shows."""

# ruff: noqa: F811 - fixtures
import json

import msgspec
import pytest

from swarm_agent.core.network.model.proxy_view import ProxyRoute
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.route_responses import MAX_PAGE_BYTES
from swarm_agent.https.control import proxy_needs
from swarm_agent.https.control.proxy_part import ProxyPart
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_swarmctl_calls import swarmctl
from tests.unit.https.api.test_http_routes import labels, routed, update
from tests.unit.https.api.test_route_labels import API, encode
from tests.unit.stacks.api.test_stack_rollback import deploy, list_tasks
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

PAGE = {"maintenance-page": "config:page"}


def read_route(home):
    entries = ProxyPart(home.backend.store, None).part.entries
    (data,) = (entry.data for key, entry in entries.items() if key.startswith("route/"))
    return msgspec.msgpack.decode(data, type=ProxyRoute)


async def create_page(home, data=b"page"):
    assert (await home.ask("POST", "/configs/create", {"Name": "page", "Data": encode(data)}))[0] == 201


def test_headers_are_lines():
    given = labels(headers="\r\n X-A:  1: 2 \r\n\nServer:\nx-a:\u2028 ü\x85\n")
    assert options(given).http.headers == (("x-a", "1: 2"), ("server", ""), ("x-a", "\u2028 ü\x85"))


@pytest.mark.parametrize(
    ("key", "value", "error"),
    [
        ("headers", " \n", "1 to 16 headers"),
        ("headers", "A: b\n" * 17, "1 to 16 headers"),
        ("headers", "A: " + "ü" * 1499, "3001 bytes"),
        *(("headers", f"A: b\n{line}", "line 2") for line in ("b", ": b", "A B: c", "Ü: b", "A : b")),
        *(("headers", f"A: b{one}C: d", "control character") for one in "\r\0\x0b\x7f"),
        *(
            ("headers", f"{name}: 1", f"{name} determines")
            for name in ("Content-Length", "transfer-encoding", "CONNECTION", "Upgrade", "Content-Encoding")
        ),
        ("maintenance", "yes", "true, false"),
        *(("maintenance-page", value, "config:NAME") for value in ("page", "secret:page", "config:")),
    ],
)
def test_invalid_value_is_rejected(key, value, error):
    with pytest.raises(InvalidSpec, match=f"label swarm-agent.http.{key}: .*{error}"):
        options(labels(**{key: value}))


def test_page_must_exist_fit_and_stay(tmp_path):
    async def story(home):
        async def create():
            status, response = await home.ask("POST", "/services/create", routed("web", **PAGE))
            return status, response.get("message", "")

        async def add_version(data):
            return (await home.ask("POST", "/swarm-agent/configs/page/versions", {"Data": encode(data)}))[0]

        assert "there is no config page" in (await create())[1]
        await create_page(home, b"x" * (MAX_PAGE_BYTES + 1))
        assert "it has 50001 bytes, and the proxy serves at most 50000" in (await create())[1]
        assert (await add_version(b"x" * MAX_PAGE_BYTES), (await create())[0]) == (201, 201)
        for data in (b"x" * (MAX_PAGE_BYTES + 1), "ü".encode("latin-1"), "x".encode("utf-16-le")):
            assert await add_version(data) == 400
        assert (await home.ask("DELETE", "/configs/page"))[0] == 400
        assert (await add_version(b"new"), read_route(home).page) == (201, b"new")

    play(tmp_path, story)


def test_stack_sends_its_labels_and_page_to_the_proxy_and_replaces_no_task(shop):
    async def story(s):
        async def apply(text, *words, **given):
            s.write("page.html", text)
            web = {"image": "web:1", "deploy": {"labels": labels(**given)}}
            await deploy(s, {"web": web}, *words, configs={"page": {"file": "page.html"}})
            return read_route(s.home)

        await create_page(s.home, b"of another stack")
        await apply("one")
        tasks = {task.id for task in list_tasks(s, "web")}
        assert "maintenance" not in "".join(await s.ctl("ps", "shop"))
        route = await apply("one", compress="true", headers="A: 100%\nB: $$x\n", maintenance="true", **PAGE)
        assert (route.compress, route.maintenance, route.page) == (True, True, b"one")
        assert route.headers == (("a", "100%"), ("b", "$x"))
        assert (await apply("two", "--only", "web", maintenance="true", **PAGE)).page == b"two"
        assert {task.id for task in list_tasks(s, "web")} == tasks
        assert "maintenance is on for https://shop.test" in "".join(await s.ctl("ps", "shop"))
        s.write("page.html", "x" * (MAX_PAGE_BYTES + 1))
        assert "config shop_page as its maintenance page" in "".join(await s.deploy())
        assert read_route(s.home).page == b"two"
        s.write(
            "compose.yaml",
            json.dumps({"services": {"web": {"image": "web:1", "deploy": {"labels": labels()}}}}),
        )
        assert "ends the maintenance of https://shop.test" in "".join(await s.deploy())

    shop(story)


@pytest.mark.parametrize("stated", [{}, {"maintenance": "false"}])
def test_maintenance_by_hand_outlasts_deployments_and_is_not_restored(shop, stated):
    async def story(s):
        async def apply(image):
            web = {"image": image, "deploy": {"labels": labels(**stated)}}
            await deploy(s, {"web": web})
            return read_route(s.home).maintenance

        async def roll_back(number):
            await s.ctl("rollback", "shop", "--to", number, "--detach")
            s.home.backend.settle()
            return read_route(s.home).maintenance

        async def switch(value):
            found = await s.home.get("/services/shop_web")
            found["Spec"]["Labels"]["swarm-agent.http.maintenance"] = value
            path = f"/services/shop_web/update?version={found['Version']['Index']}"
            assert (await s.home.ask("POST", path, found["Spec"]))[0] == 200

        await apply("web:1")
        await switch("true")
        assert [await apply("web:2"), await roll_back("1"), await apply("web:3")] == [True] * 3
        await switch("false")
        assert not await roll_back("2")

    shop(story)


def test_list_and_dashboard_show_the_route_that_is_in_maintenance(tmp_path, capsys):
    async def story(home):
        spec = routed("shop_web", **API, **{"api.maintenance": "true"})
        spec["Labels"]["com.docker.stack.namespace"] = "shop"
        await home.ask("POST", "/services/create", spec)
        assert [one["Maintenance"] for one in await home.get("/swarm-agent/routes")] == [False, True]
        assert (await home.get("/swarm-agent/stacks/shop"))["Maintenance"] == ["https://api.test"]
        assert "shop_web:81 (maintenance)" in await swarmctl(home, capsys, "route", "ls")
        for page, text in (
            ("routes", ">maintenance<"),
            ("services/shop_web", "Maintenance is on for https://api.test."),
            ("stacks", "(maintenance)"),
        ):
            assert (await home.get(f"/swarm-agent/dashboard/{page}")).decode().count(text) == 1, page

    play(tmp_path, story)


def test_routes_that_compress_are_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(proxy_needs, "MAX_COMPRESSING", 1)

    async def story(home):
        assert (await home.ask("POST", "/services/create", routed("a", compress="true")))[0] == 201
        _, response = await home.ask("POST", "/services/create", routed("b", "b.test", compress="true"))
        assert "at most 1 routes" in response["message"]
        assert (await update(home, "a", routed("a", compress="true", maintenance="true")))[0] == 200

    play(tmp_path, story)
