"""The dashboard's buttons: each shows what it would do, then does that, once, in the caller's name; nobody else can press them."""

from __future__ import annotations

import asyncio
import http.client
import re
from html import unescape
from pathlib import Path
from urllib.parse import urlencode

import pytest

from swarm_agent.cli.client import ApiConnection
from swarm_agent.cli.dashboard import DO, PAGES, Door
from tests.unit.core.api.backend_double import NODE_ID, House, play
from tests.unit.core.api.test_swarmctl_calls import SPEC, create, image, update, with_nodes
from tests.unit.diagnostics.dashboard.test_dashboard import door_to, enter

Answer = tuple[int, str, str]


def send(home: House, method: str, path: str, **fields: str) -> Answer:
    """Status, text, and where it leads."""
    connection = ApiConnection(home.path)
    connection.request(method, path, urlencode(fields) if method == "POST" else None)
    answer = connection.getresponse()
    text = unescape(answer.read().decode())
    connection.close()
    return answer.status, text, answer.headers.get("Location", "")


async def planned(home: House, **action: str) -> tuple[str, dict[str, str]]:
    """What the plan says, and what its form sends."""
    status, text, _ = await asyncio.to_thread(send, home, "GET", f"{PAGES}/plan?{urlencode(action)}")
    assert status == 200, text
    form = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', text))
    return re.findall(r"<h1[^>]*>([^<]*)", text)[0], form


async def done(home: House, form: dict[str, str]) -> str:
    status, text, to = await asyncio.to_thread(send, home, "POST", DO, **form)
    assert status == 303, text
    home.backend.settle()
    return to.removeprefix(f"{PAGES}/")


def test_actions_on_a_service(tmp_path: Path) -> None:
    slow = {"UpdateConfig": {"Parallelism": 1, "Delay": 3600 * 10**9}}

    async def story(home: House) -> None:
        with_nodes(home, "host2")
        await create(home, {**SPEC, **slow})
        _, text, _ = await asyncio.to_thread(send, home, "GET", f"{PAGES}/plan?do=rollback&service=web")
        assert "does not have a previous spec" in text
        said, form = await planned(home, do="scale", service="web", replicas="5")
        assert said == "Scale web: 2 created, 3 kept"
        assert len(list(home.backend.store.tasks.all())) == 3, "nothing was changed"
        assert await done(home, form) == "services/web"
        assert (await home.get("/services/web"))["Spec"]["Mode"] == {"Replicated": {"Replicas": 5}}

        said, form = await planned(home, do="restart", service="web")
        assert said == "Restart web: 5 replaced"
        await done(home, form)
        assert (await home.get("/services/web"))["UpdateStatus"]["State"] == "updating"
        said, form = await planned(home, do="pause", service="web")
        await done(home, form)
        assert (await home.get("/services/web"))["UpdateStatus"]["State"] == "paused"
        said, form = await planned(home, do="continue", service="web")
        assert said == "Resume the update of web: 4 replaced, 1 kept"
        await done(home, form)
        assert (await home.get("/services/web"))["UpdateStatus"]["State"] == "updating"

        await update(home, {**image("web:2"), **slow})
        for do in ("pause", "continue", "rollback"):
            _, form = await planned(home, do=do, service="web")
            await done(home, form)
        here = (await home.get("/services/web"))["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
        assert here == "web:1", "a pause leaves the way back as it was"

        await update(home, {**image("web:2"), **slow})
        said, form = await planned(home, do="rollback", service="web")
        await done(home, form)
        assert (await home.get("/services/web"))["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "web:1"

    play(tmp_path, story)


@pytest.mark.slow
def test_actions_on_nodes(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        with_nodes(home, "host2")
        await create(home)
        here = sum(task.node_id == NODE_ID for task in home.backend.store.tasks.all())
        said, form = await planned(home, do="drain", node="host1")
        assert said == f"Drain host1: {here} moved"
        assert await done(home, form) == "nodes"
        assert (await home.get("/nodes/host1"))["Spec"]["Availability"] == "drain"
        assert {t.node_id for t in home.backend.store.tasks.all() if t.ready} == {"0" * 25}
        said, form = await planned(home, do="drain", node="host2")
        assert said == "Drain host2: 3 stopped without a replacement"
        said, form = await planned(home, do="activate", node="host1")
        await done(home, form)
        said, form = await planned(home, do="rebalance")
        assert said == "Rebalance: 1 of 3 tasks would move"
        status, text, _ = await asyncio.to_thread(send, home, "POST", DO, **{**form, "fingerprint": "others"})
        assert status == 409
        assert "Nothing was changed: the plan is out of date" in text
        await done(home, form)
        assert {t.node_id for t in home.backend.store.tasks.all() if t.ready} == {"0" * 25, NODE_ID}

    play(tmp_path, story)


def test_a_plan_that_is_no_longer_true_is_refused(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        with_nodes(home)
        await create(home)
        _, form = await planned(home, do="scale", service="web", replicas="0")
        await update(home, image("web:2"))
        status, text, _ = await asyncio.to_thread(send, home, "POST", DO, **form)
        assert status == 409
        assert "Nothing was changed: the service has changed since this preview" in text
        assert (await home.get("/services/web"))["Spec"]["Mode"] == {"Replicated": {"Replicas": 3}}

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("action", "said"),
    [
        ({"do": "destroy"}, "unknown action 'destroy': the actions are restart,"),
        ({"do": "scale", "service": "web", "replicas": "-1"}, "replicas: '-1' is not a whole number"),
        ({"do": "scale", "service": "gone", "replicas": "1"}, "service gone not found"),
        ({"do": "drain", "node": "gone"}, "node gone not found"),
    ],
)
def test_what_cannot_be_done_is_said(tmp_path: Path, action: dict[str, str], said: str) -> None:
    async def story(home: House) -> None:
        with_nodes(home)
        await create(home)
        for method, path in (("GET", f"{PAGES}/plan?{urlencode(action)}"), ("POST", DO)):
            status, text, _ = await asyncio.to_thread(send, home, method, path, version="1", **action)
            assert status in (400, 404)
            assert said in text

    play(tmp_path, story)


def test_the_door_takes_forms_of_its_own_pages_alone(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        with_nodes(home)
        await create(home)

        def post(door: Door, path: str = DO, **headers: str) -> int:
            connection = http.client.HTTPConnection("127.0.0.1", door.server_port, timeout=20)
            connection.request("POST", path, "do=pause&service=web", {"Host": door.host, **headers})
            status = connection.getresponse().status
            connection.close()
            return status

        def visit(door: Door) -> None:
            cookie, own = enter(door), f"http://{door.host}"
            assert post(door, Origin=own) == 403
            assert post(door, Cookie=cookie) == 403
            assert post(door, Cookie=cookie, Origin="null") == 403
            assert post(door, Cookie=cookie, Origin="http://evil.example") == 403
            assert post(door, Cookie=cookie, Origin=own, Host="evil.example") == 421
            assert post(door, "/services/create", Cookie=cookie, Origin=own) == 400
            assert post(door, Cookie=cookie, Origin=own) == 400, (
                "web is not being updated: the manager says so"
            )
            door.only_reads = True
            assert post(door, Cookie=cookie, Origin=own) == 403

        with door_to(home) as door:
            await asyncio.to_thread(visit, door)

    play(tmp_path, story)


def test_preview_names_the_tasks_of_an_update_in_progress(tmp_path):
    async def story(home):
        with_nodes(home)
        slow = {"UpdateConfig": {"Parallelism": 1, "Delay": 3600 * 10**9}}
        await create(home, {**SPEC, **slow})
        path = f"{PAGES}/plan?do=scale&service=web&replicas=4"
        assert "earlier update" not in (await asyncio.to_thread(send, home, "GET", path))[1]
        await update(home, {**image("web:2"), **slow})
        text = (await asyncio.to_thread(send, home, "GET", path))[1]
        assert "Of these tasks, 2 would change anyway" in text
        assert text.count("an earlier update replaces it") == 2

    play(tmp_path, story)
