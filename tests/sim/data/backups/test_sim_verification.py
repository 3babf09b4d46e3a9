"""Verification of backups and recovery from damage, with real daemons."""

import asyncio

import pytest

from swarm_agent.cli.volumes import commands
from swarm_agent.data.backups.control import health as backup_health
from swarm_agent.data.backups.control import verification
from swarm_agent.diagnostics.findings import what_if
from swarm_agent.diagnostics.metrics.manager_metrics import collect_backups
from tests.sim.data.backups.test_sim_backups import record_steps
from tests.sim.data.test_sim_volumes import BACKED_UP, PREFIX, REPLICATED, simulate

SECOND = 10**9
STOP = {key: value for key, value in BACKED_UP.items() if not key.endswith("schedule")}
STOP[f"{PREFIX}backup.keep"] = "last=2"
SNAPSHOT = STOP | REPLICATED | {f"{PREFIX}backup.consistency": "snapshot"}


def get_health(world):
    return world.record.repository.health


async def verify(world, **body):
    """Return the error."""
    started = await world.request("verify", **body)
    await world.until("the verification ends", lambda: world.record.verification is None)
    assert world.record.results["verify"].id == started["ID"]
    return world.record.results["verify"].error


def set_hanging(world, action, hangs=True):
    for storage in world.storages.values():
        (storage.hangs.add if hangs else storage.hangs.discard)(action)


async def verify_on_a_schedule(world):
    source, _ = await world.deploy(STOP | {f"{PREFIX}backup.verify": "1m"})
    steps = record_steps(world)
    assert await world.run("backup") == ""
    world.storages[source].errors["verify"] = "connection refused"
    await world.until("the first attempt", lambda: get_health(world).error)
    assert list(await world.list_findings()) == ["VOLUME_BACKUP_UNVERIFIED"]
    world.storages[source].errors.clear()
    await world.until("the retry", lambda: get_health(world).verified)
    assert [step.check_number for step in steps if step.action in ("forget", "verify")] == [0, 1, 1]
    assert (await world.list_findings(), world.record.repository.checks) == ({}, 1)

    last = world.record.last_backup
    shown = await world.cluster.api("GET", "/swarm-agent/volumes/data")
    assert shown["BackupHealth"]["Verified"]["ID"] == last.id
    stranded = what_if.StrandedVolume("data", "db", 1, source, "", "")
    lost = what_if._add_recovery(world.cluster.store, stranded, world.record, last.at + 90 * SECOND)
    assert lost.text.endswith("is 90 s old, and the last verified one 90 s")
    assert str(collect_backups(world.cluster.store)).count(str(last.at // SECOND)) == 2


async def work_beside_a_hanging_verification(world):
    _, target = await world.deploy(SNAPSHOT)
    steps = record_steps(world)
    assert await world.run("backup") == ""
    set_hanging(world, "verify")
    await world.request("verify")
    replicated = world.record.standbys[0].snapshot
    await world.until("a replication", lambda: world.record.standbys[0].snapshot > replicated)
    assert await world.run("backup") == ""
    assert (steps[-1].action, steps[-1].backup.keep) == ("forget", ()), "a prune would disturb the reader"
    assert await world.run("move", Node=target) == ""
    world.max_loss_s = 60
    assert await world.run("restore") == ""
    assert (await world.cluster.api("GET", "/swarm-agent/volumes/data"))["Verification"]["Transferred"] == 1
    await world.request("cancel")
    assert (world.record.verification, world.record.results["verify"].error) == (None, "cancelled")
    assert "VOLUME_BACKUP_UNVERIFIED" not in await world.list_findings()


async def lose_the_verifying_node(world):
    source, _ = await world.deploy(STOP)
    assert await world.run("backup") == ""
    world.storages[source].hangs.add("verify")
    await world.request("verify")
    await world.cluster[source].power_cut()
    await world.until("the verification ends", lambda: world.record.verification is None)
    assert (get_health(world).error, get_health(world).damage) == (f"node {source} is unavailable", "")
    assert await verify(world) == "", "another node reads the backup"


async def recover_from_damage_in_a_test_restore(world):
    source, _ = await world.deploy(STOP)
    steps = record_steps(world)
    assert await world.run("backup") == await verify(world) == ""
    world.damage_backup("data")
    damaged = world.record.last_backup
    await world.cluster.api("POST", "/swarm-agent/volumes/try/restore", {"BackupOf": "data", "Node": source})
    await world.until("the damage is recorded", lambda: get_health(world).damage)
    await asyncio.sleep(5)
    assert list(await world.list_findings()) == ["VOLUME_BACKUP_DAMAGED"]
    assert (world.record.operation, get_health(world).verified) == (None, None), "no task is stopped for it"

    world.storages[source].errors["repair"] = "connection refused"
    assert "verify on" in await world.run("backup")
    assert world.record.last_backup == damaged
    world.poisoned.clear()
    assert "stored and verified, but the repository was not repaired" in await world.run("backup")
    assert "VOLUME_BACKUP_DAMAGED" in await world.list_findings()
    assert len(world.backups["data"]) == 3

    world.storages[source].errors.clear()
    world.poisoned.add("data")
    steps.clear()
    set_hanging(world, "verify")
    await world.request("backup")
    await world.reach("verify")
    await world.until("the task runs during the verification", lambda: world.owner)
    set_hanging(world, "verify", False)
    await world.settle()
    assert [step.action for step in steps] == ["check", "repair", "backup", "verify", "forget"]
    assert steps[-1].backup.keep
    assert len(steps[-1].damaged_backups) == 2
    assert (await world.list_findings(), get_health(world).verified) == ({}, world.record.last_backup)


async def repair_a_group_at_once(world):
    _, target = await world.deploy(
        {k: v for k, v in SNAPSHOT.items() if "keep" not in k}, names=("data", "wal")
    )
    steps = record_steps(world)
    assert await world.run("backup") == ""
    world.damage_backup("data")
    damaged = world.record.last_backup.id
    set_hanging(world, "repair")
    assert "is damaged" in await verify(world)
    await world.reach("repair")
    assert await world.run("move", Node=target) == "", "the repair gives way"
    set_hanging(world, "repair", False)
    await world.until("the damage ends", lambda: not get_health(world).damage)
    await world.settle()
    assert {step.volume for step in steps if step.action == "repair" or step.after_damage} == {"data"}
    assert world.cluster.store.volumes.get("wal").last_backup.at == world.record.last_backup.at

    listed = await world.cluster.api("GET", "/swarm-agent/volumes/data/backups")
    assert [one["ID"] for one in listed if one["Damaged"]] == [damaged]
    assert "is damaged" in await verify(world, Backup=damaged)
    assert not get_health(world).damage, "it is known"


@pytest.mark.slow
def test_vanished_repository_is_shown_until_a_new_one_has_a_backup():
    async def scenario(world):
        source, _ = await world.deploy(STOP)
        assert await world.run("backup") == ""
        world.storages[source].errors["verify"] = "repository /repository/data does not exist"
        assert await verify(world)
        stranded = what_if.StrandedVolume("data", "db", 1, source, "", "")
        assert "does not exist" in what_if._add_recovery(world.cluster.store, stranded, world.record, 0).text
        shown = await world.cluster.api("GET", "/swarm-agent/volumes/data")
        assert commands._format_verified(shown["BackupHealth"]) == "failed"
        assert await world.run("backup", NewRepository=True) == ""
        assert await world.list_findings() == {}

    simulate(scenario)


@pytest.mark.slow
def test_frequent_backups_do_not_postpone_the_first_verification(monkeypatch):
    async def scenario(world):
        await world.deploy(BACKED_UP)
        await asyncio.sleep(60)
        await world.until("a verification", lambda: world.record.repository and get_health(world).verified)

    monkeypatch.setattr(backup_health, "FIRST_DELAY", 90 * SECOND)
    simulate(scenario)


@pytest.mark.parametrize(
    "scenario",
    [
        verify_on_a_schedule,
        work_beside_a_hanging_verification,
        lose_the_verifying_node,
        recover_from_damage_in_a_test_restore,
        repair_a_group_at_once,
    ],
)
def test_verification(scenario, monkeypatch):
    monkeypatch.setattr(backup_health, "FIRST_DELAY", 20 * SECOND)
    monkeypatch.setattr(verification, "REPAIR_DELAY", 2 * SECOND)
    monkeypatch.setattr(verification, "REPAIR_RETRY", 10 * SECOND)
    simulate(scenario)
