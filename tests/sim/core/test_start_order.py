"""The condition ``started`` waits for the server's container to start, but not for its health check."""

import asyncio

import pytest

from swarm_agent.core.objects.enums import TaskState
from tests.lib.fake_engine import Program
from tests.lib.sim_cluster import simulation

CHECK = {"Test": ["CMD", "true"]}


def place(host, **container):
    return {"Placement": {"Constraints": [f"node.hostname == {host}"]}, "ContainerSpec": container}


def deploy(server, **container):
    """Return the names of the services in the order of their starts, and db's state when web runs."""
    starts = []

    def prepare(host):
        host.engine.registry["db:1"] = server
        host.engine.on_start = lambda one: starts.append(one.name.partition(".")[0])

    async def story(cluster):
        cluster.prepare_host = prepare
        await cluster.start(1, 1)
        await cluster.create("db", TaskTemplate=place("w1", Image="db:1", **container))
        labels = {"swarm-agent.depends-on": "db:started"}
        await cluster.create("web", Labels=labels, TaskTemplate=place("m1", Image="web:1"))
        await cluster.until_running("web", 1, 10)
        await asyncio.sleep(1)
        return starts, cluster.tasks("db")[0].status.state

    with simulation(1) as sim:
        return sim.run(story(sim.cluster))


@pytest.mark.parametrize(
    ("container", "state"), [({}, TaskState.RUNNING), ({"Healthcheck": CHECK}, TaskState.STARTING)]
)
def test_client_starts_after_a_slow_start_of_its_server(container, state):
    assert deploy(Program(start_s=3, healthy_after_s=60), **container) == (["db", "web"], state)
