"""swarmctl stack reads a file as Docker Compose does for new stacks, and for those that are switched."""

import base64
import json
from urllib.parse import quote

import pytest

from swarm_agent.access.api.scoped_backend import ScopedBackend
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.stacks.api.preparation.swarm_state import add_swarm_state
from swarm_agent.stacks.compose.sources import Sources
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api import test_stacks

shop = test_stacks.shop

SETTING = "swarm-agent.recommended-defaults"
RECOMMENDED, DOCKER = "x-swarm-defaults: recommended\n", "x-swarm-defaults: docker\n"
FILE = """
services:
  web: {image: "registry.test/web:1"}
  db: {image: "registry.test/db:1", volumes: ["data:/var/lib/mysql"]}
  seed: {image: "registry.test/web:1", deploy: {mode: replicated-job}}
volumes: {data: }
"""


async def set_label(s, value="true"):
    swarm = await s.home.get("/swarm")
    spec = {**swarm["Spec"], "Labels": {SETTING: value}}
    return await s.home.ask("POST", f"/swarm/update?version={swarm['Version']['Index']}", spec)


def find(s, name):
    return next(s.home.backend.store.services.by("name", f"shop_{name}"))


def list_labels(s, name):
    labels = find(s, name).spec.labels
    return {key.removeprefix("swarm-agent."): labels[key] for key in labels if key.startswith("swarm-agent.")}


def get_image(s, name):
    return find(s, name).spec.task_template.container_spec.image


def offer(s, name, digit, status="200 OK"):
    body = json.dumps({"Descriptor": {"digest": "sha256:" + digit * 64}, "message": "refused"}).encode()
    s.home.engine.answers[f"/distribution/registry.test/{quote(name)}/json"] = lambda call: call.whole(
        body, status
    )


async def read(s, text, query="build=missing"):
    """Return what the agent makes of a file."""
    contents = {"/shop/compose.yaml": base64.b64encode(text.encode()).decode()}
    body = {"Files": list(contents), "Contents": contents, "Name": "shop"}
    status, project = await s.home.ask("POST", f"/swarm-agent/compose?{query}", body)
    assert status == 200, project
    return project


def test_unset_setting_adds_nothing(shop):
    async def story(s):
        s.write("compose.yaml", FILE)
        await s.deploy()
        assert [list_labels(s, name) for name in ("web", "db", "seed")] == [{}, {}, {}]
        assert not (await s.home.get("/networks/shop_default?scope=swarm"))["Attachable"]

    shop(story)


def test_new_stack_takes_the_setting_and_keeps_it(shop):
    async def story(s):
        await set_label(s)
        s.write("compose.yaml", FILE)
        (note,) = (line for line in await s.deploy("--strict") if not line.endswith("created"))
        assert "an exit with 0 does not restart web" in note
        expected = {"restart": "until-finished", "defaults": "recommended", "names": "compose"}
        assert list_labels(s, "db") == expected
        assert (await s.home.get("/networks/shop_default?scope=swarm"))["Attachable"]
        await set_label(s, "false")
        assert await s.deploy("--strict") == ["nothing has changed"]
        assert await s.ctl("diff", "shop") == "shop is as it was deployed\n"
        s.write("export.yaml", await s.ctl("export", "shop"))
        assert await s.ctl("plan", "shop", file="export.yaml") == "nothing would change\n"
        s.write("compose.yaml", FILE.replace("services:", "services:\n  mail: {image: registry.test/mail}"))
        await s.deploy()
        assert list_labels(s, "mail") == list_labels(s, "web") != {}

    shop(story)


def test_switching_is_explicit_and_replaces_no_task(shop):
    async def story(s):
        def list_runs():
            return {one.id: (one.revision_id, one.job) for one in s.home.backend.store.services.all()}

        s.write("compose.yaml", FILE)
        await s.deploy()
        before = list_runs()
        await set_label(s)
        assert (await s.deploy())[0] == "nothing has changed"
        s.write("compose.yaml", RECOMMENDED + FILE)
        plan = await s.ctl("plan", "shop", "--strict")
        assert "swarm-agent.names" in plan
        assert "warning" not in plan
        await s.deploy()
        assert list_labels(s, "db") == {"defaults": "recommended", "names": "compose"}
        assert list_runs() == before
        s.write("compose.yaml", DOCKER + FILE)
        await s.deploy()
        s.write("compose.yaml", FILE)
        assert await s.deploy("--strict") == ["nothing has changed"]
        assert list_labels(s, "db") == {"defaults": "docker"}
        assert list_runs() == before

    shop(story)


def test_attachable_network_survives_a_switch_back(shop):
    async def story(s):
        for choice in (RECOMMENDED, DOCKER, ""):
            s.write("compose.yaml", choice + FILE)
            assert "warning" not in await s.ctl("deploy", "shop", "-d", "--strict")

    shop(story)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("x-swarm-defaults: safe\n" + FILE, "'safe' is not one of recommended, docker"),
        (
            "services: {a: {image: a, deploy: {labels: {swarm-agent.defaults: recommended}}}}",
            "set x-swarm-defaults at the top level",
        ),
    ],
)
def test_invalid_choice_is_rejected(shop, text, error):
    async def story(s):
        s.write("compose.yaml", text)
        assert error in await s.ctl("deploy", "shop", "-d")
        assert await s.home.get("/services") == []

    shop(story)


def test_external_volume_of_any_node_is_accepted(shop):
    async def story(s):
        node = list(s.home.backend.store.nodes.all())[-1]
        s.home.backend.put(replace(node, description=replace(node.description, volumes=("old",))))
        volumes = "volumes: {old: {external: true}, unused: {external: true}}"
        s.write("compose.yaml", RECOMMENDED + "services: {b: {image: a, volumes: ['old:/data']}}\n" + volumes)
        assert "service shop_b created" in await s.deploy()

    shop(story)


@pytest.mark.parametrize(
    ("text", "options", "pulled"),
    [
        (FILE, [], {"web"}),
        (FILE, ["--resolve-image", "changed"], set()),
        (RECOMMENDED + FILE, [], {"web"}),
        (RECOMMENDED + FILE, ["--resolve-image", "always"], {"web", "db"}),
        (RECOMMENDED + FILE.replace("volumes: [", "pull_policy: always, volumes: ["), [], {"web", "db"}),
    ],
)
def test_unchanged_tag_is_pulled_on_request(shop, text, options, pulled):
    async def story(s):
        s.write("compose.yaml", text)
        for digit in "ab":
            offer(s, "web:1", digit)
            offer(s, "db:1", digit)
            output = await s.run("deploy", "shop", "-d", "-c", str(s.folder / "compose.yaml"), *options)
        assert {name for name in ("web", "db") if get_image(s, name).endswith("b" * 64)} == pulled
        assert "@sha256:" in get_image(s, "db")
        assert ("registry.test/db:1 has a new image" in output) == (pulled == {"web"})
        offer(s, "db:2", "c")
        s.write("compose.yaml", text.replace("db:1", "db:2"))
        await s.run("deploy", "shop", "-d", "-c", str(s.folder / "compose.yaml"), *options)
        assert get_image(s, "db") == "registry.test/db:2@sha256:" + "c" * 64

    shop(story)


@pytest.mark.parametrize(
    ("choice", "policy", "status", "is_built"),
    [
        (RECOMMENDED, "", "404 Not Found", True),
        (RECOMMENDED, "", "403 Forbidden", True),
        (RECOMMENDED, "", "500 Internal Server Error", False),
        (RECOMMENDED, "", "200 OK", False),
        (RECOMMENDED, "build", "200 OK", True),
        (RECOMMENDED, "never", "200 OK", True),
        (RECOMMENDED, "always", "404 Not Found", False),
        (DOCKER, "build", "404 Not Found", False),
    ],
)
def test_image_is_built_if_it_cannot_be_pulled(shop, choice, policy, status, is_built):
    async def story(s):
        offer(s, "web:1", "a", status)
        service = {"image": "registry.test/web:1", "build": ".", "pull_policy": policy or None}
        project = await read(s, f"{choice}services: {json.dumps({'web': service})}")
        assert bool(project["Builds"]) == is_built
        assert not (is_built and project["Warnings"])

    shop(story)


def test_switch_does_not_build_an_image_that_already_runs(shop):
    async def story(s):
        text = "services: {web: {image: 'registry.test/web:1', build: ., pull_policy: build}}"
        s.write("compose.yaml", text)
        await s.deploy()
        offer(s, "web:1", "a", "404 Not Found")
        assert (await read(s, RECOMMENDED + text))["Builds"] == []

    shop(story)


def test_module_keeps_the_digest_of_a_service_with_data_until_asked(shop, capsys):
    async def story(s):
        async def deploy(digit, **options):
            offer(s, "db:1", digit)
            compose = [str(s.folder / "compose.yaml")]
            result = await modules.run("swarm_stack", name="shop", compose=compose, detach=True, **options)
            return result["changed"], get_image(s, "db")[-1]

        modules = Modules(s.home, capsys)
        s.write("compose.yaml", RECOMMENDED + FILE)
        assert await deploy("a") == (True, "a")
        assert await deploy("b") == (False, "a")
        assert await deploy("b", resolve_image="always") == (True, "b")

    shop(story)


def test_deployer_sees_the_setting_but_not_all_volumes(shop):
    async def story(s):
        await set_label(s)
        identity = Identity(id="ci", role="deployer", stacks=("shop",), expires=0)
        sources = add_swarm_state(ScopedBackend(s.home.backend, identity), Sources(files=(), contents={}))
        assert (sources.swarm_defaults, sources.volumes) == ("recommended", frozenset())

    shop(story)


@pytest.mark.parametrize("choice", [RECOMMENDED, DOCKER])
def test_data_needs_neither_a_value_in_the_spec_nor_a_warning(shop, choice):
    async def story(s):
        s.home.backend.registry["registry.test/db:1"] = ImageFacts(volumes=("/var/lib/mysql", "/logs"))
        s.write("compose.yaml", choice + FILE.replace('["data:', '[/own, "data:'))
        assert [line for line in await s.deploy("--strict") if not line.endswith("created")] == []
        mounts = find(s, "db").spec.task_template.container_spec.mounts
        assert {one.target: one.source for one in mounts} == {"/own": None, "/var/lib/mysql": "shop_data"}
        assert list_labels(s, "db").keys() <= {"defaults", "names", "restart"}
        assert await s.ctl("diff", "shop") == "shop is as it was deployed\n"
        s.write("export.yaml", await s.ctl("export", "shop"))
        assert await s.ctl("plan", "shop", file="export.yaml") == "nothing would change\n"

    shop(story)
