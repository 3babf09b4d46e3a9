"""Decides which services a repeated deployment tries again, and has its client wait for them. Pure.

A service is retried if it would stay failed, or wait for minutes, although the cause has been repaired:

1. A job without a schedule has failed, or was abandoned and has no task that runs: it runs again.
2. Its tasks were given up, or wait in a crash loop: they start at once.
3. Failures have paused its update: the same, and ``orchestrator.update`` resumes the update. This
   excludes a task that has missed its deadline and is still trying to start, because that cause is current.

A retry adds no deployment, so the repetitions of a broken release do not push others out of the history.
Nor does the start of a stopped service, which counts as a retry.
"""

from __future__ import annotations

from collections.abc import Container

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import abandonment, dependencies, jobs, stopping
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.control.tasks import live
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.records import Service, UpdateStatus
from swarm_agent.core.store import PendingView, View
from swarm_agent.stacks.deployments.outcome import ChangeOutcome, get_revision_number, judge_revision
from swarm_agent.stacks.deployments.service_state import classify_service


def mark_retried(view: View, service: Service, now: int) -> Service | None:
    """Return the service as a retry stores it; None if it needs none. The caller also restarts its slots."""
    if service.stopped_at:
        started = stopping.resume(service, now)
        return mark_retried(view, started, now) or started
    reason, status = classify_service(view, service, now).reason, service.update_status
    marked = replace(service, retried_at=now)
    if service.job is not None:
        has_failed = _has_job_failed(view, service, reason) and options(service.spec.labels).schedule is None
        return jobs.again(marked, now) if has_failed else None
    if status is not None and (status.is_retried or reason == StateReason.UPDATE_FAILED):
        if status.awaits_volume or _is_still_starting(view, status):
            return None
        return replace(marked, update_status=replace(status, is_retried=True))
    return marked if reason in (StateReason.GIVEN_UP, StateReason.CRASH_LOOP) else None


def _has_job_failed(view: View, service: Service, reason: StateReason) -> bool:
    """A new run would interrupt the tasks that an abandoned one has left running."""
    if not abandonment.is_abandoned(service):
        return reason == StateReason.GIVEN_UP
    return not (abandonment.is_still_running(view, service) or dependencies.completed(view, service))


def start_stopped(
    view: PendingView, stack: str, wanted: Container[str], changes: list[Json], now: int
) -> None:
    """Start a deployment's stopped services, and add that to its ``changes``. ``wanted``: in lower case."""
    noted = {change["Name"]: change for change in changes if change["Kind"] == "service"}
    for service in list_services(view, stack):
        name = service.spec.name or ""
        if service.stopped_at and name.lower() in wanted:
            view.put(stopping.resume(service, now))
            if name not in noted:
                noted[name] = {"Action": "update", "Kind": "service", "Name": name, "ID": service.id}
                noted[name] |= {"NewRevision": False, "Changes": []}
                changes.append(noted[name])
            noted[name]["Changes"].append({"Path": "State", "Before": "stopped", "After": "running"})


def _is_still_starting(view: View, status: UpdateStatus) -> bool:
    task = view.tasks.get(status.cause.task_id)
    return (
        task is not None and up_to_date(view, task) and live(task) and task.status.state < TaskState.RUNNING
    )


def await_retried(
    view: View, stack: str, outcome: ChangeOutcome, asked_at: int, now: int, *, only_own: bool = False
) -> ChangeOutcome:
    """Keep a success pending until the request's retries have ended. ``only_own``: those of its services.

    A retry that fails makes the deployment fail only if the service is a part of it, or was started by it.
    A task that an abandoned run has left running counts as a retry.
    """
    if outcome.state != "succeeded":
        return outcome
    for service in list_services(view, stack):
        is_part = service.spec.name in outcome.services or service.started_at == asked_at
        is_retried = service.retried_at >= asked_at or service.started_at == asked_at
        if (is_retried or abandonment.is_abandoned(service)) and (is_part or not only_own):
            own = judge_revision(view, service, get_revision_number(view, service), now)
            if own.state == "pending" or (own.state == "failed" and is_part):
                return own._replace(services=tuple(dict.fromkeys((*outcome.services, *own.services))))
    return outcome
