"""Findings about the replicas and the update of a service. ``slots`` judges each slot. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from swarm_agent.control.diagnostics import slots
from swarm_agent.control.diagnostics.findings import Finding, finding
from swarm_agent.control.diagnostics.slots import GRACE, SlotFault, Slots
from swarm_agent.control.orchestrator.restart import ended_at
from swarm_agent.control.orchestrator.retry import has_given_up
from swarm_agent.control.orchestrator.slot import completed, decisive
from swarm_agent.control.orchestrator.update import ROLLED_BACK_BECAUSE, going
from swarm_agent.control.orchestrator.update_placement import UNPLACED
from swarm_agent.control.tasks import group_by_slot, live
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.findings import CRITICAL, INFO
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.defaults import MINUTE
from swarm_agent.objects.stored.records import Service, Task
from swarm_agent.store import View

ROLLBACK_REMEMBERED = 60 * MINUTE


def find_problems(view: View, service: Service, now: int) -> Iterator[Finding]:
    by_slot = group_by_slot(
        t for t in view.tasks.by("service", service.id) if t.desired_state != TaskState.REMOVE
    )
    yield from _find_missing(view, service, by_slot, now)
    if going(service):
        yield from _find_stuck(view, service, by_slot, now)
    yield from _find_stopped_update(view, service, now)


def _find_missing(view: View, service: Service, by_slot: Slots, now: int) -> Iterator[Finding]:
    running = taken = 0
    faults: list[SlotFault] = []
    given_up: list[Task] = []
    for slot in by_slot.values():
        if any(slots.is_working(view, task, slot, now) for task in slot):
            running += 1
        elif any(map(live, slot)):
            fault = slots.find_fault(view, service, slot, now)
            faults += [fault] if fault is not None and fault.is_due(now) else []
        elif has_given_up(view, service, slot):
            given_up.append(decisive(service, slot))
        elif defaults.is_global(service.spec) or not completed(service, slot):
            continue
        taken += 1
    desired = taken if defaults.is_global(service.spec) else defaults.replicas(service.spec)
    if taken < desired and now - service.updated_at >= GRACE:
        faults += [SlotFault(service.updated_at, "no task was created for a slot")] * (desired - taken)
    if running >= desired:
        return
    name = service.spec.name or ""
    count = f"service {name} has {running} of {desired} tasks running"
    if given_up:
        last = max(given_up, key=ended_at)
        what = f"{count}, and its restart policy allows no further attempt: {slots.describe_exit(view, last)}"
        yield finding(
            "SERVICE_FAILED",
            "",
            f"service {name}",
            what,
            degree=len(given_up),
            since=min(map(ended_at, given_up)),
            severity=None if running else CRITICAL,
            service=name,
        )
    if faults:
        yield summarize("SERVICE_SHORT", name, count, faults, critical=not running)


def summarize(code: str, name: str, what: str, faults: list[SlotFault], *, critical: bool = False) -> Finding:
    """Name the oldest fault, preferring one that no faulty host explains."""
    first = min(faults, key=lambda fault: (bool(fault.host), fault.since))
    return finding(
        code,
        "",
        f"service {name}",
        f"{what}: {first.cause}",
        degree=len(faults),
        since=min(fault.since for fault in faults),
        hosts=[fault.host for fault in faults] if first.host else (),
        severity=CRITICAL if critical else None,
        service=name,
    )


def _find_stuck(view: View, service: Service, by_slot: Slots, now: int) -> Iterator[Finding]:
    """An update is stuck if a new task has a fault, and no other one has started meanwhile."""
    faults, progress = [], 0
    for slot in by_slot.values():
        new = [task for task in slot if task.revision_id == service.revision_id]
        if started := [t.status.started_at for t in new if slots.is_working(view, t, slot, now)]:
            progress = max(progress, *started)
        elif any(live(task) and task.cause != UNPLACED for task in new):
            fault = slots.find_fault(view, service, slot, now)
            faults += [fault] if fault is not None and fault.is_due(now) else []
    if faults and now - progress >= GRACE:
        name = service.spec.name or ""
        yield summarize("UPDATE_STUCK", name, f"the update of service {name} is stuck", faults)


def _find_stopped_update(view: View, service: Service, now: int) -> Iterator[Finding]:
    status, name = service.update_status, service.spec.name or ""
    if status is None:
        return
    if status.state in ("paused", "rollback_paused"):
        requested = status.message == "paused on request"
        cause = "" if requested or "because" in status.message else _describe_last_failure(view, service)
        what = f"the update of service {name} is paused: {status.message}{cause and '; '}{cause}"
        yield finding(
            "UPDATE_PAUSED", "", f"service {name}", what, severity=INFO if requested else None, service=name
        )
    automatic = status.state.startswith("rollback") and service.previous_spec is None  # a manual one keeps it
    if automatic and status.state != "rollback_paused" and now - status.started_at < ROLLBACK_REMEMBERED:
        cause = status.message.partition(ROLLED_BACK_BECAUSE)[2]
        cause = cause or _describe_last_failure(view, service, besides=service.revision_id)
        what = f"the update of service {name} was rolled back{cause and ': '}{cause}"
        yield finding(
            "UPDATE_ROLLED_BACK", "", f"service {name}", what, since=status.started_at, service=name
        )


def _describe_last_failure(view: View, service: Service, besides: str = "") -> str:
    """``besides``: a revision to leave out."""
    ended = (
        task
        for task in view.tasks.by("service", service.id)
        if task.revision_id != besides and (slots.has_failed(task) or task.status.state == TaskState.COMPLETE)
    )
    last = max(ended, key=ended_at, default=None)
    return "" if last is None else slots.describe_exit(view, last)
