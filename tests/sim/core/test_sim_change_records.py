"""Records of changes with real commands, nodes and elections."""

import asyncio

import pytest

from swarm_agent.core.objects import features
from tests.lib.fake_engine import Program
from tests.lib.sim_cluster import simulation

CRASHING = Program(runs_s=1, exit_code=1)


def play(story, managers=1, level=None):
    async def run(c):
        c.feature_level = level
        await c.start(managers, 0)
        for host in c.hosts.values():
            host.engine.registry = {**host.engine.registry, "bad:1": CRASHING}
        await story(c)

    with simulation(1) as sim:
        sim.run(run(sim.cluster))


async def wait_for_decision(c):
    await c.until("a decision", lambda: "pending" if c.service("web").change.is_pending else "", 120)
    change = c.service("web").change
    return change.number, change.kind, change.state


def test_each_command_opens_a_record_while_the_level_is_pinned():
    async def story(c):
        await c.create("web")
        assert await wait_for_decision(c) == (1, "create", "succeeded")
        await c.scale("web", 2)
        assert await wait_for_decision(c) == (2, "adjust", "succeeded")
        await c.set_image("web", "bad:1")
        assert await wait_for_decision(c) == (3, "update", "failed")
        await c.api("POST", "/swarm-agent/services/web/recover")
        assert await wait_for_decision(c) == (4, "retry", "failed")
        await c.update("web", lambda _: None)
        assert await wait_for_decision(c) == (5, "retry", "failed")
        assert c.store.feature_level == features.PREVIOUS

    play(story, level=features.PREVIOUS)


@pytest.mark.slow
def test_new_leader_decides_a_pending_record():
    async def story(c):
        await c.create("web", UpdateConfig={"Monitor": 20 * 10**9})
        leader = c.leader()
        await leader.kill()
        await c.any_leader(besides=leader.name)
        assert await wait_for_decision(c) == (1, "create", "succeeded")

    play(story, managers=3)


def test_start_first_serves_throughout_a_release_that_crashes_after_a_second():
    async def story(c):
        await c.create("web", UpdateConfig={"Order": "start-first"})
        await c.until_running("web", 1)
        (old,) = c.running("web")
        await c.set_image("web", "bad:1")
        await asyncio.sleep(40)
        assert c.service("web").update_status.state == "paused"
        assert old.id in [task.id for task in c.running("web")]

    play(story)
