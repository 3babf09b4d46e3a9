"""Reads the record of a service's change, for waiting clients and for a stack's history. Pure.

A record is decided once. A request that has changed nothing asks about the present instead, so the same
judge (``orchestrator.verdict``) is applied to the record again, and its verdict is not stored.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import verdict
from swarm_agent.core.control.orchestrator.dependencies import runs_once
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.objects.stored.change_records import ChangeKind, ServiceChange
from swarm_agent.core.objects.stored.deployment_records import DeployedService
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments.service_state import classify_service, find_culprit
from swarm_agent.stacks.deployments.texts import format_failure


def read(view: View, service: Service, now: int) -> ServiceChange:
    """Return the service's record. A pending one has the reason and the task of its delay.

    The previous release drops the record from the rows that it writes, and such a row is judged here.
    """
    change = get_change(service)
    if not change.is_pending:
        return change
    present = judge_again(view, service, change, now)
    if service.change is None:
        return present
    if present.reason == StateReason.UPDATING:
        state = classify_service(view, service, now)
        culprit = find_culprit(view, service, state)
        return replace(change, reason=state.reason.value, task_id=culprit.id if culprit else "")
    return replace(change, reason=present.reason, task_id=present.task_id)


def read_present(view: View, service: Service, now: int) -> ServiceChange:
    """Return the record while it is pending, and afterwards the verdict on the service as it is now."""
    change, status = get_change(service), service.update_status
    if change.kind == ChangeKind.RETRY and change.has_failed and status is not None and status.is_paused:
        return change  # the update's status still has the cause of its first failure
    return read(view, service, now) if change.is_pending else judge_again(view, service, change, now)


def read_request(view: View, service: Service, asked_at: int, now: int) -> ServiceChange | None:
    """Return the record that a request has opened or found; None if another change has followed.

    If the record was decided before the request, return the verdict on the present.
    """
    change = get_change(service)
    if not answers(change, find_number(service, asked_at)):
        return None
    is_old = not change.is_pending and change.decided_at < asked_at
    return read_present(view, service, now) if is_old else read(view, service, now)


def judge_again(view: View, service: Service, change: ServiceChange, now: int) -> ServiceChange:
    """Return the record as it would be decided now."""
    found = verdict.judge(view, service, change, now)
    return replace(
        change,
        state=found.state.value,
        evidence=found.evidence.value,
        cause=str(found.cause),
        reason=found.reason.value,
        message=found.message,
        task_id=found.task.id if found.task is not None else "",
        route=found.route,
    )


def read_run(view: View, service: Service, now: int) -> ServiceChange:
    """Return the record of a job's current run. Any other record of a scheduled job needs no task."""
    change = read(view, service, now)
    if change.kind == ChangeKind.RUN:
        return change
    return judge_again(view, service, replace(change, kind=ChangeKind.RUN.value), now)


def get_number(service: Service, deployed: DeployedService) -> int:
    """Return the number of a deployed change. A record that was only found has it if it has its revision."""
    change = get_change(service)
    found = (one for one in (change, change.previous) if one and one.kind == ChangeKind.FOUND)
    return next((one.number for one in found if one.revision_id == deployed.revision_id), deployed.change)


def answers(change: ServiceChange, number: int) -> bool:
    """Return whether a record has the result of the change with this number.

    A retry and a rotation of secrets keep what the client has declared, so they only continue its change.
    """
    continues = change.kind in (ChangeKind.RETRY, ChangeKind.ROTATION)
    return change.number == number or (continues and change.first <= number)


def find_number(service: Service, at: int) -> int:
    """Return the number of the change that the service had at a time; 0 if that is no longer known."""
    change = get_change(service)
    kept = (one for one in (change, change.previous) if one is not None)
    return next((one.number for one in kept if one.requested_at <= at or one.kind == ChangeKind.FOUND), 0)


def describe_failure(view: View, service: Service, message: str) -> str:
    is_job = service.job is not None or runs_once(view, service)
    return format_failure(service.spec.name or "", message, is_job=is_job)
