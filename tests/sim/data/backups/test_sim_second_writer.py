"""A swarm notices another one in its backup target, even while it has nothing to back up."""

import asyncio
import math

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.data.backups.control import state_backups
from tests.sim.data.backups.test_sim_backups import LABELS
from tests.sim.data.backups.test_sim_state_backups import ON_TARGET, Target
from tests.sim.data.test_sim_volume_safety import back_up_swarm, restore_swarm
from tests.sim.data.test_sim_volumes import PREFIX, simulate


async def report_a_rehearsal_until_its_backups_are_deleted(world):
    target = await Target(world).start()
    own = target.listing[0]
    other = replace(own, id="0a0a0a0a", at=own.at + 1, history="other", lineage="0.9-r", host="spare")
    target.listing.append(other)
    await target.wait_for(2, 60)  # so that the repository shows that both swarms were running
    await asyncio.sleep(45)
    assert (len(target.stored), await target.list_codes()) == (2, {"BACKUP_SECOND_WRITER"})
    target.listing.remove(other)
    await asyncio.sleep(45)
    assert await target.list_codes() == set()


async def back_up_although_the_listing_hangs(world):
    target = await Target(world).start()
    target.listing_hangs = True
    await asyncio.sleep(25)
    status = await asyncio.wait_for(target.back_up(), 60)
    assert (status["Error"], len(target.stored)) == ("", 2)


@pytest.mark.parametrize(
    "scenario", [report_a_rehearsal_until_its_backups_are_deleted, back_up_although_the_listing_hangs]
)
def test_scenario(scenario, monkeypatch):
    monkeypatch.setattr(state_backups, "LISTING_INTERVAL", 20 * SECOND)
    simulate(scenario)


async def store_the_state_at_once_for_a_writer_of_a_volume(world):
    target = await Target(world).start(workers=2)
    await world.deploy(ON_TARGET)
    assert await world.run("backup") == ""
    own, rows = world.backups["data"][0]
    other = replace(own, id="0a0a0a0a", order=own.order + 1, history="other", lineage="0.9-r")
    world.backups["data"].append((other, rows))
    listed = await world.cluster.api("GET", "/swarm-agent/volumes/data/backups")
    assert [(one["Latest"], one["OtherSwarm"]) for one in listed] == [(True, False), (False, True)]
    for _ in range(2):  # only the first one finds a new writer
        assert await world.run("backup") == ""
        assert len(target.stored) == 2


async def restore_from_a_copy_of_the_repository(world):
    await world.deploy(LABELS)
    assert await world.run("backup") == ""
    moved = LABELS | {f"{PREFIX}backup.repository": "/copy"}
    await world.cluster.update("db", lambda spec: spec.update(Labels=moved))
    assert "VOLUME_BACKUP_MISSING" in await world.list_findings()
    world.max_loss_s = math.inf
    assert await world.run("restore") == ""
    assert "VOLUME_BACKUP_MISSING" not in await world.list_findings()


@pytest.mark.parametrize(
    "scenario", [store_the_state_at_once_for_a_writer_of_a_volume, restore_from_a_copy_of_the_repository]
)
def test_volume_scenario(scenario):
    simulate(scenario)


async def lose_all_hosts(world, **options):
    cluster = world.cluster
    await restore_swarm(world, await back_up_swarm(world), [], **options)
    await cluster.join(cluster.add_host(f"w{len(cluster.hosts)}"), "Worker")
    await world.until("the owner is lost", lambda: world.record.lost_at and not world.record.operation)


async def restore_a_restored_swarm(world, by_default, overlaps):
    await world.deploy(LABELS)
    assert await world.run("backup") == ""
    world.max_loss_s = math.inf
    await lose_all_hosts(world)
    assert await world.run("restore", Force=True) == ""
    assert await world.run("backup") == ""
    (first, rows), (expected, _) = stored = world.backups["data"]
    if overlaps:  # before the restored swarm's backup, so that production could not notice it
        stored.insert(1, (replace(first, id="0a0a0a0a", at=expected.at - 1, order=expected.order - 1), rows))
    await lose_all_hosts(world, by_default=by_default)
    choice = {}
    if by_default and overlaps:
        await world.request("restore", Force=True)
        await world.until("the refusal", lambda: not world.record.operation)
        error = world.record.results["restore"].error
        assert all(part in error for part in ("0a0a0a0a", expected.id, "--backup ID", "docs/recovery.md"))
        assert not world.owner
        expected, choice = stored[1][0], {"Backup": "0a0a0a0a"}
    assert await world.run("restore", Force=True, **choice) == ""
    assert world.record.results["restore"].restored.id == expected.id


@pytest.mark.slow
@pytest.mark.parametrize(("by_default", "overlaps"), [(True, True), (True, False), (False, True)])
def test_only_a_default_state_with_an_overlap_needs_a_choice(by_default, overlaps):
    simulate(restore_a_restored_swarm, by_default, overlaps)
