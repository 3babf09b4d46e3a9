"""What the leader asks of a volume's repository, with real daemons."""

import asyncio

import pytest
from msgspec.structs import replace

from swarm_agent.control.volumes import backups
from swarm_agent.objects.volume_records import VolumeOperation
from tests.sim.test_sim_volumes import BACKED_UP, PREFIX, simulate

LABELS = BACKED_UP | {f"{PREFIX}backup.schedule": "@yearly", f"{PREFIX}backup.keep": "daily=7"}


def record_steps(world):
    """Return a list that receives every step with a repository."""
    steps = []
    for storage in world.storages.values():

        async def execute(step, progress, original=storage.execute):
            if step.backup is not None:
                steps.append(step)
            return await original(step, progress)

        storage.execute = execute
    return steps


async def back_up(world, steps, **body):
    """Return the backup's steps by action."""
    steps.clear()
    assert await world.run("backup", **body) == ""
    return {step.action: step for step in steps}


async def keep_histories_apart(world):
    _, target = await world.deploy(LABELS)
    steps = record_steps(world)
    first = await back_up(world, steps)
    assert first["backup"].history == first["forget"].history != ""
    assert not first["check"].repository_exists

    assert await world.run("move", Node=target) == ""
    moved = await back_up(world, steps)
    assert (moved["forget"].history, moved["check"].repository_exists) == (first["forget"].history, True)
    assert not (await back_up(world, steps, NewRepository=True))["check"].repository_exists

    world.max_loss_s = 60
    assert await world.run("restore") == ""
    restored = await back_up(world, steps)
    assert restored["forget"].history not in ("", first["forget"].history)
    assert restored["check"].repository_exists

    step, store = restored["forget"], world.cluster.store
    operation = VolumeOperation(id="1", kind="backup", target="")
    assert backups.complete_step(store, world.record, operation, step).backup.keep
    assert not backups.complete_step(store, replace(world.record, history=""), operation, step).backup.keep


async def back_up_an_empty_volume(world):
    source, _ = await world.deploy(LABELS)
    steps = record_steps(world)
    histories = [(await back_up(world, steps))["forget"].history]
    await world.cluster.api("DELETE", "/services/db")
    await world.until("the task is gone", lambda: not world.cluster[source].engine.containers)
    world.delete_volume(source, "data")
    await asyncio.sleep(30)
    world.history.clear()
    mounts = [{"Type": "volume", "Source": "data", "Target": "/data"}]
    await world.cluster.create("db", 1, "slow:1", Labels=LABELS, Container={"Mounts": mounts})
    await asyncio.sleep(10)
    if not world.owner:
        await world.request("use", Node=source, AllowEmpty=True)
    await world.settle()
    histories.append((await back_up(world, steps))["forget"].history)
    assert len(set(histories)) == 2


async def back_up_after_choosing_an_empty_volume(world):
    source, _ = await world.deploy(LABELS)
    steps = record_steps(world)
    old = (await back_up(world, steps))["forget"].history
    await world.cluster.scale("db", 0)
    await world.until("the task is gone", lambda: not world.owner)
    world.delete_volume(source, "data")
    await asyncio.sleep(30)
    world.history.clear()
    await world.cluster.scale("db", 1)
    await world.request("use", Node=source, AllowEmpty=True)
    await world.settle()
    assert (await back_up(world, steps))["forget"].history != old


async def retry_a_scheduled_backup(world):
    source, _ = await world.deploy(BACKED_UP | {f"{PREFIX}backup.schedule": "*/5 * * * *"})
    world.storages[source].errors["check"] = "connection refused"
    while "backup" not in world.record.results:
        await asyncio.sleep(5)
    due = world.record.backup_due
    world.storages[source].errors.clear()
    await world.until("the retry", lambda: world.record.last_backup)
    await world.settle()
    assert (world.record.backup_due, await world.list_findings()) == (due, {})


async def change_the_password(world):
    source, _ = await world.deploy(LABELS)
    steps = record_steps(world)
    assert (await back_up(world, steps))["forget"].check_number == 1
    steps.clear()
    world.storages[source].errors["rekey"] = "connection refused"
    await world.cluster.api("POST", "/swarm-agent/secrets/password/versions", {"Data": "eQ=="})
    await asyncio.sleep(40)
    assert [(s.action, s.password, s.former_passwords, s.remove_keys) for s in steps] == [
        ("rekey", b"y", (b"x",), False)
    ]
    assert list(await world.list_findings()) == ["VOLUME_BACKUP_OLD_PASSWORD"]
    world.storages[source].errors.clear()
    assert await world.run("rekey", RemoveOld=True) == ""
    await asyncio.sleep(20)
    assert [step.remove_keys for step in steps] == [False, True]
    assert await world.list_findings() == {}

    world.storages[source].errors["forget"] = "repository /repository/data is damaged: a pack is missing"
    await world.run("backup")
    assert "VOLUME_BACKUP_DAMAGED" in await world.list_findings()


async def follow_a_target(world):
    async def declare(**settings):
        swarm = await world.cluster.api("GET", "/swarm")
        settings = {"repository": "/repository", "secret": "password", **settings}
        labels = {f"swarm-agent.backup-target.offsite.{key}": value for key, value in settings.items()}
        query = f"version={swarm['Version']['Index']}"
        await world.cluster.api("POST", "/swarm/update", swarm["Spec"] | {"Labels": labels}, query)

    await world.cluster.start(1, 2)
    await world.cluster.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})
    await declare()
    await world.deploy({f"{PREFIX}backup.target": "offsite", f"{PREFIX}backup.consistency": "stop"})
    steps = record_steps(world)
    await asyncio.sleep(10)
    await declare(schedule="* * * * *", keep="last=3")
    await world.until("the scheduled backup", lambda: world.record.last_backup)
    await world.settle()
    assert (steps[-1].backup.keep, steps[-1].password) == ((("last", 3),), b"x")


@pytest.mark.parametrize(
    "scenario",
    [
        keep_histories_apart,
        back_up_an_empty_volume,
        back_up_after_choosing_an_empty_volume,
        retry_a_scheduled_backup,
        change_the_password,
        follow_a_target,
    ],
)
def test_backups(scenario):
    simulate(scenario)
