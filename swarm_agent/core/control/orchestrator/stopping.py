"""Ends the tasks of a stopped service, and keeps them as history, so that their logs and slots stay.

Services that were stopped together end in the reverse order of their dependencies. When the service is
started, ``slot.given_up`` frees its slots, and they are filled like those of a new service.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.controller import Steps
from swarm_agent.core.control.orchestrator import dependencies, protection
from swarm_agent.core.control.orchestrator.task_reaper import reap_slot
from swarm_agent.core.control.tasks import aim, group_by_slot, live, stopped
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View

ORDER_PATIENCE = 2 * MINUTE  # a dependent whose task hangs must not keep the others running
POLL = SECOND // 4


def resume(service: Service, now: int) -> Service:
    """Return the service as it is stored when it is started. A schedule does not make up for missed runs."""
    job, status = service.job, service.update_status
    if job is not None and service.stopped_at:
        job = replace(job, due=now, is_abandoned=False)
    # All slots get the current revision, unless that has found no node.
    is_unfinished = status is not None and (status.is_going or status.is_paused)
    if service.stopped_at and is_unfinished and not dependencies.is_unplaceable(service):
        status = None
    return replace(service, stopped_at=0, stops_after=(), started_at=now, job=job, update_status=status)


def has_stopped(view: View, service_id: str) -> bool:
    """Return whether no task of the service runs, as far as the leader can know."""
    return all(stopped(view, task) for task in view.tasks.by("service", service_id))


def reconcile(p: Transaction, service: Service) -> Steps:
    key = Key(KeyKind.SERVICE, service.id)
    if dependencies.is_updating(service):
        p.put(replace(service, update_status=None))
    if _awaits_dependents(p, service):
        p.wake(key, p.now + POLL)
        return
    for slot_key in group_by_slot(p.view.tasks.by("service", service.id)):
        _end_tasks(p, service, slot_key)
        yield None


def reconcile_slot(p: Transaction, service: Service, slot_key: int | str) -> None:
    if not _awaits_dependents(p, service):
        _end_tasks(p, service, slot_key)


def _end_tasks(p: Transaction, service: Service, slot_key: int | str) -> None:
    for task in p.at(service.id, slot_key):
        if protection.must_wait(p, service, task, Key(KeyKind.SERVICE, service.id)):
            continue  # an earlier migration, whose successor was abandoned
        if task.displaced:  # or it would run on when its node returns
            p.put(replace(task, displaced=False))
        elif live(task) and not (service.job is not None and task.status.state == TaskState.COMPLETE):
            aim(p, task, TaskState.SHUTDOWN)
    reap_slot(p, service, p.at(service.id, slot_key))


def _awaits_dependents(p: Transaction, service: Service) -> bool:
    if p.now >= service.stopped_at + ORDER_PATIENCE:
        return False
    others = filter(None, map(p.view.services.get, service.stops_after))
    return any(other.stopped_at and not has_stopped(p.view, other.id) for other in others)
