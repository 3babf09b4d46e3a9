"""Reconciles a node: its number, since when it takes tasks, and what becomes of its tasks when it has shrunk (behaviour.md 13.1) or has been down for a
day (behaviour.md 17.5)."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.core.control.allocator import allocate_node
from swarm_agent.core.control.controller import Controller, Steps, Wanted
from swarm_agent.core.control.orchestrator.constraint_enforcer import overcommitted
from swarm_agent.core.control.orchestrator.rebalance import note_join
from swarm_agent.core.control.orchestrator.slot import evict
from swarm_agent.core.control.scheduler.usage import reserved
from swarm_agent.core.control.tasks import at_work, observe
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.store import Change
from swarm_agent.core.store.policies import has_source_guard, is_restricted

PATIENCE = 24 * 3600 * defaults.SECOND  # a node is down for this long before its tasks are orphaned


class NodeController(Controller):
    """Reconciles a node itself: its number, the tasks that it may keep, and since when it takes tasks."""

    kind = KeyKind.NODE
    watches = (Node, StackPolicy)
    early = True

    def everything(self) -> Iterable[Wanted]:
        return [Key(KeyKind.NODE, node.id) for node in self.store.nodes.all()]

    def interests(self, change: Change) -> Iterable[Wanted]:
        if isinstance(change.row, StackPolicy):
            return self.everything() if change.old is None else ()
        return (Key(KeyKind.NODE, change.row.id),)

    def reconcile(self, p: Transaction, key: Key) -> Steps:
        p.view.group(f"{key.kind}/{key.id}")
        node = p.view.nodes.get(key.id)
        if node is not None:
            allocate_node(p, node)
            fit_in(p, node)
            yield from evict_restricted(p, node)
            yield from orphan(p, node)
            note_join(p, p.view.nodes.get(key.id) or node)
            date_faults(p, p.view.nodes.get(key.id) or node)


def date_faults(p: Transaction, node: Node) -> None:
    """Record when the node went down, and when its conditions began. An idle store has no current time."""
    if node.status.state == NodeState.DOWN and not node.status.since:
        node = replace(node, status=replace(node.status, since=p.now))
        p.put(node)
    stored = node.description.conditions
    # A time in the future is from a clock that was ahead.
    dated = tuple(one if 0 < one.since <= p.now else replace(one, since=p.now) for one in stored)
    if dated != stored:
        p.put(replace(node, description=replace(node.description, conditions=dated)))


def fit_in(p: Transaction, node: Node) -> None:
    """Reject the newest tasks of an active node until the reservations of the others fit. They are replaced elsewhere."""
    if node.spec.availability != "active" or not node.description.nano_cpus:
        return
    use = p.usage.nodes[node.id]
    if not overcommitted(node, use):
        return
    tasks = [t for t in p.view.tasks.by("node", node.id) if at_work(t)]
    for task in sorted(tasks, key=lambda t: (t.created_at, t.id), reverse=True):
        revision, service = p.usage.revision(task), p.view.services.get(task.service_id)
        short = overcommitted(node, use)
        if not short:
            return
        if revision is None or service is None:
            continue
        cpu, memory = reserved(revision)
        takes = {kind for kind, amount in (("cpu", cpu), ("memory", memory)) if amount} | {
            g.kind for g in task.generic
        }
        if takes & short:
            p.view.group(task.service_id)
            evict(p, service, task)


def evict_restricted(p: Transaction, node: Node) -> Steps:
    """Reject the tasks of restricted stacks on a node without the source guard."""
    if not len(p.view.tables[StackPolicy]) or has_source_guard(node):
        return
    tasks = [t for t in p.view.tasks.by("node", node.id) if at_work(t)]
    for task in tasks:
        service = p.view.services.get(task.service_id)
        if service is None or not is_restricted(p.view, task):
            continue
        p.view.group(task.service_id)
        evict(p, service, task)
        yield None


def orphan(p: Transaction, node: Node) -> Steps:
    """Set the tasks of a node that has been down for a day to ORPHANED, which frees their addresses."""
    since = node.status.since
    if node.status.state != NodeState.DOWN or not since:
        return
    if p.now < since + PATIENCE:
        p.wake(Key(KeyKind.NODE, node.id), since + PATIENCE)
        return
    for task in p.view.tasks.by("node", node.id):
        holds = (hold.delays_orphaning(p.view, task) for hold in p.extensions.task_holds)
        if not (task.status.state.terminal or any(holds)):
            p.view.group(task.service_id)
            observe(p, task, TaskState.ORPHANED, "its node has been down for a day")
            yield None
