"""Assigns tasks to nodes. Filters find the feasible nodes, a ranking the best of them; a task without a node gets the reasons.

The tasks of a revision are placed one after another, each on the node that is then best: fewest recent failures, most soft preferences met, fewest
tasks of the service, fewest tasks. Orders of nodes are cached (``ranking_cache``).
A task that is preset, or that a filter binds to a node (``pipeline``), needs no ranking.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from swarm_agent.core.control.allocator import allocate_task
from swarm_agent.core.control.names import names_itself
from swarm_agent.core.control.scheduler.feasibility import (
    Preferences,
    Requirements,
    options_of,
    pick_generic,
    preferences_of,
)
from swarm_agent.core.control.scheduler.pipeline import PlacementFilter, PlacementRequest, TaskBinding
from swarm_agent.core.control.scheduler.rejections import (
    ADDRESS,
    ALLOCATION,
    count_refusals,
    reasons,
    refusal_of,
    texts,
)
from swarm_agent.core.control.subnets import Exhausted
from swarm_agent.core.control.tasks import moved_from
from swarm_agent.core.control.transaction import PLACING, Transaction
from swarm_agent.core.objects import features
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Node, Reason, Revision, Service, Task

_ASSIGNED = "scheduler assigned task to node"
_CONFIRMED = "scheduler confirmed task can run on preassigned node"


def place(p: Transaction, tasks: list[Task], *, in_any_case: bool = False) -> list[Task]:
    """Assign as many tasks as possible; the others become PENDING, with the reasons. Returns the tasks that exceed the limits of this pass
    (``in_any_case``: ignore its cost limit)."""
    left: list[Task] = []
    groups: dict[tuple[str, str], list[Task]] = {}
    moving: dict[str, list[Task]] = {}  # node id -> tasks whose replacements are being placed
    binding: dict[str, list[PlacementFilter]] = {}  # by revision id
    for task in _list_allowed(p, tasks, left):
        if (filters := binding.get(task.revision_id)) is None:
            filters = binding[task.revision_id] = _list_binding(p, task)
        replaced = None if task.preset else moved_from(p.view, task)
        avoid = "" if replaced is None else replaced.node_id
        if (filters or task.preset) and _place_bound(p, task, filters, avoid, left):
            continue  # such tasks come first, so that others do not fill their nodes
        if replaced is not None:
            moving.setdefault(avoid, []).append(replaced)
        groups.setdefault((task.revision_id, avoid), []).append(task)
    # Moving tasks come last. They are ignored on their old node only while their replacements are placed, so that no other task takes their place.
    in_order = sorted(groups.items(), key=lambda item: (item[0][1] != "", all(map(_can_wait, item[1]))))
    for (revision_id, avoid), group in in_order:
        revision = p.view.revisions.get(revision_id)
        if revision is None:
            continue
        if not in_any_case and (
            p.cost >= 2 * p.most_cost
            or (p.cost >= p.most_cost and not any(t.id in p.unplaced for t in group))
        ):
            left += group
            continue
        p.view.group(group[0].service_id)
        before = p.memory.rankings.cost
        discounted = [task for task in moving.get(avoid, ()) if p.discount(task)]
        left += _place_group(p, revision, avoid, sorted(group, key=lambda t: (_can_wait(t), t.slot)))
        for task in discounted:
            p.recount(task)
        p.charge(PLACING + p.memory.rankings.cost - before)
    return left


def _list_allowed(p: Transaction, tasks: list[Task], left: list[Task]) -> list[Task]:
    """Return the tasks that no filter refuses outright. The others become PENDING, or are added to ``left``."""
    refusals = {
        id_: tuple(reason for one in p.usage.filters if (reason := one.refuse(p.view, id_)))
        for id_ in {task.revision_id for task in tasks}
    }
    allowed = []
    for task in tasks:
        if not (why := refusals[task.revision_id]):
            allowed.append(task)
        elif p.room_for(task):
            p.view.group(task.service_id)
            _pend(p, task, why)
        else:
            left.append(task)
    return allowed


def _can_wait(task: Task) -> bool:
    """Tasks of an update are placed first, so that no other pending task takes what their predecessors free."""
    return task.cause != "update"


def _list_binding(p: Transaction, task: Task) -> list[PlacementFilter]:
    revision, service = p.view.revisions.get(task.revision_id), p.view.services.get(task.service_id)
    return [one for one in p.usage.filters if revision and one.may_bind(p.view, service, revision)]


def _place_bound(
    p: Transaction, task: Task, filters: list[PlacementFilter], avoid: str, left: list[Task]
) -> bool:
    """Assign a task that belongs on a certain node, or let it wait. False if the ranking is to choose."""
    revision, service = p.view.revisions.get(task.revision_id), p.view.services.get(task.service_id)
    if revision is None:
        return False
    if not p.room_for(task):
        left.append(task)
        return True
    p.charge(1)
    p.view.group(task.service_id)
    requirements = p.memory.rankings.requirements(revision, p.view)
    preferences = preferences_of(revision, service, p.view, p.usage, avoid, preset=bool(task.preset))
    request = PlacementRequest(task, revision, requirements, preferences)
    node, wait = next(filter(any, (one.bind(p, request) for one in filters)), TaskBinding())
    if wait:
        p.memory.rankings.awaited.update(() if task.preset else preferences.with_hard)
        _pend(p, task, wait)
        return True
    if task.preset:
        node = p.usage.rows.get(task.preset)
        if code := "ready" if node is None else refusal_of(p.usage, requirements, preferences, node):
            _pend_refused(p, task, requirements, preferences, {code: 1})
            return True
    if node is not None:
        try:
            _assign(p, request, node)
        except Exhausted as err:
            pend(p, task, err)
    return node is not None


def _place_group(p: Transaction, revision: Revision, avoid: str, tasks: list[Task]) -> list[Task]:
    service = p.view.services.get(revision.service_id)
    rankings = p.memory.rankings
    requirements = rankings.requirements(revision, p.view)
    preferences = preferences_of(revision, service, p.view, p.usage, avoid)
    pool = rankings.pool(requirements, preferences.strategy)
    one = rankings.single(preferences, pool, p.now) if len(tasks) == 1 and pool.best() is not None else None
    group = rankings.group(preferences, pool, p.now) if one is None and pool.best() is not None else None
    together = _keeps_together(service)
    left: list[Task] = []
    refused: Mapping[str, int] | None = None
    trouble: Exhausted | None = None
    for task in tasks:
        if not p.room_for(task):
            left.append(task)
            continue
        node_id = one or ""
        if group is not None and refused is None and not trouble:
            node_id = group.best(p.now)
        if node_id:
            try:
                _assign(p, PlacementRequest(task, revision, requirements, preferences), p.usage.rows[node_id])
            except Exhausted as err:
                trouble = err
            if trouble:
                pend(p, task, trouble)
            elif group is not None:
                group.placed(node_id)
                if together:
                    preferences = preferences_of(revision, service, p.view, p.usage, avoid)
                    group = rankings.group(preferences, pool, p.now)
            continue
        if trouble:
            pend(p, task, trouble)
            continue
        if refused is None:
            refused = count_refusals(pool, preferences)
        _pend_refused(p, task, requirements, preferences, refused)
    return left


def _keeps_together(service: Service | None) -> bool:
    """Whether a service has affinity to itself: its first task may go anywhere, the others follow."""
    return service is not None and any(
        a.together and names_itself(service, a.service) for a in options_of(service).affinities
    )


def _assign(p: Transaction, request: PlacementRequest, node: Node) -> None:
    task, revision, requirements, _ = request
    for one in p.usage.filters:
        if (reason := one.prepare(p, request, node)) is not None:
            _pend(p, task, (reason,))
            return
    message = _CONFIRMED if task.preset else _ASSIGNED
    status = msgspec.structs.replace(
        task.status, state=TaskState.ASSIGNED, message=message, err="", timestamp=p.now
    )
    generic = pick_generic(node, p.usage.nodes[node.id], requirements.generic) if requirements.generic else ()
    placed = msgspec.structs.replace(task, node_id=node.id, status=status, reasons=(), generic=generic)
    for one in p.usage.filters:
        placed = one.complete(p, request, placed)
    allocate_task(p, placed, revision)


# --- tasks that must wait ---------------------------------------------------------------------------------------------------
def pend(p: Transaction, task: Task, trouble: Exhausted) -> None:
    """Mark a task as waiting for something that no node can provide: an address, a port or a network."""
    has_code = p.view.cluster is not None and p.view.cluster.feature_level >= features.LEVEL_14
    code = ALLOCATION if has_code and trouble.cause_code != Cause.NO_FREE_ADDRESS else ADDRESS
    _pend(p, task, (Reason(code=code, nodes=0, text=str(trouble)),))


def _pend_refused(
    p: Transaction,
    task: Task,
    requirements: Requirements,
    preferences: Preferences,
    refused: Mapping[str, int],
) -> None:
    """Mark a task as rejected by these filters. The nearest misses are only determined if there is something to write."""
    p.memory.rankings.awaited.update(preferences.with_hard)
    brief = texts(p.usage, preferences, refused)
    if _is_told(task, brief):
        return
    p.charge(1 if task.preset else len(p.usage.rows))
    _pend(p, task, reasons(p.usage, p.view, requirements, preferences, refused, task.preset))


def _pend(p: Transaction, task: Task, why: tuple[Reason, ...]) -> None:
    """Write the reasons if they have changed. A change of a nearest miss alone does not count."""
    if _is_told(task, why):
        return
    status = msgspec.structs.replace(
        task.status,
        state=TaskState.PENDING,
        message="pending task scheduling",
        err=_line(task, why),
        timestamp=p.now,
    )
    p.put(msgspec.structs.replace(task, status=status, reasons=why))


def _is_told(task: Task, why: tuple[Reason, ...]) -> bool:
    return (
        task.status.state == TaskState.PENDING
        and task.status.err == _line(task, why)
        and [(r.code, r.nodes, r.text) for r in task.reasons] == [(r.code, r.nodes, r.text) for r in why]
    )


def _line(task: Task, why: tuple[Reason, ...]) -> str:
    """Docker's one-line message."""
    explanation = "; ".join(r.text for r in why)
    if task.preset:
        return explanation
    return f"no suitable node ({explanation})" if explanation else "no suitable node"
