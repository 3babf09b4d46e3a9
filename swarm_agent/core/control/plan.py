"""Dry runs: runs the controllers to completion on a view that is discarded.

Simulated nodes carry out everything at once, and an update replaces all slots together. So the result shows where everything would end up from
the current state, not the steps of a rolling update.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import msgspec

from swarm_agent.core.control.allocator import allocate_network, allocate_service
from swarm_agent.core.control.controller import run_all
from swarm_agent.core.control.memory import Memory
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
from swarm_agent.core.store import Store

ROUNDS = 40  # at most; a service settles in far fewer


class PlanStep(msgspec.Struct, frozen=True):
    """What would happen to one slot of a service."""

    slot_key: int | str
    action: str  # create, replace, move, remove, keep, wait
    before: str = ""  # node ids
    after: str = ""
    reasons: tuple[Reason, ...] = ()  # why no node accepts it, or a remark about the chosen node


def forecast(
    store: Store,
    memory: Memory,
    now: int,
    new_id: Callable[[], str],
    services: Sequence[tuple[Service, Revision]],
    networks: Iterable[Network] = (),
    removed: Iterable[Service] = (),
    stacks: Iterable[Stack] = (),
) -> dict[str, tuple[PlanStep, ...]]:
    """Compare each slot of ``services`` (as they would be stored) before and after; by service id. ``networks``, ``stacks``: those that they use.
    ``memory`` is unchanged when this returns."""
    p = Transaction(store, memory, now, new_id)
    try:
        for gone in removed:  # their ports and reservations become free
            for row in (*p.view.tasks.by("service", gone.id), gone):
                p.delete(row)
        for network in networks:
            p.put(network)
            allocate_network(p, network)
        for stack in stacks:
            p.put(stack)
        for service, revision in services:  # the node of a shared volume must suit its later users too
            if p.view.services.get(service.id) is None and local_volumes(revision):
                p.put(revision)
                p.put(service)
        return {service.id: _forecast(p, service, revision) for service, revision in services}
    finally:
        p.finish()


def _forecast(p: Transaction, service: Service, revision: Revision) -> tuple[PlanStep, ...]:
    p.view.group(service.id)
    before = {t.slot_key: t for t in p.view.tasks.by("service", service.id) if _fills_slot(t)}
    if p.view.revisions.get(revision.id) is None:
        p.put(revision)
    p.put(_at_once(service))
    _run(p, service.id)
    after: dict[int | str, Task] = {}
    # where an old task still runs beside its pending successor, the successor is shown
    for task in sorted(p.view.tasks.by("service", service.id), key=lambda t: t.revision_id == revision.id):
        if _fills_slot(task):
            after[task.slot_key] = task if task.node_id else _predict_node(p, task)
    slot_keys = sorted({*before, *after}, key=str)
    if all(isinstance(x, int) for x in slot_keys):
        slot_keys.sort(key=int)
    return tuple(_step(x, before.get(x), after.get(x)) for x in slot_keys)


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
    return msgspec.structs.replace(service, spec=spec, update_status=None)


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


def _step(slot_key: int | str, before: Task | None, after: Task | None) -> PlanStep:
    if before is None and after is not None:
        action = "create" if after.node_id else "wait"
        return PlanStep(slot_key, action, "", after.node_id, after.reasons)
    if after is None:
        return PlanStep(slot_key, "remove", before.node_id if before is not None else "")
    assert before is not None
    if before.id == after.id:
        action = "keep" if after.node_id or after.status.state != TaskState.PENDING else "wait"
        return PlanStep(slot_key, action, before.node_id, after.node_id, after.reasons)
    if not after.node_id:
        return PlanStep(slot_key, "wait", before.node_id, "", after.reasons)
    action = "replace" if before.node_id == after.node_id else "move"
    return PlanStep(slot_key, action, before.node_id, after.node_id, after.reasons)
