"""The count of failures when a task is replaced through no fault of its own."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.slot_states import classify_slot, count_failures
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.sentences import NODE_FAULT
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.conditions import SHUTTING_DOWN, NodeCondition
from swarm_agent.core.store import Delete, Group
from swarm_agent.diagnostics.findings import doctor
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec


def lose_node(c, task):
    node = c.store.nodes.get(task.node_id)
    c.write(replace(node, status=replace(node.status, state=NodeState.DOWN, since=c.now)))


def drain_node(c, task):
    node = c.store.nodes.get(task.node_id)
    c.write(replace(node, spec=replace(node.spec, availability="drain")))


def shut_host_down(c, task):
    node, stopping = c.store.nodes.get(task.node_id), NodeCondition(type=SHUTTING_DOWN, message="stops")
    c.write(replace(node, description=replace(node.description, conditions=(stopping,))))


def restart_engine(c, task):
    status = replace(
        task.status,
        state=TaskState.FAILED,
        message=NODE_FAULT,
        message_code=Cause.NODE_FAULT,
        finished_at=c.now,
    )
    c.write(replace(task, status=status))


def run_after_two_crashes(seconds):
    """Return a cluster and a task that has run for ``seconds`` after two that ran for 5."""
    c = ModelCluster()
    c.add_node("n1")
    c.add_node("n2")
    service_id = c.create(a_spec())
    c.settle()
    for _ in range(2):
        c.advance(5)
        c.fail(c.running(service_id)[0])
        c.settle()
        while not c.running(service_id):
            c.advance(1)
    c.advance(seconds)
    (task,) = c.running(service_id)
    assert task.failures == 2
    c.outcome = lambda _task: None  # its successor does not get to run
    return c, task


def replace_by(event, c, task):
    event(c, task)
    c.settle()
    (successor,) = (one for one in c.tasks(task.service_id) if one.id != task.id)
    return successor


def list_failures(c):
    found = doctor.findings(c.store, c.controllers.usage, None, c.now)
    return [one.what for one in found if one and "failed" in one.what]


EVENTS = [lose_node, drain_node, shut_host_down, restart_engine]


@pytest.mark.parametrize("seconds", [30, 300])
@pytest.mark.parametrize("event", EVENTS)
def test_successor_of_a_recovered_task_is_in_no_crash_loop(event, seconds):
    c, task = run_after_two_crashes(seconds)
    successor = replace_by(event, c, task)
    assert list_failures(c) == []
    assert count_failures(c.store, successor, c.now) == 0


@pytest.mark.parametrize(("seconds", "failures"), [(30, 2), (300, 0)])
@pytest.mark.parametrize("event", EVENTS)
def test_stored_count_is_reset_only_after_a_minute(event, seconds, failures):
    """The back-off depends on it, and a deployment takes a reset as proof that its revision has worked."""
    assert replace_by(event, *run_after_two_crashes(seconds)).failures == failures


@pytest.mark.parametrize("event", EVENTS)
def test_crash_loop_continues_with_the_successor(event):
    c, task = run_after_two_crashes(3)
    successor = replace_by(event, c, task)
    c.advance(5)
    assert count_failures(c.store, successor, c.now) == 2


def test_lost_task_does_not_recover_during_the_outage():
    c, task = run_after_two_crashes(3)
    successor = replace_by(lose_node, c, task)
    c.advance(100)
    assert count_failures(c.store, successor, c.now) == 2
    c.set_node(task.node_id, state=NodeState.READY)
    c.settle()
    assert c.store.tasks.get(task.id).status.state.terminal
    assert count_failures(c.store, successor, c.now) == 2


def test_node_fault_after_recovery_is_one_failure_while_the_task_is_held():
    c, task = run_after_two_crashes(30)
    restart_engine(c, task)
    slot = classify_slot(c.store, c.service(task.service_id), c.tasks(task.service_id, live=False), c.now)
    assert (slot.task.id, slot.failures, slot.fault.is_due(c.now)) == (task.id, 1, False)


def test_task_may_recover_while_its_replacement_is_prepared():
    c, task = run_after_two_crashes(3)
    other = "n2" if task.node_id == "n1" else "n1"
    c.frozen.add(other)
    replace_by(drain_node, c, task)
    c.advance(100)
    c.frozen.clear()
    c.advance(1)
    assert not c.running(task.service_id)
    assert list_failures(c) == []


@pytest.mark.parametrize("event", EVENTS)
def test_recovery_outlives_the_task_history(event):
    c, task = run_after_two_crashes(30)
    successor = replace_by(event, c, task)
    c.advance(2)
    successor = c.store.tasks.get(successor.id)
    if event is shut_host_down:  # the old task runs until its replacement does
        lose_node(c, task)
        c.settle()
        successor = c.store.tasks.get(successor.id)
    assert successor.recovered_at == task.status.started_at + 20 * SECOND
    history = [one for one in c.tasks(task.service_id, live=False) if one.id != successor.id]
    c.commit((Group("test", tuple(Delete("task", one.id, one.version) for one in history)),))
    assert count_failures(c.store, successor, c.now) == 0


def test_recovery_passes_through_several_successors():
    c, task = run_after_two_crashes(30)
    c.add_node("n3")
    second = replace_by(lose_node, c, task)
    third = replace_by(lose_node, c, second)
    assert (third.failures, count_failures(c.store, third, c.now)) == (2, 0)


def test_crash_after_a_recovery_continues_the_crash_loop():
    c, task = run_after_two_crashes(30)
    second = replace_by(lose_node, c, task)
    third = replace_by(lambda c, one: c.fail(one), c, second)
    assert (third.recovered_at, count_failures(c.store, third, c.now)) == (0, 3)


def test_recovered_task_does_not_excuse_its_failing_replacements():
    c, task = run_after_two_crashes(30)
    first = replace_by(shut_host_down, c, task)
    c.fail(first)
    c.advance(25)
    (second,) = (one for one in c.tasks(task.service_id) if one.replaces == task.id)
    assert count_failures(c.store, second, c.now) == 3
