"""When a verification loads a database's dump, and what its result changes."""

import asyncio
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from swarm_agent.access.identities import redaction
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec.specs import ContainerSpec
from swarm_agent.core.objects.stored.volume_records import DumpLoad, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.control import backup_results, dump_loads
from swarm_agent.data.backups.control import health as backup_health
from swarm_agent.data.backups.node.dumps.loader import format_restrictions
from swarm_agent.data.kinds.verify import begin as begin_verification
from swarm_agent.data.leader import volume_steps
from swarm_agent.data.map import managed
from tests.sim.data.backups.test_sim_backups import declare, record_steps
from tests.sim.data.backups.test_sim_verification import get_health, set_hanging, verify
from tests.sim.data.test_sim_volumes import PREFIX, simulate

SECOND = 10**9
FILES = {f"{PREFIX}backup.target": "offsite"}
DATABASE = FILES | {f"{PREFIX}backup.database": "redis"}
LOADED = DumpLoad(state="loaded", detail="read 1 key")
FAILED = DumpLoad(state="failed", detail="the restore command failed; output: row 'private'")
SKIPPED = DumpLoad(state="skipped", detail="too little memory")


@pytest.fixture(autouse=True)
def short_delays(monkeypatch):
    monkeypatch.setattr(dump_loads, "DELAY", 3 * SECOND)
    monkeypatch.setattr(dump_loads, "RETRY", 5 * SECOND)


async def deploy(world, labels, **settings):
    """Return the list that receives the steps, after a first backup."""
    cluster = world.cluster
    await cluster.start(1, 0)
    await cluster.join(cluster.add_host("w1"), "Worker")
    await cluster.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})
    await declare(world, keep="last=1", **settings)
    await world.create(labels)
    await world.until("the task runs", lambda: world.record and world.record.epoch and world.owner)
    await world.settle()
    world.load, steps = LOADED, record_steps(world)
    assert await world.run("backup") == ""
    return steps


def count_loads(steps):
    return sum(step.loads for step in steps)


async def applies_retention(world, steps):
    await world.until("no verification runs", lambda: world.record.verification is None)
    assert await world.run("backup") == ""
    return bool([step for step in steps if step.action == "forget"][-1].backup.keep)


async def load_after_the_first_backup_and_a_new_image(world):
    steps = await deploy(world, DATABASE)
    await world.until("the first load", lambda: get_health(world).load)
    first, step = get_health(world).load, steps[-1]
    assert (first.state, first.backup_id) == ("loaded", world.record.last_backup.id)
    assert (step.image, step.writer.mounts[0].source) == ("slow:1", "data")
    assert await applies_retention(world, steps)
    await asyncio.sleep(6)
    assert count_loads(steps) == 1

    world.load = FAILED
    await world.cluster.set_image("db", "web:1")
    await world.until("the load in the new image", lambda: get_health(world).failed_load)
    assert steps[-1].image == "web:1"
    assert list(await world.list_findings()) == ["VOLUME_BACKUP_UNLOADABLE"]
    planned = backup_results.describe_result(
        world.record, managed.find_backup(world.cluster.store, "data"), 0
    )
    assert "does NOT load" in planned.text
    assert "private" not in str(redaction.hide_in_volume(world.record))
    assert "private" not in str(await world.list_findings()), "notifications carry the text of findings"
    await asyncio.sleep(6)
    assert count_loads(steps) == 2, "the same backup would fail again"

    world.load = LOADED
    assert not await applies_retention(world, steps)
    await world.until("the load of the next backup", lambda: not get_health(world).failed_load)
    assert await world.list_findings() == {}
    assert await applies_retention(world, steps)


async def suspend_retention_only_after_a_failure(world):
    labels = {f"{PREFIX}backup.{key}": value for key, value in [("repository", "/r"), ("secret", "password")]}
    steps = await deploy(
        world, labels | {f"{PREFIX}backup.database": "redis", f"{PREFIX}backup.keep": "last=5"}
    )
    earlier = world.record.last_backup.id
    await asyncio.sleep(5)
    assert await verify(world) == ""
    assert not count_loads(steps), "the service names no target"
    world.load = SKIPPED
    assert await verify(world, Load=True) == ""
    assert await applies_retention(world, steps)
    world.load = FAILED
    assert "does not load" in await verify(world, Load=True, Backup=earlier)
    assert await world.list_findings() == {}, "that was not the newest backup"

    assert "does not load" in await verify(world, Load=True)
    listed = await world.cluster.api("GET", "/swarm-agent/volumes/data/backups")
    assert [one["Load"] for one in listed] == ["", "failed"]
    world.load = SKIPPED
    assert await verify(world, Load=True) == await verify(world) == ""
    health = (await world.cluster.api("GET", "/swarm-agent/volumes/data"))["BackupHealth"]
    assert (health["Load"]["State"], health["FailedLoad"]["State"]) == ("skipped", "failed")
    assert not await applies_retention(world, steps)
    finding = (await world.list_findings())["VOLUME_BACKUP_UNLOADABLE"]
    assert "the last load was skipped: too little memory" in finding

    await world.cluster.update("db", lambda spec: spec["Labels"].update({f"{PREFIX}backup.load": "false"}))
    assert await applies_retention(world, steps)
    assert await world.list_findings() == {}
    await world.cluster.update("db", lambda spec: spec["Labels"].pop(f"{PREFIX}backup.load"))
    assert await applies_retention(world, steps), "the failure has been dismissed"


async def work_beside_a_hanging_load(world):
    steps = await deploy(world, DATABASE)
    set_hanging(world, "verify")
    await world.until("the load begins", lambda: count_loads(steps))
    world.max_loss_s = 60
    assert await world.run("backup") == await world.run("restore") == ""
    await world.request("cancel")
    await asyncio.sleep(6)
    assert get_health(world).load.detail == "the verification did not finish: cancelled"
    assert (count_loads(steps), world.record.verification) == (1, None)


async def leave_files_alone_after_a_new_image(world):
    steps = await deploy(world, FILES)
    world.load = DumpLoad(state="no-dump")
    await asyncio.sleep(4)
    assert not count_loads(steps)
    await world.until("the scheduled verification", lambda: get_health(world).load)
    await world.cluster.set_image("db", "web:1")
    await asyncio.sleep(15)
    assert count_loads(steps) == 1


async def load_on_schedule_despite_other_verifications(world):
    steps = await deploy(world, DATABASE, verify="1m")
    await world.until("the first load", lambda: get_health(world).load)
    await asyncio.sleep(40)
    assert await verify(world) == ""
    await asyncio.sleep(25)
    assert count_loads(steps) == 2


async def rest_once_backups_have_no_dump(world):
    steps = await deploy(world, DATABASE, verify="1m")
    await world.until("the first load", lambda: get_health(world).load)
    labels = FILES | {f"{PREFIX}backup.consistency": "stop"}
    await world.cluster.update("db", lambda spec: spec.update(Labels=labels))
    await asyncio.sleep(70)
    assert sum(step.action == "verify" for step in steps) <= 2


async def load_only_where_the_service_may_run(world):
    await deploy(world, DATABASE)
    await world.until("the first load", lambda: get_health(world).load)
    await world.cluster.join(world.cluster.add_host("w2"), "Worker")
    store, record = world.cluster.store, replace(world.record, owner="gone")
    await world.until("it has restic", lambda: all(n.description.volume_tools for n in store.nodes.all()))
    operation = VolumeOperation(id="1", kind="verify", target="")

    def choose(load):
        begun = begin_verification(store, record, replace(operation, load=load), 1)
        return store.nodes.get(begun.verification.target).role

    assert (choose(None), choose(DumpLoad(state="expected"))) == ("manager", "worker")
    placement = {"Placement": {"Constraints": ["node.hostname==gone"]}}
    await world.cluster.update("db", lambda spec: spec["TaskTemplate"].update(placement))
    with pytest.raises(FailedPrecondition, match="placement constraints"):
        choose(DumpLoad(state="expected"))


async def keep_the_limits_of_a_restricted_stack(world):
    await deploy(world, DATABASE, timeout="1000h")
    limits = {"Resources": {"Limits": {"MemoryBytes": 1 << 29}}}
    await world.cluster.update("db", lambda spec: spec["TaskTemplate"].update(limits))
    hardened = {"CapabilityDrop": ["ALL"], "Privileges": {"NoNewPrivileges": True}}
    await world.cluster.update("db", lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(hardened))
    store = world.cluster.store
    step = VolumeStep(id="1", action="verify", volume="data", backup=managed.find_backup(store, "data"))
    owner = store.volumes.get("data").owner
    plain = volume_steps._add_load(store, step, owner)
    assert (plain.limits, plain.backup) == (None, step.backup)
    assert {"--cap-drop=ALL", "--security-opt=no-new-privileges"} <= set(format_restrictions(plain.writer))
    restricted = {"find_policy": lambda *_: object()}
    with patch.multiple(dump_loads, **restricted), patch.multiple(volume_steps, **restricted):
        assert volume_steps._add_writer(store, step, owner).limits.memory_bytes == 1 << 29  # for a restore
        step = volume_steps._add_load(store, step, owner)
    assert (step.limits.memory_bytes, step.backup.timeout) == (1 << 29, dump_loads.RESTRICTED_TIMEOUT)


@pytest.mark.parametrize(
    "scenario",
    [
        load_after_the_first_backup_and_a_new_image,
        suspend_retention_only_after_a_failure,
        work_beside_a_hanging_load,
        leave_files_alone_after_a_new_image,
        load_on_schedule_despite_other_verifications,
        rest_once_backups_have_no_dump,
        load_only_where_the_service_may_run,
        keep_the_limits_of_a_restricted_stack,
    ],
)
def test_load(scenario, monkeypatch):
    if scenario is leave_files_alone_after_a_new_image:
        monkeypatch.setattr(backup_health, "FIRST_DELAY", 15 * SECOND)
    simulate(scenario)


def test_each_setting_of_a_container_reaches_a_restore_or_is_withheld():
    declared = (*volume_steps.WRITER_FIELDS, *volume_steps.WITHHELD_FIELDS)
    assert sorted(declared) == sorted(ContainerSpec.__struct_fields__)
