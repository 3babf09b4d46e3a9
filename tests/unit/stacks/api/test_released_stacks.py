"""A stack that a release has deployed redeploys from the same files without replacing a task."""

import lzma

import msgspec
import pytest

from devtools.released import LAST_0_8, LAST_0_9, STACK_FIXTURES
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.store import Group, StoreEntry, encode_entry
from tests.unit.stacks.api import test_stacks
from tests.unit.stacks.api.test_stack_defaults import RECOMMENDED, set_label

shop = test_stacks.shop


def restore(s, path):
    """Write the project and the rows. The swarm and its nodes are those of this release."""
    fixture = msgspec.msgpack.decode(lzma.decompress(path.read_bytes()))
    for name, text in fixture["files"].items():
        (s.folder / name).parent.mkdir(exist_ok=True, mode=0o755)
        s.write(name, text)
        (s.folder / name).chmod(0o644)
    (group,) = msgspec.msgpack.decode(fixture["entry"], type=StoreEntry).groups
    store = s.home.backend.store
    writes = tuple(one for one in group.writes if not store.tables[type(one.record)].get(one.record.id))
    entry = StoreEntry(s.home.backend.now(), (Group("", writes),))
    assert store.apply(store.index + 1, 1, encode_entry(entry)).accepted[0]
    s.home.backend.registry["postgres:15"] = ImageFacts(volumes=("/var/lib/postgresql/data", "/archive"))
    return fixture["files"]["compose.yaml"]


def list_tasks(s):
    s.home.backend.settle()
    store = s.home.backend.store
    return (
        {one.id: (one.revision_id, one.desired_state <= TaskState.RUNNING) for one in store.tasks.all()},
        {one.spec.name: one.revision_id for one in store.services.all()},
    )


@pytest.mark.parametrize("setting", ["unset", "recommended"])
@pytest.mark.parametrize("path", sorted(STACK_FIXTURES.glob("*.xz")), ids=lambda path: path.name[:8])
def test_redeployment_replaces_no_task(shop, path, setting):
    async def story(s):
        text = restore(s, path)
        before = list_tasks(s)
        assert len(before[0]) > len(before[1]) == 7
        if setting == "recommended":
            await set_label(s)
        assert (await s.deploy())[0] == "nothing has changed"
        assert list_tasks(s) == before
        if setting == "recommended":
            s.write("compose.yaml", RECOMMENDED + text)
            assert (
                "switching the defaults would change the value of ${COMPOSE_PROJECT_NAME}"
                in (await s.deploy())[0]
            )
            s.write("compose.yaml", RECOMMENDED + text.replace("${COMPOSE_PROJECT_NAME:-none}", "none"))
            assert "service shop_db updated" in await s.deploy()
            assert (await s.deploy())[0] == "nothing has changed"
            assert list_tasks(s) == before

    shop(story)


@pytest.mark.parametrize("path", sorted(STACK_FIXTURES.glob("*.xz")), ids=lambda path: path.name[:8])
def test_rollback_returns_to_the_deployment_of_a_release(shop, path):
    async def story(s):
        text = restore(s, path)
        tasks, revisions = list_tasks(s)
        assert (await s.deploy())[0] == "nothing has changed"
        s.write("compose.yaml", text.replace("nginx:1", "nginx:2"))
        assert "service shop_proxy updated" in await s.deploy()
        assert list_tasks(s)[1] != revisions
        old, new = (await s.home.get("/swarm-agent/stacks/shop"))["Deployments"]
        has_results = not path.name.startswith((LAST_0_8, LAST_0_9))
        assert (len(old["Results"]), len(new["Results"])) == (7 * has_results, 7)
        plan = (await s.home.ask("POST", "/swarm-agent/stacks/shop/rollback", {}))[1]
        assert (plan["To"], [change["Name"] for change in plan["Changes"]]) == (1, ["shop_proxy"])
        others = {id_: task for id_, task in tasks.items() if task[0] != revisions["shop_proxy"]}
        assert (others.items() <= list_tasks(s)[0].items(), list_tasks(s)[1]) == (True, revisions)

    shop(story)
