"""Assigns tasks to nodes. A task that gets none becomes PENDING, with the reasons.

Tasks are placed in this order:

1. Tasks that belong on a certain node, so that others do not fill it. Such a task is preset, as in a global
   service, or a filter binds it, as to the node with its data.
2. The tasks of updates, so that no other task takes what their predecessors free.
3. The other tasks.
4. Tasks that replace one on another node, as in a drain.

From step 2 on, the tasks of a revision form a group, whose nodes ``node_selection`` chooses.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property

from msgspec.structs import replace

from swarm_agent.core.control.allocator import allocate_task
from swarm_agent.core.control.names import names_itself
from swarm_agent.core.control.scheduler import pending
from swarm_agent.core.control.scheduler.feasibility import (
    Requirements,
    demand_of,
    options_of,
    pick_generic,
    preferences_of,
)
from swarm_agent.core.control.scheduler.node_selection import NodePicker
from swarm_agent.core.control.scheduler.pipeline import PlacementRequest, TaskBinding
from swarm_agent.core.control.scheduler.rejections import refusal_of
from swarm_agent.core.control.subnets import Exhausted
from swarm_agent.core.control.tasks import moved_from
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Node, Revision, Service, Task

_ASSIGNED = "scheduler assigned task to node"
_CONFIRMED = "scheduler confirmed task can run on preassigned node"


class PlacementLimit:
    """Decides which tasks are left for a later pass. This base class leaves none."""

    def allows_write(self, _task: Task) -> bool:
        return True

    def allows_search(self, _group: list[Task]) -> bool:
        return True


class _Needs:
    """What all tasks of a revision have in common."""

    def __init__(self, tx: Transaction, revision: Revision) -> None:
        self._view = view = tx.view
        self.revision = revision
        self.service = view.services.get(revision.service_id)
        # why the tasks may run on no node at all, and the filters that may bind them to a node
        self.refusals = tuple(
            [reason for rule in tx.usage.filters if (reason := rule.refuse(view, revision.id))]
        )
        self.binders = [rule for rule in tx.usage.filters if rule.may_bind(view, self.service, revision)]

    @cached_property
    def requirements(self) -> Requirements:
        return demand_of(self.revision, self._view)


NO_LIMIT = PlacementLimit()


def place(tx: Transaction, tasks: list[Task], limit: PlacementLimit = NO_LIMIT) -> list[Task]:
    """Assign each task to a node, or mark it as pending. Return the tasks that the limit has postponed."""
    postponed: list[Task] = []

    def admit(candidates: list[Task]) -> Iterator[Task]:
        for task in candidates:
            if limit.allows_write(task):
                yield task
            else:
                postponed.append(task)

    revisions = filter(None, map(tx.view.revisions.get, {task.revision_id for task in tasks}))
    needs = {revision.id: _Needs(tx, revision) for revision in revisions}
    groups: defaultdict[tuple[str, str], list[Task]] = defaultdict(list)  # by revision and the node to leave
    leaving: defaultdict[str, list[Task]] = defaultdict(list)  # the tasks that are replaced, by node id
    for task in admit([task for task in tasks if task.revision_id in needs]):
        tx.view.group(task.service_id)
        replaced = None if task.preset else moved_from(tx.view, task)
        avoid = replaced.node_id if replaced else ""
        if not _place_bound(tx, task, needs[task.revision_id], avoid):
            groups[task.revision_id, avoid].append(task)
            leaving[avoid] += [replaced] if replaced else []

    for (revision_id, avoid), group in sorted(groups.items(), key=_order_group):
        if not limit.allows_search(group):
            postponed += group
            continue
        tx.view.group(group[0].service_id)
        group.sort(key=lambda task: (task.cause != "update", task.slot))
        # Leaving tasks are ignored only for their replacements, so that no other task takes their place.
        discounted = [task for task in leaving[avoid] if tx.discount(task)]
        _place_group(tx, admit(group), len(group), needs[revision_id], avoid)
        for task in discounted:
            tx.recount(task)
    return postponed


def _order_group(item: tuple[tuple[str, str], list[Task]]) -> tuple[bool, bool]:
    (_, avoid), tasks = item
    return (bool(avoid), all(task.cause != "update" for task in tasks))


def _build_request(tx: Transaction, task: Task, needs: _Needs, avoid: str) -> PlacementRequest:
    is_preset = bool(task.preset)
    preferences = preferences_of(needs.revision, needs.service, tx.view, tx.usage, avoid, preset=is_preset)
    return PlacementRequest(task, needs.revision, needs.requirements, preferences)


def _place_bound(tx: Transaction, task: Task, needs: _Needs, avoid: str) -> bool:
    """Assign a task that has no choice of nodes, or mark it as pending. Return False if it has a choice."""
    if needs.refusals:
        pending.mark(tx, task, needs.refusals)
        return True
    if not (needs.binders or task.preset):
        return False
    request = _build_request(tx, task, needs, avoid)
    bindings = (rule.bind(tx, request) for rule in needs.binders)
    node, reasons = next((one for one in bindings if one.node or one.wait), TaskBinding())
    if reasons:
        tx.memory.awaited_services.update(() if task.preset else request.preferences.with_hard)
        pending.mark(tx, task, reasons)
        return True
    if task.preset:
        node = tx.usage.rows.get(task.preset)
        code = refusal_of(tx.usage, needs.requirements, request.preferences, node) if node else "ready"
        if code:
            pending.Rejection(tx, request, {code: 1}).mark(task)
            return True
    if node is not None:
        try:
            _assign(tx, request, node)
        except Exhausted as error:
            pending.mark_unallocated(tx, task, error)
    return node is not None


def _place_group(tx: Transaction, tasks: Iterator[Task], task_count: int, needs: _Needs, avoid: str) -> None:
    """Give each task the node that is then the best. Once a task gets none, the others get none either."""
    search, picker = tx.memory.node_search, None
    has_self_affinity = _has_self_affinity(needs.service)
    for task in tasks:
        if picker is None:
            request = _build_request(tx, task, needs, avoid)
            picker = NodePicker(search, needs.requirements, request.preferences, tx.now, task_count)
        node = picker.pick()
        if node is None:
            counts = search.count_rejections(needs.requirements, request.preferences)
            rejection = pending.Rejection(tx, request, counts)
            for rejected in itertools.chain([task], tasks):
                rejection.mark(rejected)
            return
        try:
            is_assigned = _assign(tx, PlacementRequest(task, *request[1:]), node)
        except Exhausted as error:
            for unallocated in itertools.chain([task], tasks):
                pending.mark_unallocated(tx, unallocated, error)
            return
        if is_assigned:
            picker.record_placement(node)
        if has_self_affinity and _build_request(tx, task, needs, avoid).preferences != request.preferences:
            picker = None  # the first task may go anywhere, and the others follow it


def _has_self_affinity(service: Service | None) -> bool:
    return service is not None and any(
        affinity.together and names_itself(service, affinity.service)
        for affinity in options_of(service).affinities
    )


def _assign(tx: Transaction, request: PlacementRequest, node: Node) -> bool:
    """Store the task with its node and addresses. Return False if it has to wait until the node is prepared.

    Raises Exhausted if an address or a network is missing.
    """
    task, revision, requirements, _ = request
    for rule in tx.usage.filters:
        if (reason := rule.prepare(tx, request, node)) is not None:
            pending.mark(tx, task, (reason,))
            return False
    message = _CONFIRMED if task.preset else _ASSIGNED
    status = replace(task.status, state=TaskState.ASSIGNED, message=message, err="", timestamp=tx.now)
    use = tx.usage.nodes[node.id]
    generic = pick_generic(node, use, requirements.generic) if requirements.generic else ()
    assigned = replace(task, node_id=node.id, status=status, reasons=(), generic=generic)
    for rule in tx.usage.filters:
        assigned = rule.complete(tx, request, assigned)
    allocate_task(tx, assigned, revision)
    return True
