"""The end of a task is when its process ended, however late the engine reports that."""

import asyncio

import pytest

from swarm_agent.core.agent.containers.state import parse_report
from swarm_agent.core.agent.tasks.runner import Runner
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import SECOND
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
