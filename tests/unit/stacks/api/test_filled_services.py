"""Services into which 0.12.0 filled its recommended defaults stay as converted while their files do."""

import json
import lzma

import msgspec
import pytest

from devtools.released import STACK_FIXTURES
from swarm_agent.core.objects.kept_volumes import list_kept
from swarm_agent.core.store import Group, StoreEntry, encode_entry
from swarm_agent.wiring.conversions import CONVERSIONS
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api import test_stacks
from tests.unit.stacks.api.test_released_stacks import list_tasks

shop = test_stacks.shop


def convert(store, row):
    for one in CONVERSIONS:
        row = one.convert(store, row, store.now) if isinstance(row, one.kind) else row
    return row


def restore(s):
    """Write the converted rows and the file of the stack wiki. Return the recorded workloads."""
    data = lzma.decompress((STACK_FIXTURES / "77386e4f.msgpack.xz").read_bytes())
    recorded, store = msgspec.msgpack.decode(data)["both defaults"], s.home.backend.store
    (group,) = msgspec.msgpack.decode(recorded["entry"], type=StoreEntry).groups
    writes = tuple(one for one in group.writes if not store.tables[type(one.record)].get(one.record.id))
    writes = tuple(replace(one, record=convert(store, one.record)) for one in writes)
    entry = StoreEntry(s.home.backend.now(), (Group("", writes),))
    assert store.apply(store.index + 1, 1, encode_entry(entry)).accepted[0]
    s.write("compose.yaml", json.dumps(recorded["stacks"]["wiki"]))
    return recorded


def capture(s):
    return list_tasks(s), {one.spec.name: one.spec for one in s.home.backend.store.services.all()}


def test_unchanged_file_changes_nothing(shop):
    async def story(s):
        restore(s)
        before = capture(s)
        assert len(list_kept("wiki_cms", before[1]["wiki_cms"].task_template)) == 2
        assert await s.ctl("plan", "wiki") == "nothing would change\n"
        assert (await s.ctl("deploy", "wiki", "-d")).startswith("nothing has changed")
        assert "held" not in await s.ctl("deploy", "wiki", "-d", "--only", "worker")
        assert await s.ctl("diff", "wiki") == "wiki is as it was deployed\n"
        assert capture(s) == before

    shop(story)


def test_export_omits_the_defaults(shop):
    async def story(s):
        restore(s)
        exported = await s.ctl("export", "wiki")
        labels = {word.partition(":")[0] for word in exported.split() if word.startswith("swarm-agent.")}
        assert labels == {"swarm-agent.http.hosts", "swarm-agent.http.port"}
        assert "update_config" not in exported
        s.write("export.yaml", exported)
        assert await s.ctl("plan", "wiki", file="export.yaml") == "nothing would change\n"

    shop(story)


def test_release_and_its_rollback_keep_the_volumes(shop):
    async def story(s):
        file = restore(s)["stacks"]["wiki"]
        (tasks, revisions), specs = capture(s)
        for name in ("cms", "front"):
            file["services"][name]["environment"] = {"RELEASE": "2"}
        s.write("compose.yaml", json.dumps(file))
        await s.ctl("deploy", "wiki", "-d")
        changed = {name: spec for name, spec in capture(s)[1].items() if spec != specs[name]}
        assert changed.keys() == {"wiki_cms", "wiki_front"}
        for name, spec in changed.items():
            assert replace(spec, task_template=specs[name].task_template) == specs[name]
            assert list_kept(name, spec.task_template) == list_kept(name, specs[name].task_template)
        assert (await s.home.ask("POST", "/swarm-agent/stacks/wiki/rollback", {}))[1]["To"] == 1
        (now, restored), after = capture(s)
        others = {id_: one for id_, one in tasks.items() if one[0] not in map(revisions.get, changed)}
        assert (restored, after, others.items() <= now.items()) == (revisions, specs, True)

    shop(story)


@pytest.mark.parametrize("states_label", [True, False], ids=["label", "setting"])
@pytest.mark.parametrize("exclusive", [True, False], ids=["exclusive", "partial"])
def test_unchanged_task_changes_nothing(shop, capsys, exclusive, states_label):
    async def story(s):
        async def run(options):
            common = {"resolve_image": "never", "wait": False, "exclusive": exclusive}
            result = await Modules(s.home, capsys).run("swarm_service", **common, **options)
            return result["changed"], result["reset"]

        tasks = restore(s)["modules"]
        before = capture(s)
        for options in tasks:
            if not states_label:
                options.get("labels", {}).pop("swarm-agent.defaults", None)
            assert await run(options) == (False, [])
        assert capture(s) == before
        for options in tasks:
            assert await run({**options, "env": {"RELEASE": "2"}}) == (True, [])
            spec, old = (specs[options["name"]] for specs in (capture(s)[1], before[1]))
            labels = {name: value for name, value in spec.labels.items() if name != "swarm-agent-declared"}
            assert (labels, spec.update_config) == (old.labels, old.update_config)
            assert list_kept(spec.name, spec.task_template) == list_kept(old.name, old.task_template)

    shop(story)
