"""The end of a task is when its process ended, however late the engine reports that."""

import asyncio

import pytest

from swarm_agent.core.agent.conditions import LocalConditions
from swarm_agent.core.agent.containers.exit_watch import ExitWatch
from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.containers.state import parse_report
from swarm_agent.core.agent.engine.engine_health import EngineHealth
from swarm_agent.core.agent.tasks.runner import Runner
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import ContainerStatus
from tests.lib import virtual_loop
from tests.unit.core.agent.test_exit_watch import RefusingProcesses
from tests.unit.core.agent.test_runner import Script

STARTED, NEVER = "2027-01-10T09:35:51.330000001Z", "0001-01-01T00:00:00Z"


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ({"StartedAt": STARTED, "FinishedAt": "2027-01-10T09:35:55.33Z"}, 4),
        ({"StartedAt": STARTED, "FinishedAt": NEVER}, None),
        ({"StartedAt": NEVER, "FinishedAt": NEVER}, None),
        ({"StartedAt": STARTED, "FinishedAt": "2027-01-10T09:35:55.33Z", "Running": True}, None),
    ],
)
def test_engine_reports_how_long_a_container_ran(state, expected):
    assert parse_report({"Id": "c", "State": state}, "c").ran_s == expected


@pytest.mark.parametrize(("ran_s", "expected"), [(4, 104), (None, 109), (60, 109)])
def test_task_ends_with_its_process_and_never_after_the_report(ran_s, expected):
    async def story():
        script, times = Script(), [100 * SECOND]
        runner = Runner(script, lambda *_: None, lambda: times[-1])
        runner._move(TaskState.RUNNING, "started")
        script.ran_s = ran_s
        times.append(109 * SECOND)
        runner._move(TaskState.FAILED, "started")
        return runner.status.finished_at

    assert asyncio.run(story()) == expected * SECOND


def test_watch_knows_of_an_exit_before_the_engine_reports_it():
    async def story():
        health = EngineHealth(None, LocalConditions(), None)
        watch = ExitWatch(HostContainers(None, RefusingProcesses()), health, decisive=False)
        watch.follow(ContainerStatus(container_id="c", pid=7))
        before = watch.has_ended
        await asyncio.sleep(0.1)
        return before, watch.has_ended, watch.exit

    assert virtual_loop.run(story()) == (False, True, None)


@pytest.mark.parametrize(
    ("after_s", "has_ended", "ran_s", "pokes"), [(6, False, 6, 1), (6, True, 0, 1), (4, False, 0, 2)]
)
@pytest.mark.parametrize("step_s", [0, -90, 3600])
def test_node_confirms_only_a_live_process_after_the_period(step_s, after_s, has_ended, ran_s, pokes):
    async def story():
        script, times, poked = Script(), [100 * SECOND], []
        script.has_process_ended, script.poke = has_ended, lambda: poked.append(1)
        runner = Runner(script, lambda *_: None, lambda: times[-1])
        await runner._cancel()
        runner._move(TaskState.RUNNING, "started")
        await asyncio.sleep(after_s)
        times.append((100 + after_s + step_s) * SECOND)
        runner.request_confirmation(5 * SECOND)
        assert runner.status.ran_for == 0  # only after an inspection
        runner._well("")
        await asyncio.sleep(2)
        return runner.status.ran_for, len(poked)

    assert virtual_loop.run(story()) == (ran_s * SECOND, pokes)
