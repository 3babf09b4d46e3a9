"""A task's start makes few engine calls, and still finds the container of an earlier attempt."""

import asyncio

import pytest

from swarm_agent.core.agent.engine.engine_client import ApiVersions
from swarm_agent.core.http.client import EngineUnreachable
from tests.lib.fake_engine import Program
from tests.lib.sim_cluster import simulation


def play(story):
    async def run(c):
        await c.start(1, 0)
        await c.api("POST", "/networks/create", {"Name": "app", "Driver": "overlay"})
        await story(c, c["m1"].engine)

    with simulation(1) as sim:
        sim.run(run(sim.cluster))


@pytest.mark.parametrize(
    ("image", "inspections", "newest", "connects"),
    [(f"web@sha256:{'a' * 64}", 1, (1, 48), []), ("web:1", 2, (1, 41), ["POST networks connect"])],
)
def test_calls_of_a_start_on_an_overlay(image, inspections, newest, connects):
    """A tag is also pulled, and the real network lists the engine's networks once."""

    async def story(c, engine):
        engine.api = ApiVersions(newest=newest, oldest=(1, 24))
        engine.registry[image] = Program()
        await c.create("first", 1, image)
        await asyncio.sleep(1)
        calls = []
        engine.on_call = lambda method, path: calls.append((method, *path.split("/")))
        await c.create("web", 1, image, TaskTemplate={"Networks": [{"Target": "app"}]})
        await asyncio.sleep(1)
        assert len(c.running("web")) == 1
        assert [f"{one[0]} {one[2]} {one[-1]}" for one in calls if len(one) > 4 or "create" in one] == [
            *["GET images json"] * inspections,
            "POST containers create",
            *connects,
            "GET containers json",
            "POST containers start",
            "GET containers json",
        ]

    play(story)


@pytest.mark.parametrize("lost", ["/create", "/start"])
def test_job_runs_once_if_a_response_is_lost(lost):
    async def story(c, engine):
        engine.registry["job:1"] = Program(runs_s=0.1)
        answer, calls = engine.answer, []

        async def lose_first(method, path, query, body):
            response = await answer(method, path, query, body)
            calls.append(path)
            if path.endswith(lost):
                raise EngineUnreachable("lost the connection to the Docker Engine: planted")
            return response

        await asyncio.sleep(1)
        engine.answer = lose_first
        await c.create("job", 1, "job:1", Mode={"ReplicatedJob": {}})
        await asyncio.sleep(5)
        assert [task.status.state.name for task in c.tasks("job")] == ["COMPLETE"]
        assert [path.rpartition("/")[2] for path in calls if path.endswith(("/create", "/start"))] == [
            "create",
            "start",
        ]

    play(story)
