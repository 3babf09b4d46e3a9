"""Standbys that keep failing are replaced, and the advice after a loss names the best copy."""

import asyncio
import math
import re

import pytest

from swarm_agent.data.map import managed
from swarm_agent.data.policy import standbys
from tests.sim.data.test_sim_volumes import AUTOMATIC, PREFIX, REPLICATED, simulate

FULL = "No space left on device"


def list_standbys(world):
    return [managed.get_hostname(world.cluster.store, s.node_id) for s in world.record.standbys]


async def fill_the_standbys_pool(world, labels, names):
    await world.deploy(labels, workers=3, names=names)
    (full,) = list_standbys(world)
    world.storages[full].errors["pull"] = FULL
    await world.until("a second standby", lambda: len(world.record.standbys) == 2)
    assert managed.list_current_standbys(world.cluster.store, world.record)  # the old snapshot stays usable
    failures = world.record.standbys[0].failures
    await world.until("the replacement", lambda: full not in list_standbys(world))
    assert [s.error for s in managed.list_current_standbys(world.cluster.store, world.record)] == [""]
    return failures


@pytest.mark.parametrize("names", [("data",), pytest.param(("data", "wal"), marks=pytest.mark.slow)])
def test_standby_with_a_full_pool_is_replaced(names):
    async def scenario(world):
        assert await fill_the_standbys_pool(world, REPLICATED, names) == standbys.MAX_FAILURES

    simulate(scenario)


@pytest.mark.slow
def test_failing_standby_is_replaced_once_max_loss_is_exceeded():
    async def scenario(world):
        labels = AUTOMATIC | {f"{PREFIX}replication-interval": "9s"}
        assert await fill_the_standbys_pool(world, labels, ("data",)) < standbys.MAX_FAILURES
        world.max_loss_s = 30
        owner, (standby,) = world.owner, list_standbys(world)
        await world.cluster[owner].power_cut()
        await world.until("the failover", lambda: world.owner == standby)

    simulate(scenario)


@pytest.mark.slow
def test_failing_owner_does_not_make_every_node_a_standby():
    async def scenario(world):
        await world.deploy(REPLICATED | {f"{PREFIX}replication-interval": "5s"}, workers=7)
        for storage in world.storages.values():
            storage.errors["pull"] = FULL
        await asyncio.sleep(300)
        assert len(world.record.standbys) == 1 + standbys.MAX_REPLACEMENTS
        for storage in world.storages.values():
            storage.errors.clear()
        await world.until("one standby", lambda: len(world.record.standbys) == 1)

    simulate(scenario)


@pytest.mark.slow
def test_newer_copy_is_offered_after_a_second_failure():
    async def scenario(world):
        first, second = await world.deploy(REPLICATED)
        await asyncio.sleep(2)
        await world.cluster[first].power_cut()
        rows = list(world.history["data"])
        world.max_loss_s = math.inf
        await world.until("the owner is lost", lambda: world.record.lost_at)
        assert await world.run("failover", AcceptLoss="10m", Force=True) == ""
        await world.cluster[second].power_cut()
        world.cluster[first].start()
        await world.until(
            "the first host is a standby",
            lambda: world.record.lost_at and managed.list_promotable(world.cluster.store, world.record),
        )
        advice = await world.explain()
        assert "swarmctl volume failover data" in advice
        assert re.search(rf"failover has lost, [^;]* restore data --copy data --node {first} --force", advice)
        world.rewinds.add("data")
        assert await world.run("restore", Backup="copy:data", Force=True) == ""
        assert world.history["data"][: len(rows)] == rows

    simulate(scenario)
