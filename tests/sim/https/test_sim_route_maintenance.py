"""A route in maintenance raises no alarm, and its releases are still checked."""

import asyncio

import pytest

from swarm_agent.core.objects.examination import TASK_ERRORS, Trouble
from swarm_agent.https.node.part import NodeRoutes
from tests.sim.https.test_sim_route_readiness import find
from tests.sim.stacks.test_sim_release_checks import CHECK, deploy, list_ready, play

pytestmark = pytest.mark.slow
CLOSED = {"swarm-agent.http.maintenance": "true"}


def test_new_task_must_respond_even_if_it_is_healthy():
    async def story(c):
        async def release(image):
            template = {"ContainerSpec": {"Image": image, "Healthcheck": CHECK}}
            return await deploy(c, image, CLOSED, TaskTemplate=template)

        await release("web:1")
        state, stack = await release("web:2")
        assert (state, list_ready(c)) == ("succeeded", ["web:2"])
        assert "do not test the tasks" in stack["Deployments"][-1]["Warning"]
        assert ((await release("errors:1"))[0], list_ready(c)) == ("failed", ["web:2"])

    play(story)


@pytest.mark.parametrize(("replicas", "code"), [(0, "ROUTE_UNAVAILABLE"), (1, "ROUTE_FAILING")])
def test_maintenance_ends_the_findings_about_the_route(replicas, code):
    async def story(c):
        await deploy(c, "web:1", {}, replicas=replicas)
        proxy = c["m1"].process.daemon.member.parts.get(NodeRoutes).proxy
        proxy.failing.troubles = (Trouble(code=code, entry=proxy.view.routes[0].id, what=TASK_ERRORS),)[
            :replicas
        ]
        for labels in ({}, CLOSED, {}):
            assert (await deploy(c, "web:1", labels, replicas=replicas))[0] == "succeeded"
            await asyncio.sleep(150)
            assert bool(await find(c, code)) == (not labels)

    play(story)
