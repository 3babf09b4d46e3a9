"""Which replaced tasks keep running or keep their traffic, and which log driver a task gets."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from swarm_agent.core.dispatcher import assignments
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.sentences import HEARTBEAT_FAILURE
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec.specs import (
    NodeSpec,
    ReplicatedJob,
    ServiceMode,
    ServiceSpec,
    TaskTemplate,
)
from swarm_agent.core.objects.stored.path_records import HOST_PATH
from swarm_agent.core.objects.stored.records import NodeDescription, NodeStatus, Reason, Revision, Service
from tests.lib.direct_log import DirectLog, make_node, make_task

SERVICE = Service(id="s", spec=ServiceSpec(name="web"))
REVISION = Revision(id="s.1", service_id="s", template=TaskTemplate())
OLD = make_task("old", desired_state=TaskState.SHUTDOWN, displaced=True)
NEW = make_task("new", TaskState.PREPARING, node_id="n2")
SILENT = NodeStatus(state=NodeState.DOWN, message=HEARTBEAT_FAILURE, message_code=Cause.HEARTBEAT_FAILURE)


def make_store(*changed):
    """Return a store in which OLD has returned and NEW is being prepared, but for the changed rows."""
    log = DirectLog(make_node(), SERVICE, REVISION, OLD, NEW)
    log.put(*changed)
    return log.store


def make_waiting(*codes):
    return replace(NEW, node_id="", reasons=tuple(Reason(code=code, nodes=1, text="") for code in codes))


@pytest.mark.parametrize(
    ("changed", "is_held"),
    [
        ([], True),
        ([make_task("old", TaskState.STARTING, desired_state=TaskState.SHUTDOWN, displaced=True)], False),
        ([replace(OLD, desired_state=TaskState.REMOVE)], False),
        ([replace(OLD, desired_state=TaskState.RUNNING)], False),
        ([make_node(state=NodeState.DOWN)], False),
        ([make_node(state=NodeState.UNKNOWN)], True),
        ([make_node(spec=NodeSpec(availability="drain"))], False),
        ([make_node(spec=NodeSpec(availability="pause"))], True),
        ([replace(SERVICE, spec=ServiceSpec(mode=ServiceMode(replicated_job=ReplicatedJob())))], False),
        ([replace(REVISION, singleton=True)], False),
        ([make_task("new", node_id="n2")], False),
        ([replace(NEW, desired_state=TaskState.SHUTDOWN)], False),
        ([replace(NEW, node_id="n1")], False),
        ([replace(NEW, node_id="n1", desired_state=TaskState.READY)], True),
        ([make_task("new", TaskState.FAILED)], True),
        ([make_waiting()], True),
        ([make_waiting("ready", "constraint")], True),
        ([make_waiting(HOST_PATH, "volume")], True),
        ([make_waiting("volume")], False),
        ([make_waiting("ready", "affinity")], False),
    ],
)
def test_displaced_task_runs_while_its_replacement_can_make_progress(changed, is_held):
    store = make_store(*changed)
    task = store.tasks.get("old")
    assert assignments.held(store, task) is is_held
    assert assignments.told(store, task).desired_state == (
        TaskState.RUNNING if is_held else task.desired_state
    )


@pytest.mark.parametrize(
    ("is_fenced", "is_singleton", "is_kept"), [(True, True, False), (True, False, True), (False, True, True)]
)
def test_task_on_a_silent_node_keeps_its_traffic_until_its_lease_has_ended(is_fenced, is_singleton, is_kept):
    node = make_node(status=replace(SILENT, fenced=is_fenced))
    store = make_store(node, replace(REVISION, singleton=is_singleton))
    assert assignments.kept(store, OLD) is is_kept
    for state in (TaskState.STARTING, TaskState.FAILED):
        assert not assignments.kept(store, make_task("old", state, desired_state=TaskState.SHUTDOWN))


@pytest.mark.parametrize("state", [TaskState.STARTING, TaskState.RUNNING, TaskState.FAILED])
@pytest.mark.parametrize(
    "desired", [TaskState.RUNNING, TaskState.COMPLETE, TaskState.SHUTDOWN, TaskState.REMOVE]
)
def test_only_a_running_task_that_has_to_stop_drains(state, desired):
    expected = state is TaskState.RUNNING and desired in {TaskState.SHUTDOWN, TaskState.REMOVE}
    assert assignments.draining(make_task(state=state, desired_state=desired)) is expected


@pytest.mark.parametrize("is_unlimited", [True, False])
@pytest.mark.parametrize("logs", [None, "rotate", "engine"])
def test_logs_are_rotated_if_the_engine_does_not(is_unlimited, logs):
    labels = {"swarm-agent.logs": logs} if logs else {}
    node = make_node(description=NodeDescription(unlimited_logs=is_unlimited))
    store = make_store(node, replace(SERVICE, spec=ServiceSpec(name="web", labels=labels)))
    expected = assignments.ROTATING_LOGS if is_unlimited and logs != "engine" else None
    assert assignments.choose_log_driver(store, OLD) == expected
    assert assignments.choose_log_driver(store, NEW) is None  # its node is unknown
