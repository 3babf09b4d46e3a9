"""Tries a failed service again, for a task or a repeated deployment.

A service is retried if it would stay failed, or wait for minutes, although the cause has been repaired:

1. A job without a schedule has failed, or was abandoned and has no task that runs: it runs again.
2. Its tasks were given up, or wait in a crash loop: they start at once.
3. Failures have paused its update: the same, and the update resumes once they work. This excludes a cause
   that is current: a hold for data, or a task that has missed its deadline and is still trying to start.
4. It is stopped: it starts.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.api.backend import Leader, Reader
from swarm_agent.core.api.leader.dry_runs import try_commit
from swarm_agent.core.api.leader.retry_writes import retry_slots
from swarm_agent.core.api.leader.writes import set_result
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.control.changes import ServiceTransition
from swarm_agent.core.control.orchestrator import abandonment, data_hold, dependencies, jobs, stopping
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.control.tasks import live
from swarm_agent.core.http.server import Request, Response, json_response
from swarm_agent.core.objects.commands import RecoverService
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.records import Service, UpdateStatus
from swarm_agent.core.store import Group, Put, View
from swarm_agent.data.backups.control.migrations import list_undone
from swarm_agent.stacks.deployments.service_state import classify_service


async def parse_recover(backend: Reader, request: Request, wanted: str) -> RecoverService:  # noqa: ARG001
    """``POST /swarm-agent/services/{id}/recover``. With ``plan=1``, nothing changes."""
    return RecoverService(wanted, dry_run=flag(request, "plan"))


async def recover(backend: Leader, command: RecoverService) -> Response:
    await backend.read_barrier()
    while marked := mark(backend, resolve(backend.store, Service, command.service), backend.now()):
        set_result(backend, json_response({"Recovered": True}))
        group = Group(marked.id, (Put(marked, marked.version),))
        if await try_commit(backend, group, is_dry_run=command.dry_run):
            break
    if marked and not command.dry_run:
        await retry_slots(backend, marked)
    return json_response({"Recovered": marked is not None})


def mark(backend: Leader, service: Service, now: int) -> Service | None:
    """Return the service as a retry stores it. A job that a restore has undone also runs again.

    Return None if it needs no retry, or may not start tasks here yet.
    """
    marked = _mark_retried(backend.store, service, now) if service.one_off is None else None
    if service.job is not None and any(one.is_repeated for one in list_undone(backend.store, service)):
        marked = jobs.again(marked or service, now)
    try:
        backend.admission.check(backend.store, ServiceTransition(service, marked or service))
    except FailedPrecondition:
        return None
    return marked


def _mark_retried(view: View, service: Service, now: int) -> Service | None:
    """Return the service as a retry stores it; None if it needs none. The caller also restarts its slots."""
    if service.stopped_at:
        started = stopping.resume(service, now)
        return _mark_retried(view, started, now) or started
    reason, status = classify_service(view, service, now).reason, service.update_status
    marked = replace(service, retried_at=now)
    if service.job is not None:
        has_failed = _has_job_failed(view, service, reason) and options(service.spec.labels).schedule is None
        return jobs.again(marked, now) if has_failed else None
    if status is not None and (status.is_retried or reason == StateReason.UPDATE_FAILED):
        if status.awaits_volume or data_hold.is_held(service) or _is_still_starting(view, status):
            return None
        return replace(marked, update_status=replace(status, is_retried=True))
    return marked if reason in (StateReason.GIVEN_UP, StateReason.CRASH_LOOP) else None


def _has_job_failed(view: View, service: Service, reason: StateReason) -> bool:
    """A new run would interrupt the tasks that an abandoned one has left running."""
    if not abandonment.is_abandoned(service):
        return reason == StateReason.GIVEN_UP
    return not (abandonment.is_still_running(view, service) or dependencies.completed(view, service))


def _is_still_starting(view: View, status: UpdateStatus) -> bool:
    task = view.tasks.get(status.cause.task_id)
    return (
        task is not None and up_to_date(view, task) and live(task) and task.status.state < TaskState.RUNNING
    )
