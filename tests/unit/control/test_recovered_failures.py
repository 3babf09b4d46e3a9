"""The count of failures when a task is replaced through no fault of its own."""

import pytest
from msgspec.structs import replace

from swarm_agent.control.diagnostics import doctor
from swarm_agent.objects.enums import NodeState, TaskState
from swarm_agent.objects.stored.conditions import SHUTTING_DOWN, NodeCondition
from swarm_agent.objects.stored.records import NODE_FAULT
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
    status = replace(task.status, state=TaskState.FAILED, message=NODE_FAULT, finished_at=c.now)
    c.write(replace(task, status=status))


def replace_after_two_crashes(event, seconds):
    """Return the cluster and the successor of a task that ran for ``seconds`` after two that ran for 5."""
    c = ModelCluster.of("n1", "n2")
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
    c.outcome = lambda _task: None  # it has not started yet
    event(c, task)
    c.settle()
    (successor,) = (one for one in c.tasks(service_id) if one.id != task.id)
    return c, successor


EVENTS = [lose_node, drain_node, shut_host_down, restart_engine]


@pytest.mark.parametrize("seconds", [30, 300])
@pytest.mark.parametrize("event", EVENTS)
def test_successor_of_a_recovered_task_is_in_no_crash_loop(event, seconds):
    c, successor = replace_after_two_crashes(event, seconds)
    found = [one.what for one in doctor.findings(c.store, c.controllers.usage, None, c.now) if one]
    assert [text for text in found if "failed" in text] == []
    assert successor.failures == 0


@pytest.mark.parametrize("event", EVENTS)
def test_crash_loop_continues_with_the_successor(event):
    _, successor = replace_after_two_crashes(event, 3)
    assert successor.failures == 2
