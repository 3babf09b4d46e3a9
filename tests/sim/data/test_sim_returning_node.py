"""A task that waits for its data keeps its container if its node was only thought to be down."""

import asyncio

import pytest

from tests.lib.fake_engine import Program
from tests.sim.core.test_sim_cluster import play

pytestmark = pytest.mark.slow
REQUIRE = {"swarm-agent.volume-affinity": "require"}
VOLUME = {"Type": "volume", "Source": "data", "Target": "/data"}


async def lose_node(c, lose, labels=REQUIRE, template=(), mounts=(VOLUME,), **more):
    """Return the database's host, which is marked down, and its task."""
    template = {"Placement": {"Constraints": ["node.role==worker"]}, **dict(template)}
    await c.create("db", 1, Labels=labels, Container={"Mounts": mounts}, TaskTemplate=template, **more)
    await c.until_running("db", 1)
    await asyncio.sleep(15)
    (task,) = c.running("db")
    host = c.host_of(task.node_id)
    await lose(host)
    await c.until("it is marked down", lambda: "not yet" if c.running("db") else "")
    await asyncio.sleep(20)
    return host, task


async def watch_return(c, host):
    """Return the ids of the tasks whose containers run during the next half minute, one at a time."""
    seen = set()
    for _ in range(300):
        running = [one.task_id for each in c.hosts.values() for one in each.engine.running()]
        assert len(running) <= 1
        seen.update(running)
        await asyncio.sleep(0.1)
    assert [one.task_id for one in host.engine.running()] == [task.id for task in c.running("db")] != []
    return seen


@pytest.mark.parametrize(
    ("fault", "order"), [("agent", "stop-first"), ("network", "stop-first"), ("agent", "start-first")]
)
def test_container_that_still_runs_is_kept(fault, order):
    async def story(c):
        async def lose(host):
            await host.kill() if fault == "agent" else c.isolate(host.name)

        host, task = await lose_node(c, lose, UpdateConfig={"Order": order})
        host.start() if fault == "agent" else c.heal()
        assert await watch_return(c, host) == {task.id}
        assert [one.id for one in c.tasks("db")] == [task.id]

    play(story, managers=1)


def test_container_is_kept_while_its_node_checks_a_host_path():
    async def story(c):
        for each in c.hosts.values():
            each.paths.add("/srv/db")
            each.path_delay_s = 1
        labels = {**REQUIRE, "swarm-agent.host-paths.require": "/srv/db"}
        bind = {"Type": "bind", "Source": "/srv/db", "Target": "/conf", "ReadOnly": True}
        host, task = await lose_node(c, lambda host: host.kill(), labels, mounts=[VOLUME, bind])
        host.start()
        assert await watch_return(c, host) == {task.id}

    play(story, managers=1)


@pytest.mark.parametrize("condition", ["any", "none"])
def test_container_that_ended_with_its_host_is_replaced(condition):
    async def story(c):
        policy = {"RestartPolicy": {"Condition": condition, "Delay": 60 * 10**9}}
        host, task = await lose_node(c, lambda host: host.power_cut(), template=policy)
        host.start()
        assert task.id not in await watch_return(c, host)

    play(story, managers=1)


def test_container_of_an_earlier_revision_is_replaced():
    async def story(c):
        host, task = await lose_node(c, lambda host: host.kill())
        await c.set_image("db", "web:2")
        host.start()
        assert len(await watch_return(c, host) - {task.id}) == 1

    play(story, managers=1)


def test_container_that_was_already_asked_to_stop_is_restarted():
    async def story(c):
        for each in c.hosts.values():
            each.engine.registry = {**each.engine.registry, "web:1": Program(stop_s=8)}
        host, task = await lose_node(c, lambda host: host.kill())
        await c.change_node(task.node_id, Availability="drain")
        host.start()
        await c.until("it is back", c.nodes_trouble)
        await asyncio.sleep(1)
        await c.set_node(host.name, Availability="active")
        assert len(await watch_return(c, host) - {task.id}) == 1

    play(story, managers=1)


def test_task_that_only_prefers_its_node_is_replaced_as_in_docker():
    async def story(c):
        only = {"Placement": {"Constraints": ["node.hostname==w1"]}}
        host, task = await lose_node(
            c, lambda host: host.kill(), labels={"swarm-agent.volume-affinity": "prefer"}, template=only
        )
        host.start()
        assert len(await watch_return(c, host) - {task.id}) == 1

    play(story, managers=1)
