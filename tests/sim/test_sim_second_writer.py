"""A swarm notices another one in its backup target, even while it has nothing to back up."""

import asyncio

import pytest
from msgspec.structs import replace

from swarm_agent.control.volumes import state_backups
from swarm_agent.objects.spec.defaults import SECOND
from tests.sim.test_sim_state_backups import Target
from tests.sim.test_sim_volumes import simulate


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
