"""Dry runs: runs the controllers to completion on a view that is discarded.

Simulated nodes carry out everything at once, protected work has ended, and an update replaces all slots together. So the result shows where everything would end up from
the current state, not the steps of a rolling update.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import msgspec

from swarm_agent.core.control.allocator import allocate_network, allocate_service
from swarm_agent.core.control.controller import run_all
from swarm_agent.core.control.memory import Memory
from swarm_agent.core.control.orchestrator import dependencies, protection
from swarm_agent.core.control.orchestrator.service import reconcile_service
from swarm_agent.core.control.scheduler.feasibility import local_volumes
from swarm_agent.core.control.scheduler.scheduler import place
from swarm_agent.core.control.tasks import live, predict_state
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec.specs import UpdateConfig
from swarm_agent.core.objects.stored.records import (
    Network,
    Reason,
    Revision,
    Service,
    Stack,
    Task,
    TaskStatus,
)
from swarm_agent.core.store import Store, View

ROUNDS = 40  # at most; a service settles in far fewer
EARLIER_UPDATE = Reason(code="earlier-update", nodes=0, text="an earlier update replaces it")


class PlanStep(msgspec.Struct, frozen=True):
    """What would happen to one slot of a service."""

    slot_key: int | str
    action: str  # create, replace, move, remove, keep, wait
    before: str = ""  # node ids
    after: str = ""
    reasons: tuple[Reason, ...] = ()  # why no node accepts it, or a remark about the chosen node
    stops: bool = False  # of ``wait``: the slot's task does not run until its successor has a node


def forecast(
    store: Store,
    memory: Memory,
    now: int,
    new_id: Callable[[], str],
    services: Sequence[tuple[Service, Revision]],
    networks: Iterable[Network] = (),
    removed: Iterable[Service] = (),
    stacks: Iterable[Stack] = (),
    tasks: Iterable[Task] = (),
) -> dict[str, tuple[PlanStep, ...]]:
    """Compare each slot of ``services`` (as they would be stored) before and after; by service id. ``networks``, ``stacks``: those that they use.
    ``tasks``: those that the command itself writes. ``memory`` is unchanged when this returns."""
    p = Transaction(store, memory, now, new_id)
    try:
        for gone in removed:  # their ports and reservations become free
            for row in (*p.view.tasks.by("service", gone.id), gone):
                p.delete(row)
        for network in networks:
            p.put(network)
            allocate_network(p, network)
        for row in (*stacks, *tasks):
            p.put(row)
        for service, revision in services:  # the node of a shared volume must suit its later users too
            if p.view.services.get(service.id) is None and local_volumes(revision):
                p.put(revision)
                p.put(service)
        return {service.id: _forecast(p, service, revision) for service, revision in services}
    finally:
        p.finish()


def _forecast(p: Transaction, service: Service, revision: Revision) -> tuple[PlanStep, ...]:
    p.view.group(service.id)
    if p.view.revisions.get(revision.id) is None:
        p.put(revision)
    p.put(_at_once(service))
    for row in list_finished(p.view, _at_once(service), p.now):
        p.put(row)
    _run(p, service.id)
    after = filter(_fills_slot, p.view.tasks.by("service", service.id))
    placed = [task if task.node_id else _predict_node(p, task) for task in after]
    before, stored = list(p.view.base.tasks.by("service", service.id)), p.view.base.services.get(service.id)
    steps = compare_slots(before, placed, revision.id)
    if stored is None or stored.revision_id != revision.id:
        return steps
    outdated = {task.slot_key for task in before if _fills_slot(task) and task.revision_id != revision.id}
    return tuple(
        msgspec.structs.replace(step, reasons=(*step.reasons, EARLIER_UPDATE))
        if step.slot_key in outdated and step.action in ("replace", "move")
        else step
        for step in steps
    )


def list_finished(view: View, service: Service, now: int) -> list[Service | Task]:
    """Return the rows as they are once the protected work has ended for which a service's change waits."""
    rows: dict[str, Service | Task] = {}
    own = protection.list_work(view, service, now)
    for work in (*own, *protection.list_dependent_work(view, service, now)):
        task, owner = work.task, view.services.get(work.task.service_id)
        if owner is not None and (owner.job is not None or dependencies.is_awaited(view, owner)):
            status = msgspec.structs.replace(task.status, state=TaskState.COMPLETE, finished_at=now)
            rows[task.id] = msgspec.structs.replace(task, status=status)
        elif owner is not None:
            rows[owner.id] = msgspec.structs.replace(owner, interrupted_at=now)
    return list(rows.values())


def compare_slots(before: Iterable[Task], after: Iterable[Task], revision_id: str) -> tuple[PlanStep, ...]:
    """Return a step for each slot of a service, given its tasks before and after a change to a revision."""
    earlier = sorted(filter(_fills_slot, before), key=lambda t: t.status.state == TaskState.RUNNING)
    known, later = {task.id for task in earlier}, list(filter(_fills_slot, after))
    # where an old task still runs beside its pending successor, the successor is shown
    later.sort(key=lambda t: (t.revision_id == revision_id, t.id not in known, not t.node_id))
    old, new = ({task.slot_key: task for task in tasks} for tasks in (earlier, later))
    remaining = {task.id for task in later}
    slot_keys = sorted({*old, *new}, key=str)
    if all(isinstance(x, int) for x in slot_keys):
        slot_keys.sort(key=int)
    return tuple(_step(x, old.get(x), new.get(x), remaining) for x in slot_keys)


def _predict_node(p: Transaction, task: Task) -> Task:
    """Return a pending task with the node that a filter expects for it, if there is one."""
    for one in p.usage.filters:
        if node_id := one.predict_node(p, task):
            return msgspec.structs.replace(task, node_id=node_id, reasons=())
    return task


def _fills_slot(task: Task) -> bool:
    return live(task) and (not task.status.state.terminal or task.status.state == TaskState.COMPLETE)


def _at_once(service: Service) -> Service:
    """The service with an update config that replaces all slots at once and ignores failures and dependencies."""
    if service.spec.update_config is None and service.job is not None:
        return service
    config = msgspec.structs.replace(
        service.spec.update_config or UpdateConfig(), parallelism=0, delay=0, failure_action="continue"
    )
    labels = {key: value for key, value in service.spec.labels.items() if key != f"{PREFIX}depends-on"}
    spec = msgspec.structs.replace(service.spec, update_config=config, labels=labels)
    status = service.update_status
    is_paused = status is not None and status.is_paused
    return msgspec.structs.replace(service, spec=spec, update_status=status if is_paused else None)


def _run(p: Transaction, service_id: str) -> None:
    for _ in range(ROUNDS):
        run_all(reconcile_service(p, service_id))
        service = p.view.services.get(service_id)
        revision = p.view.revisions.get(service.revision_id) if service is not None else None
        if service is None or revision is None:
            return
        trouble = allocate_service(p, service, revision)
        ids = list(p.unplaced)
        p.unplaced.clear()
        waiting = [t for t in map(p.view.tasks.get, ids) if t is not None and not t.node_id and live(t)]
        if not trouble:
            place(p, waiting)
        if not _obey(p, service_id):
            return


def _obey(p: Transaction, service_id: str) -> bool:
    """Let all nodes carry out their assignments; returns whether anything changed."""
    moved = False
    for task in list(p.view.tasks.by("service", service_id)):
        if (to := predict_state(task)) is not None:
            moved = True
            status = TaskStatus(state=to, timestamp=p.now, started_at=p.now if to == TaskState.RUNNING else 0)
            p.put(
                msgspec.structs.replace(
                    task, status=status, start_after=0, created_at=task.created_at or p.now
                )
            )
    return moved


def _step(slot_key: int | str, before: Task | None, after: Task | None, remaining: set[str]) -> PlanStep:
    if before is None and after is not None:
        action = "create" if after.node_id else "wait"
        return PlanStep(slot_key, action, "", after.node_id, after.reasons)
    if after is None:
        return PlanStep(slot_key, "remove", before.node_id if before is not None else "")
    assert before is not None
    if after.node_id and not before.node_id:
        return PlanStep(slot_key, "create", "", after.node_id, after.reasons)
    if before.id == after.id:
        action = "keep" if after.node_id or after.status.state != TaskState.PENDING else "wait"
        return PlanStep(slot_key, action, before.node_id, after.node_id, after.reasons)
    if not after.node_id:
        stops = bool(before.node_id) and not before.status.state.terminal and before.id not in remaining
        return PlanStep(slot_key, "wait", before.node_id, "", after.reasons, stops)
    action = "replace" if before.node_id == after.node_id else "move"
    return PlanStep(slot_key, action, before.node_id, after.node_id, after.reasons)
