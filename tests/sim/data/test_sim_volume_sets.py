"""A task's replicated volumes are one unit, and no snapshot is deleted unless newer data descends from it."""

from __future__ import annotations

import asyncio
import math
import re

import pytest
from msgspec.structs import replace

from swarm_agent.data.leader import volume_steps
from swarm_agent.data.map import managed
from swarm_agent.data.operations import surveys
from tests.lib.sim_host import ApiError
from tests.sim.data.test_sim_volume_safety import (
    ON_REQUEST,
    SNAPSHOT_BACKUPS,
    back_up_swarm,
    destroy,
    give_up_standbys,
    restore_swarm,
    wipe,
)
from tests.sim.data.test_sim_volumes import AUTOMATIC, PREFIX, REPLICATED, simulate

NAMES = ("data", "wal")


async def lose_the_owner(world):
    await world.deploy(AUTOMATIC, workers=3, names=NAMES)
    (standby,) = managed.list_promotable(world.cluster.store, world.record)
    world.max_loss_s = 30
    await destroy(world, world.cluster[world.owner])
    await world.settle()
    assert world.owner == world.cluster.host_of(standby.node_id).name
    assert world.lost["data"] == world.lost["wal"]
    await world.until("a new standby", lambda: managed.list_promotable(world.cluster.store, world.record))


async def lose_the_owner_while_one_transfer_fails(world):
    source, standby = await world.deploy(REPLICATED, names=NAMES)
    world.storages[standby].errors["pull", "wal"] = "No space left on device"
    await asyncio.sleep(20)
    assert "No space" in (await world.list_findings())["VOLUME_REPLICATION_DEGRADED"]
    await destroy(world, world.cluster[source])
    world.max_loss_s = 30
    assert (await world.request("failover", AcceptLoss="1h"))["Volumes"] == ["data", "wal"]
    give_up_standbys(world)
    await world.settle()


async def fail_to_activate_one_volume(world):
    source, standby = await world.deploy(REPLICATED, names=NAMES)
    await destroy(world, world.cluster[source])
    world.max_loss_s = 10
    world.storages[standby].errors["activate", "wal"] = "the engine is restarting"
    await world.request("failover", AcceptLoss="1h")
    await world.until("it fails", lambda: not world.record.operation)
    assert {volume.hostname for volume in world.cluster.store.volumes.all()} == {source}
    world.storages[standby].errors.clear()
    assert await world.run("failover", AcceptLoss="1h") == ""


async def delete_one_volume(world):
    source, standby = await world.deploy(REPLICATED, names=NAMES)
    await world.cluster.scale("db", 0)
    await asyncio.sleep(10)
    with world.accept_loss():
        world.cluster[source].engine._drop_volume("wal")
        del world.storages[source].pool["wal"]
    await asyncio.sleep(20)
    await world.cluster.scale("db", 1)
    assert await world.run("failover", AcceptLoss="1h") == ""
    assert world.owner == standby


async def replicate_existing_volumes(world):
    source, standby = await world.deploy(names=NAMES)
    world.storages[source].errors["stage", "wal"] = "No space left on device"
    await world.cluster.update("db", lambda spec: spec.update(Labels=REPLICATED))
    await world.until("data is replicated", lambda: world.storages[standby].snapshots["data"])
    await world.cluster[source].power_cut()
    await asyncio.sleep(25)
    with pytest.raises(ApiError, match="snapshot of data and wal from one instant"):
        await world.request("failover", AcceptLoss="1h", Force=True)
    world.storages[source].errors.clear()
    world.cluster[source].start()
    await world.until("a whole set", lambda: managed.list_promotable(world.cluster.store, world.record))
    assert await world.run("move", Node=standby) == ""
    assert managed.list_promotable(world.cluster.store, world.record)


async def restore_a_snapshot_backup(world):
    await world.deploy(ON_REQUEST | SNAPSHOT_BACKUPS, names=NAMES)
    assert await world.run("backup") == ""
    world.rewinds |= set(NAMES)
    assert await world.run("restore") == ""


async def restore_the_swarm_without_the_owner(world):
    source, _ = await world.deploy(ON_REQUEST | REPLICATED, workers=3, names=NAMES)
    assert await world.run("backup") == ""
    archive = await back_up_swarm(world)
    await asyncio.sleep(20)
    await world.cluster[source].power_cut()
    wipe(world, world.cluster[source])
    await restore_swarm(world, archive, [name for name in ("w1", "w2", "w3") if name != source])
    await asyncio.sleep(40)


async def continue_from_the_found_snapshot(world):
    await restore_the_swarm_without_the_owner(world)
    advice = r"on (\w+), make sure .*? restore \w+ --copy (\d+) --force"
    node, copy = re.search(advice, await world.explain()).groups()
    world.max_loss_s = 10
    assert await world.run("restore", Backup=f"copy:{copy}", Force=True) == ""
    assert world.owner == node


async def continue_from_an_older_backup(world):
    await restore_the_swarm_without_the_owner(world)
    world.max_loss_s = math.inf
    assert await world.run("restore", Force=True) == ""
    await asyncio.sleep(20)
    with pytest.raises(ApiError, match="--force"):
        await world.request("prune")


async def return_to_a_diverged_copy(world):
    await world.deploy(ON_REQUEST | REPLICATED, names=NAMES)
    assert await world.run("backup") == ""
    await asyncio.sleep(5)
    newest = world.history["data"][-1]
    world.rewinds |= set(NAMES)
    assert await world.run("restore") == ""
    kept = (await world.cluster.api("GET", "/swarm-agent/volumes/data"))["Kept"]
    (name,) = (copy["ID"] for copy in kept if copy["Name"])
    for body, error in (
        ({"Backup": "copy:other"}, "no kept copy 'other'"),
        ({"Backup": "copy:"}, "not the name or number"),
        ({"Backup": f"copy:{name}", "BackupOf": "wal"}, "takes no repository"),
    ):
        with pytest.raises(ApiError, match=error):
            await world.request("restore", **body)
    world.rewinds |= set(NAMES)
    assert await world.run("restore", Backup=f"copy:{name}") == ""
    assert newest in world.history["data"]
    pruned = await world.cluster.api("POST", "/swarm-agent/volumes/wal/prune", {"Force": True})
    world.forced.add(pruned["ID"])
    await asyncio.sleep(3)
    with pytest.raises(ApiError, match=r"no copy of volume wal from the same time.*--alone"):
        await world.request("restore", Backup=f"copy:{name}")


async def fail_a_move_before_and_after_staging(world):
    _, target = await world.deploy()
    for errors, reasons in (
        (world.storages[target].errors, []),
        (world.storages[target].late_errors, ["partial"]),
    ):
        errors["pull"] = "connection reset"
        assert await world.run("move", Node=target)
        await asyncio.sleep(2)
        assert [copy.reason for copy in world.record.copies] == reasons
        errors.clear()


async def move_after_a_failed_survey(world):
    source, _ = await world.deploy(REPLICATED, workers=3)
    standby = world.cluster.host_of(world.record.standbys[0].node_id).name
    (third,) = {"w1", "w2", "w3"} - {source, standby}
    world.storages[third].errors["survey"] = "the engine is restarting"
    await world.request("move", Node=third)
    await asyncio.sleep(5)
    assert not world.storages[third].snapshots["data"]
    world.storages[third].errors.clear()
    await world.settle()
    assert world.owner == third


async def retry_a_failing_replication(world):
    _, standby = await world.deploy(REPLICATED | {f"{PREFIX}replication-interval": "2s"})
    world.storages[standby].errors["pull"] = "No space left on device"
    await world.until("five failures", lambda: world.record.standbys[0].failures == 5)
    failed_at = world.record.standbys[0].failed_at
    world.storages[standby].errors.clear()
    await world.until("it succeeds", lambda: not world.record.standbys[0].failures)
    assert round((world.record.standbys[0].attempted_at - failed_at) / 1e9) == 16


def take_separate_snapshots(patch):
    list_steps = volume_steps.list_steps

    def separate(store, node_id):
        for step in list_steps(store, node_id):
            if step.action == "snapshot":
                yield replace(step, action="seal")
            else:
                yield replace(step, names=()) if step.action == "backup" else step

    patch.setattr(volume_steps, "list_steps", separate)


def treat_volumes_separately(patch):
    patch.setattr(managed, "list_unit", lambda _, volume: [volume])


def ignore_unknown_snapshots(patch):
    apply = surveys.apply_report
    patch.setattr(surveys, "apply_report", lambda *a: apply(*a[:-1], replace(a[-1], snapshots=())))


@pytest.mark.parametrize(
    "scenario",
    [
        lose_the_owner,
        continue_from_the_found_snapshot,
        fail_a_move_before_and_after_staging,
        *(
            pytest.param(scenario, marks=pytest.mark.slow)
            for scenario in (
                lose_the_owner_while_one_transfer_fails,
                fail_to_activate_one_volume,
                delete_one_volume,
                replicate_existing_volumes,
                restore_a_snapshot_backup,
                continue_from_an_older_backup,
                return_to_a_diverged_copy,
                move_after_a_failed_survey,
                retry_a_failing_replication,
            )
        ),
    ],
)
def test_scenario(scenario):
    simulate(scenario)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "scenario", "violation"),
    [
        (take_separate_snapshots, lose_the_owner, "from different times"),
        (take_separate_snapshots, restore_a_snapshot_backup, "from different times"),
        (treat_volumes_separately, lose_the_owner_while_one_transfer_fails, r"assert \['data'\] =="),
        (ignore_unknown_snapshots, continue_from_an_older_backup, "in no copy or backup"),
    ],
)
def test_planted_bug_is_caught(monkeypatch, bug, scenario, violation):
    bug(monkeypatch)
    with pytest.raises(AssertionError, match=violation):
        simulate(scenario)
