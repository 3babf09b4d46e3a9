"""Faults during the conversion of a swarm that a released commit has recorded."""

import asyncio

import pytest

from devtools.released import FORMAT_1, LAST_0_9
from swarm_agent.core.manager.replica import Replica
from swarm_agent.core.migrations import conversion
from swarm_agent.core.objects import features
from swarm_agent.core.objects.spec.specs import RecoverOptions
from swarm_agent.wiring.conversions import CONVERSIONS
from tests.lib.released_state import load_fixture, resume_swarm
from tests.lib.sim_cluster import simulation
from tests.lib.sim_host import ApiError

SEED = 2  # not the recording's, which would generate the same ids again


def simulate(story):
    with simulation(SEED) as sim:
        sim.run(story(sim.cluster))


def list_unconverted(store):
    """Ask each conversion, because ``list_writes`` trusts the level."""
    rows = ((one, row) for one in CONVERSIONS for row in store.tables[one.kind].all())
    return [row.id for one, row in rows if one.convert(store, row, store.now) != row]


def assert_converted(c, fixture, level):
    stores = [manager.store for _, manager in c.managers()]
    assert {(store.feature_level, store.awaits_conversion) for store in stores} == {(level, False)}
    assert len({sum(store.snapshot().digests()) for store in stores}) == 1
    assert list_unconverted(c.store) == []
    assert c.service("paused").update_status.cause.code == "task_ended"
    for name, host in c.hosts.items():
        recorded = {id_ for id_, _, _, status in fixture["hosts"][name]["containers"] if status == "running"}
        assert recorded <= {container.id for container in host.engine.running()}, name


@pytest.mark.parametrize("release", [FORMAT_1, LAST_0_9])
def test_api_is_closed_until_a_killed_leaders_successor_has_converted(release, monkeypatch):
    fixture, propose, stuck = load_fixture(release), Replica.propose, []

    async def hang_at_third_entry(replica, groups, *more):
        if replica.store.awaits_conversion and len(stuck) < 3:
            stuck.append(replica)
            if len(stuck) == 3:
                await asyncio.Event().wait()
        return await propose(replica, groups, *more)

    monkeypatch.setattr(conversion, "BATCH_BYTES", 1)
    monkeypatch.setattr(Replica, "propose", hang_at_third_entry)

    async def story(c):
        resuming = asyncio.create_task(resume_swarm(c, fixture))
        await asyncio.sleep(fixture["time"])
        await c.until("the leader hangs", lambda: "" if len(stuck) == 3 else "not yet")
        leader = next(host for host, manager in c.managers() if manager.replica is stuck[-1])
        assert (leader.manager.store.feature_level, c.leading()) == (features.PREVIOUS, None)
        assert list_unconverted(leader.manager.store)
        calls = [host.api("GET", "/services") for host, _ in c.managers()]
        calls += [host.api("DELETE", "/services/web") for host, _ in c.managers()]
        for error in await asyncio.gather(*calls, return_exceptions=True):
            assert isinstance(error, ApiError)
            assert error.status == 503
            assert "no leader has converted it yet" in str(error)
        index = leader.manager.store.index
        await leader.kill()
        leader.start()
        await resuming
        await asyncio.sleep(10)
        assert_converted(c, fixture, features.CURRENT)
        assert all(manager.replica.status.snapshot_index > index for _, manager in c.managers())

    simulate(story)


def test_absent_manager_catches_up_when_it_returns():
    fixture = load_fixture(LAST_0_9)
    fixture["hosts"]["m3"]["is_down"] = True

    async def story(c):
        await resume_swarm(c, fixture)
        await asyncio.sleep(3)
        assert_converted(c, fixture, features.PREVIOUS)
        c["m3"].start()
        await asyncio.sleep(10)
        assert len(c.managers()) == 3
        assert_converted(c, fixture, features.CURRENT)

    simulate(story)


def test_manager_that_continues_alone_converts():
    fixture = load_fixture(LAST_0_9)
    for name in ("m2", "m3"):
        fixture["hosts"][name]["is_down"] = True

    async def story(c):
        resuming = asyncio.create_task(resume_swarm(c, fixture))
        await asyncio.sleep(fixture["time"] + 3)
        assert c["m1"].manager.store.awaits_conversion
        await c["m1"].api("POST", "/swarm/init", {"ForceNewCluster": True})
        await resuming
        assert not c.store.awaits_conversion
        assert c.store.stacks.get("news").deployments[1].blamed == "news_app"

    simulate(story)


def test_restore_converts_before_it_returns():
    fixture = load_fixture(LAST_0_9)

    async def story(c):
        await asyncio.sleep(fixture["time"])
        host = c.add_host("new")
        options = RecoverOptions(advertise_addr=host.addr)
        await host.process.run(host.daemon.host.recover(options, fixture["backup"], fixture["backup_key"]))
        assert not c.store.awaits_conversion
        assert c.service("wiki_front").spec.update_config is None
        assert c.store.stacks.get("news").deployments[1].blamed == "news_app"

    simulate(story)
