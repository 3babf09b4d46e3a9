"""Global modes: one task on every eligible node. Each node is a slot."""

from __future__ import annotations

from collections.abc import Container, Iterator

from swarm_agent.core.control.controller import Steps
from swarm_agent.core.control.orchestrator import protection
from swarm_agent.core.control.orchestrator.abandonment import is_abandoned
from swarm_agent.core.control.orchestrator.job_timeout import has_timed_out
from swarm_agent.core.control.orchestrator.slot import given_up, newest
from swarm_agent.core.control.tasks import aim, draining, live, lost_node, make, stopped
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.store import View


def keeps(service: Service, node: Node | None) -> bool:
    """Whether a node may keep a task of the service."""
    return (
        node is not None
        and not lost_node(node)
        and not draining(node)
        and node_matches(defaults.constraints(service.spec.task_template), node)
    )


def gets(service: Service, node: Node | None) -> bool:
    """Whether a node should get a task if it has none; a paused or impaired node should not."""
    active = node is not None and node.spec.availability == "active" and node.blocking_condition is None
    return active and keeps(service, node)


def slot_keys(view: View, service: Service) -> Iterator[str]:
    """The ids of the nodes that should have a task."""
    return (n.id for n in view.nodes.all() if gets(service, n))


def fill(p: Transaction, service: Service, node_id: str, *, is_due: bool = False) -> None:
    """Create the task that a node should have, or end those that it should not.

    ``is_due``: the caller knows that no earlier run of a job is left to finish.
    """
    node = p.view.nodes.get(node_id)
    tasks = p.at(service.id, node_id)
    if node is None:
        for task in tasks:
            p.delete(task)  # the node is no longer part of the swarm
        return
    if not keeps(service, node):
        key = Key(KeyKind.SLOT, service.id, node_id)
        for task in tasks:
            may_end = lost_node(node) or not protection.must_stay(p, service, task, key)
            if live(task) and not _done(service, task) and may_end:
                aim(p, task, TaskState.SHUTDOWN)
        return
    if gets(service, node) and not _has(service, tasks):
        if not is_due and protection.has_earlier_run(p.view, service):
            return
        # the node was drained and is active again: let the old task stop first
        leaving = any(not stopped(p.view, t) for t in tasks)
        make(p, service, node_id, ready=leaving, cause="create")


def _done(service: Service, task: Task) -> bool:
    return defaults.is_job(service.spec) and task.status.state == TaskState.COMPLETE


def _has(service: Service, tasks: list[Task]) -> bool:
    """Whether the slot has a live task, or the restart policy allows none after the last one. A task that was shut down with its node does not
    count once the node is back."""
    iteration = service.job.iteration if service.job is not None else 0
    mine = [t for t in tasks if t.iteration == iteration]
    if is_abandoned(service):  # a restart that was withdrawn needs no successor
        mine = [t for t in mine if t.desired_state != TaskState.REMOVE]
    if any(live(t) or has_timed_out(t) for t in mine):
        return True
    return bool(mine) and newest(mine).status.state != TaskState.SHUTDOWN and given_up(service, mine)


def reconcile(p: Transaction, service: Service, present: Container[int | str] = ()) -> Steps:
    """Reconcile all nodes of a global service. ``present``: slots that are known to need nothing."""
    nodes = list(p.view.nodes.all())
    gone = {t.preset for t in p.view.tasks.by("service", service.id)} - {n.id for n in nodes}
    wanting = (n.id for n in nodes if n.id not in present or n.spec.availability != "active")
    for node_id in [*sorted(gone), *wanting]:
        fill(p, service, node_id, is_due=True)
        yield None
