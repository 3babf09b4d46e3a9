"""The end of a task is when its process ended, however late the engine reports that."""

import asyncio

import pytest

from swarm_agent.core.agent.conditions import LocalConditions
from swarm_agent.core.agent.containers.exit_watch import ExitWatch
from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.containers.state import parse_report
from swarm_agent.core.agent.engine.engine_health import EngineHealth
from swarm_agent.core.agent.tasks.runner import Runner
from swarm_agent.core.objects.causes.codes import Cause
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


@pytest.mark.parametrize(("engine_s", "expected"), [(0.1, ""), (3, Cause.EXITING)])
def test_exit_that_a_slow_engine_has_not_reported_is_announced(engine_s, expected):
    async def story():
        script, reports = Script(), []
        runner = Runner(script, lambda _, status: reports.append(status), lambda: SECOND)
        runner.desired = TaskState.RUNNING
        runner._move(TaskState.RUNNING, "started")
        health = EngineHealth(None, LocalConditions(), None)
        watch = ExitWatch(HostContainers(None, RefusingProcesses()), health, decisive=False)
        watch.on_late_report = script.report_exiting
        watch.follow(ContainerStatus(container_id="c", pid=7))
        await asyncio.sleep(engine_s)
        watch.follow(ContainerStatus(container_id="c"))
        await asyncio.sleep(5)
        return reports[-1].state, reports[-1].cause

    assert virtual_loop.run(story()) == (TaskState.RUNNING, expected)
