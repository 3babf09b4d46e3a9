"""A service that takes the place of another one in a stack, and a rollback across a switch of defaults."""

import re

import pytest

from swarm_agent.cli.stacks import deployment
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.kept_volumes import complete_spec
from tests.unit.stacks.api import test_stacks
from tests.unit.stacks.api.test_stack_defaults import DOCKER, FILE, RECOMMENDED, find, list_labels

shop = test_stacks.shop

IMAGE = "registry.test/blog:1"
ROUTE = "deploy: {labels: {swarm-agent.http.hosts: blog.internal, swarm-agent.http.port: '80'}}"
GLOBAL = "deploy: {mode: global}"


def write(s, name, *fields, volume=""):
    s.home.backend.registry.setdefault(IMAGE, ImageFacts(volumes=("/html",)))
    body = ", ".join([f"image: {IMAGE}", *fields, *(["volumes: ['old:/html']"] if volume else [])])
    volumes = f'volumes: {{old: {{name: "{volume}"}}}}' if volume else ""
    s.write("compose.yaml", f"{RECOMMENDED}services: {{{name}: {{{body}}}}}\n{volumes}")


def list_sources(s, name):
    return [one.source for one in complete_spec(find(s, name)).task_template.container_spec.mounts]


async def refuse(s, *options):
    """Return the volume that the refusal suggests."""
    index = s.home.backend.store.index
    output = await s.ctl("deploy", "shop", "-d", *options)
    assert ("would start without" in output, s.home.backend.store.index) == (True, index), output
    return re.search(':/html"` to volumes of .*{name: "(.*)"}` to the top-level', output)[1]


@pytest.mark.parametrize("options", [(), ("--prune",)])
@pytest.mark.parametrize("is_readable", [True, False])
def test_rename_is_refused_until_the_volume_is_mounted(shop, options, is_readable):
    async def story(s):
        write(s, "blog", ROUTE)
        await s.deploy()
        sources = list_sources(s, "blog")
        if not is_readable:
            s.home.backend.registry[IMAGE] = None
        write(s, "wp", ROUTE)
        write(s, "wp", ROUTE, volume=await refuse(s, *options))
        output = await s.ctl("deploy", "shop", "-d", "--prune")
        assert (list_sources(s, "wp"), "no longer mounted" in output) == (sources, False), output

    shop(story)


def test_renamed_service_starts_empty_on_a_new_volume(shop):
    async def story(s):
        write(s, "blog")
        await s.deploy()
        write(s, "wp", volume="fresh")
        await s.ctl("deploy", "shop", "-d", "--prune")
        assert list_sources(s, "wp") == ["fresh"]

    shop(story)


@pytest.mark.parametrize(("before", "after"), [((), (GLOBAL,)), ((GLOBAL,), ())])
def test_change_of_mode_names_the_volume_that_keeps_the_data(shop, before, after):
    async def story(s):
        write(s, "blog", *before)
        await s.deploy()
        first = list_sources(s, "blog")[0].replace("{{.Task.Slot}}", "1")
        write(s, "blog", *after)
        write(s, "blog", *after, volume=await refuse(s))
        await s.home.ask("DELETE", "/services/shop_blog")
        await s.deploy()
        assert (list_sources(s, "blog"), await s.deploy()) == ([first], ["nothing has changed"])

    shop(story)


@pytest.mark.parametrize("claim", [ROUTE, "ports: ['8080:80']"])
def test_conflict_with_a_dropped_service_suggests_pruning(shop, claim):
    async def story(s):
        async def deploy(*names):
            services = ", ".join(f"{name}: {{image: {IMAGE}, {claim}}}" for name in names)
            s.write("compose.yaml", f"services: {{{services}}}")
            return await s.ctl("deploy", "shop", "-d")

        await deploy("blog")
        assert re.search(
            "already in use by service 'shop_blog'.* pass --prune to remove it", await deploy("wp")
        )
        output = await deploy("blog", "wp")
        assert ("already in use" in output, "--prune" in output) == (True, False)

    shop(story)


def test_rollback_of_the_switch_leaves_no_label(shop):
    async def story(s):
        for choice in (DOCKER, RECOMMENDED):
            s.write("compose.yaml", choice + FILE)
            await s.deploy()
        await s.run("rollback", "shop", "-d")
        assert (list_labels(s, "db"), list_labels(s, "web")) == ({}, {})
        assert await s.ctl("diff", "shop") == "shop is as it was deployed\n"
        s.write("compose.yaml", DOCKER + FILE)
        await s.deploy()
        assert list_labels(s, "db") == {}

    shop(story)


PGDATA = "data:/var/lib/postgresql/data"
REFUSED = "second writer: .*data is already in use by service 'shop_old'.* --prune, which also removes shop_x"
SHARED = "warning: service shop_new shares shop_data with service shop_old, .* which also removes shop_x"


@pytest.mark.parametrize(
    ("choice", "mount", "old", "new", "expected"),
    [
        (DOCKER, "data:/data", "app:1", "app:2", REFUSED),
        (RECOMMENDED, "/srv/data:/data", "app:1", "app:2", REFUSED),
        (DOCKER, "data:/data", "app:1, command: a", "app:1, command: a", REFUSED),
        (DOCKER, PGDATA, "postgres:15", "postgres:15, command: -c fsync=off", REFUSED),
        (RECOMMENDED, "data:/data", "redis:7", "valkey:8", REFUSED),
        (RECOMMENDED, PGDATA, "postgres:15", "own-build:1", REFUSED),
        (DOCKER, PGDATA, "postgres:15", "pgvector:15", REFUSED),
        (DOCKER, "data:/data", "app:1", "app:1, command: work", SHARED),
        (RECOMMENDED, "data:/data", "app:1, command: serve", "app:1, command: work", SHARED),
        (RECOMMENDED, "data:/data", "web:1", "worker:1", SHARED),
        (RECOMMENDED, PGDATA, "postgres:15", "postgres:15, command: archive.sh", SHARED),
    ],
)
def test_new_service_on_the_data_of_a_dropped_one(shop, choice, mount, old, new, expected):
    def declare(name, image, more=""):
        service = f"{{image: {image}, restart: always, volumes: ['{mount}']}}"
        return f"{choice}services: {{{name}: {service}, {more}}}\nvolumes: {{data: }}"

    async def story(s):
        s.write("compose.yaml", declare("old", old, "x: {image: 'x:1'}"))
        await s.deploy()
        s.write("compose.yaml", declare("new", new))
        assert "shop_old," not in await s.ctl("plan", "shop", "--prune")
        output = await s.ctl("deploy", "shop", "-d")
        assert re.search(expected, output), output
        assert ("shop_new created" in output) == (expected == SHARED)

    shop(story)


def test_deployment_names_a_dropped_service_that_stays(shop, monkeypatch):
    monkeypatch.setattr(deployment, "_wait", lambda reader, *_: bool(reader.read({})))

    async def story(s):
        s.write("compose.yaml", FILE)
        assert "still in the stack" not in await s.ctl("deploy", "shop")
        s.write("compose.yaml", FILE.replace("  web:", "  www:"))
        assert "still in the stack: shop_web; --prune" in await s.ctl("deploy", "shop")
        assert "still in the stack" not in await s.ctl("deploy", "shop", "--prune")

    shop(story)
