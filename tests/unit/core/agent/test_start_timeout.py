"""A container may be unhealthy during its start timeout, and not after it has been healthy."""

import asyncio

import pytest
from msgspec.structs import replace

from swarm_agent.core.agent.tasks.container_controller import TaskFailed
from swarm_agent.core.objects.causes.codes import Cause
from tests.unit.core.agent.test_runner import TASK, check, controller, healthy, run

SLOW = replace(TASK, service_labels={"swarm-agent.health.start-timeout": "5m"})
UNHEALTHY = check(1, "refused", "unhealthy")


def test_slow_start_becomes_healthy_and_is_then_supervised():
    async def story():
        ours, engine = controller(UNHEALTHY, task=SLOW)
        started = asyncio.create_task(ours.start())
        await asyncio.sleep(200)
        assert not started.done()
        engine.states = [healthy("healthy")]
        ours.poke()
        await started
        engine.states = [UNHEALTHY]
        ours.poke()  # as the engine's event does
        with pytest.raises(TaskFailed) as failure:
            await asyncio.wait_for(ours.wait(), 60)
        assert failure.value.cause_code == Cause.UNHEALTHY

    run(story())


def test_task_that_never_becomes_healthy_fails_with_the_checks_output():
    async def story():
        ours, _ = controller(UNHEALTHY, task=SLOW)
        with pytest.raises(TaskFailed, match=r"not healthy within 5m.*: refused$") as failure:
            await asyncio.wait_for(ours.start(), 360)
        assert failure.value.cause_code == Cause.START_TIMEOUT

    run(story())
