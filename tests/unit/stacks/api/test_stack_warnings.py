"""The warnings of a stack, which of them fail `--strict`, and the files that the output names."""

import asyncio
import base64
import json

import pytest

from swarm_agent import cli
from swarm_agent.core.objects.labels.http_routes import PROXY_LABEL
from swarm_agent.stacks.api import stack_plan
from swarm_agent.stacks.planning import update_forecast
from tests.unit.access.policy.test_writes import run
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api.test_stack_refusals import refuse
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

WEB = "services: {web: {image: a}}\n"
ROUTE = {"swarm-agent.http.hosts": "a.test", "swarm-agent.http.port": "80"}


def with_deploy(image="a", **deploy):
    return json.dumps({"services": {"web": {"image": image, "deploy": deploy}}})


def test_changed_network_fails_strict_and_is_drift(shop):  # noqa: F811
    async def story(s):
        s.write("compose.yaml", WEB)
        await s.deploy()
        closed = (
            WEB.replace("a}", "b}") + "networks: {default: {enable_ipv6: true, driver_opts: {encrypted: ''}}}"
        )
        warning = "network shop_default keeps its settings (EnableIPv6, Options.encrypted)"
        assert warning in await refuse(s, closed, "--strict")
        assert (await s.ctl("deploy", "shop", "-d")).count(warning) == 1
        assert (await s.ctl("diff", "shop")).startswith(
            "network shop_default\n  EnableIPv6: true -> false\n  Options.encrypted: "
        )
        s.write("compose.yaml", WEB)
        assert "service shop_web updated" in await s.deploy("--strict")
        assert await s.ctl("diff", "shop") == "shop is as it was deployed\n"

    shop(story)


UNMET = {
    "wait for service postgress, which does not exist": with_deploy(
        labels={"swarm-agent.depends-on": "postgress:healthy"}
    ),
    "has 253 addresses, but the stack needs 253": with_deploy(replicas=252),
    "has 5 addresses": with_deploy(replicas=4)[:-1]
    + ", networks: {default: {ipam: {config: [subnet: 10.9.0.0/29]}}}}",
    "network.a has no effect": WEB + "networks: {default: {driver_opts: {com.docker.network.a: b}}}",
    "has no effect on the containers": "services: {web: {image: a, labels: [swarm-agent.http.port=80]}}",
}


@pytest.mark.parametrize("warning", UNMET)
def test_unmet_declaration_fails_only_strict(shop, warning):  # noqa: F811
    async def story(s):
        assert warning in await refuse(s, UNMET[warning], "--strict")
        output = await s.ctl("deploy", "shop", "-d")
        assert "service shop_web created" in output
        assert output.count(warning) == 1

    shop(story)


def test_service_that_cannot_start_is_refused_without_strict(shop):  # noqa: F811
    async def story(s):
        error = await refuse(s, with_deploy(resources={"limits": {"memory": "5M"}}))
        assert "services.web: no task would start: engines refuse memory limits below 6 MiB" in error

    shop(story)


def test_declared_dependency_and_room_for_one_task_pass_strict(shop):  # noqa: F811
    async def story(s):
        assert "warning" not in await s.ctl("plan", "shop", "--strict")
        s.write("compose.yaml", with_deploy(replicas=251))
        assert "warning" not in await s.ctl("plan", "shop", "--strict")

    shop(story)


@pytest.mark.parametrize(
    ("labels", "has_proxy", "is_hinted"),
    [({}, False, False), ({}, True, True), (ROUTE, False, True), ({"traefik.enable": "false"}, True, False)],
)
def test_traefik_labels_get_a_hint(shop, labels, has_proxy, is_hinted):  # noqa: F811
    async def story(s):
        node = next(iter(s.home.backend.store.nodes.all()))
        s.home.backend.put(
            replace(node, spec=replace(node.spec, labels={PROXY_LABEL: str(has_proxy).lower()}))
        )
        s.write(
            "compose.yaml", with_deploy(labels={"traefik.http.routers.a.rule": "Host(`a.test`)", **labels})
        )
        output = await s.ctl("deploy", "shop", "-d", "--strict")
        assert "service shop_web created" in output
        assert ("traefik.* labels of shop_web: it reads swarm-agent.http.hosts" in output) is is_hinted
        assert ("http.hosts=a.test swarm-agent.http.port=PORT" in output) is (is_hinted and has_proxy)

    shop(story)


STOP_FIRST = {"update_config": {"order": "stop-first"}}


@pytest.mark.parametrize(
    ("more", "is_noted"),
    [
        ({}, False),
        (STOP_FIRST, True),
        ({"placement": {"max_replicas_per_node": 1}}, True),
        ({**STOP_FIRST, "replicas": 2}, False),
        ({**STOP_FIRST, "labels": {**ROUTE, "swarm-agent.http.hold": "30s"}}, False),
        ({"labels": {}}, False),
    ],
)
def test_interrupting_update_is_noted(shop, more, is_noted):  # noqa: F811
    async def story(s):
        for image, expected in (("a", False), ("b", is_noted), ("b", False)):
            s.write("compose.yaml", with_deploy(image, **{"labels": ROUTE, **more}))
            output = await s.ctl("deploy", "shop", "-d", "--strict")
            assert "exit" not in output
            assert ("this update interrupts requests" in output) is expected

    shop(story)


@pytest.mark.parametrize(
    ("backend", "needs", "is_noted"),
    [
        ({}, ["api"], True),
        ({}, [], False),
        ({"deploy": {"update_config": {"order": "start-first"}}}, ["api"], False),
        ({"volumes": ["/srv/data:/data"]}, ["api"], False),
    ],
)
def test_interrupting_update_of_a_backend_is_noted(shop, backend, needs, is_noted):  # noqa: F811
    async def story(s):
        web = {"image": "web", "depends_on": needs, "deploy": {"labels": ROUTE}}
        for image, expected in (("a", False), ("b", is_noted)):
            s.write(
                "compose.yaml", json.dumps({"services": {"web": web, "api": {"image": image, **backend}}})
            )
            output = await s.ctl("deploy", "shop", "-d")
            assert "exit" not in output
            assert ("this update interrupts requests of shop_web" in output) is expected

    shop(story)


@pytest.mark.parametrize(
    "typo",
    [
        {"deploy": {"labels": {key.replace("-", "_"): value for key, value in ROUTE.items()}}},
        {"labels": ROUTE},
    ],
    ids=["misspelt", "misplaced"],
)
def test_ineffective_label_does_not_remove_a_route(shop, typo):  # noqa: F811
    async def story(s):
        mistaken = json.dumps({"services": {"web": {"image": "a", **typo}}})
        for text, is_refused in ((mistaken, False), (with_deploy(labels=ROUTE), False), (mistaken, True)):
            s.write("compose.yaml", text)
            output = await s.ctl("deploy", "shop", "-d")
            assert ("shop_web would lose its route" in output, "exit 2" in output) == (is_refused, is_refused)
        s.write("compose.yaml", WEB)
        assert "service shop_web updated" in await s.ctl("deploy", "shop", "-d")

    shop(story)


def test_output_names_the_files_that_were_read(shop, monkeypatch, capsys):  # noqa: F811
    async def story(s):
        monkeypatch.chdir(s.folder)
        s.write("compose.override.yaml", "services: {web: {user: $WHO}}")
        s.write(".env", "WHO=me")
        await asyncio.to_thread(
            cli.main, ["--socket", s.home.path, "stack", "plan", "shop", "--json", "--resolve-image=never"]
        )
        output = capsys.readouterr()
        assert output.err == "files read: compose.yaml, compose.override.yaml, .env, key.txt\n"
        assert json.loads(output.out)["Changes"]
        await refuse(s, "services: 1")
        assert s.files == "files read: compose.yaml, .env"

    shop(story)


def test_image_outside_the_policy_is_refused_without_a_warning(tmp_path):
    async def story(swarm):
        await swarm.restrict()
        text = base64.b64encode(b"services: {web: {image: other.test/web}}").decode()
        body = {"Files": ["/c"], "Contents": {"/c": text}, "Name": "shop"}
        project = await swarm.post("deployer", "/swarm-agent/compose", body)
        assert project["Warnings"] == []
        error = await swarm.refuse("deployer", "/swarm-agent/stacks/shop/plan", {"Spec": project["Spec"]})
        assert "other.test/web" in error
        assert "(/c:1)" in error

    run(tmp_path, story)


def test_forecasts_of_one_change_are_limited(shop, monkeypatch):  # noqa: F811
    monkeypatch.setattr(stack_plan, "MAX_FORECASTS", 1)
    monkeypatch.setattr(update_forecast, "list_update_warnings", lambda *_: ["no room"])

    async def story(s):
        assert [line for line in await s.deploy() if "no room" in line] == [
            "warning: service shop_web: no room"
        ]

    shop(story)


def with_volume(image, target, **deploy):
    service = {"image": image, "volumes": [f"data:{target}"], "deploy": deploy}
    return json.dumps({"services": {"db": service}, "volumes": {"data": {}}})


def test_database_without_a_label_gets_no_warning(shop):  # noqa: F811
    async def story(s):
        s.write("compose.yaml", with_volume("mysql", "/var/lib/mysql"))
        assert [line for line in await s.deploy("--strict") if not line.endswith("created")] == []

    shop(story)


def test_pipe_without_pipefail_is_reported_once(shop):  # noqa: F811
    settings = {"repository": "/b", "secret": "restic", "command": "sh -c 'dump | gzip'"}
    labels = {f"swarm-agent.volume.backup.{key}": value for key, value in settings.items()}
    service = {"image": "a", "volumes": ["data:/data"], "deploy": {"labels": labels}}

    async def story(s):
        await s.home.ask("POST", "/secrets/create", {"Name": "restic", "Data": "eA=="})
        s.write("compose.yaml", json.dumps({"services": {"db": service}, "volumes": {"data": {}}}))
        for words in (("plan", "shop"), ("deploy", "shop", "-d"), ("deploy", "shop", "-d")):
            assert (await s.ctl(*words)).count("has a pipe without pipefail") == 1

    shop(story)
