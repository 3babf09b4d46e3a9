"""Findings about the replicas and the update of a service. They apply grace periods to its state. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from swarm_agent.core.control import slot_states
from swarm_agent.core.control.orchestrator import global_
from swarm_agent.core.control.orchestrator.restart import ended_at, has_exited
from swarm_agent.core.control.orchestrator.update import get_rollback_reason, going
from swarm_agent.core.control.orchestrator.update_placement import UNPLACED
from swarm_agent.core.control.orchestrator.upgrades import is_upgrade
from swarm_agent.core.control.slot_states import GRACE, SlotFault, SlotState, StateReason
from swarm_agent.core.control.tasks import live, lost_node
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.findings import CRITICAL, INFO, Severity
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments.history import find_deployed
from swarm_agent.stacks.deployments.service_state import (
    ServiceState,
    classify_service,
    has_rolled_itself_back,
)
from swarm_agent.stacks.deployments.update_outage import find_outage
from swarm_agent.status.findings import Finding, finding

ROLLBACK_REMEMBERED = 60 * MINUTE
_RESUME = "to resume the update, run docker service update {0}"
_UNDO = "swarmctl why {0} shows the error and the log; to undo the update, run docker service rollback {0}"
_MAX_NAMES = 3


def find_problems(view: View, service: Service, now: int) -> Iterator[Finding]:
    state = classify_service(view, service, now)
    yield from _find_missing(view, service, state, now)
    if not state.slots and defaults.is_global(service.spec):
        yield from _find_vanished(view, service)
    if going(service):
        yield from _find_stuck(view, service, state, now)
    yield from _find_stopped_update(view, service, state, now)


def list_due(states: Iterable[SlotState], now: int) -> list[SlotFault]:
    return [slot.fault for slot in states if slot.fault is not None and slot.fault.is_due(now)]


def _find_missing(view: View, service: Service, state: ServiceState, now: int) -> Iterator[Finding]:
    missing = [slot for slot in state.slots if slot.working is None]
    given_up = [slot.task for slot in missing if slot.reason == StateReason.GIVEN_UP]
    faults = list_due((slot for slot in missing if slot.reason != StateReason.GIVEN_UP), now)
    working, desired, taken = len(state.slots) - len(missing), state.desired, len(state.slots)
    if taken < desired and now - service.updated_at >= GRACE:
        faults += [SlotFault(service.updated_at, "no task was created for a replica")] * (desired - taken)
    if working >= desired:
        return
    name = service.spec.name or ""
    count = f"service {name} has {state.running} of {desired} tasks running"
    if looping := state.running - working:
        count += f", {looping} of them in a crash loop"
    if given_up:
        cause = slot_states.describe_exit(view, max(given_up, key=ended_at))
        what = f"{count}, because {cause}. Its restart policy allows no further attempt"
        yield finding(
            "SERVICE_FAILED",
            "",
            f"service {name}",
            what,
            degree=len(given_up),
            since=min(map(ended_at, given_up)),
            severity=None if working else CRITICAL,
            service=name,
        )
    if faults:
        yield summarize("SERVICE_SHORT", name, count, faults, critical=not working)


def _find_vanished(view: View, service: Service) -> Iterator[Finding]:
    """Report a global service that has lost all its tasks, because no matching node is available.

    Constraints that match no node at all are a way to switch a service off, so they cause no finding.
    """
    constraints = defaults.constraints(service.spec.task_template)
    nodes = [node for node in view.nodes.all() if node_matches(constraints, node)]
    if not nodes or any(global_.gets(service, node) for node in nodes) or not _had_tasks(view, service):
        return
    name, hosts = service.spec.name or "", sorted(node.description.hostname for node in nodes)
    what = f"global service {name} has no task, because no node that matches it is available"
    yield finding(
        "SERVICE_NO_NODE",
        "",
        f"service {name}",
        f"{what}: {join_names(hosts, _MAX_NAMES)}",
        hosts=hosts if all(map(lost_node, nodes)) else (),
        service=name,
    )


def _had_tasks(view: View, service: Service) -> bool:
    """Return whether it ran and did not complete. Its stack's result outlives the history of its tasks."""
    last = max(view.tasks.by("service", service.id), key=lambda task: task.created_at, default=None)
    if last is not None:
        return last.status.state != TaskState.COMPLETE
    deployed = find_deployed(view, service)
    result = deployed.result if deployed is not None else None
    return result is not None and (result.has_run_steadily or result.replaces_worker)


def summarize(code: str, name: str, what: str, faults: list[SlotFault], *, critical: bool = False) -> Finding:
    """Name the oldest fault, preferring one that no faulty host explains."""
    first = min(faults, key=lambda fault: (bool(fault.host), fault.since))
    return finding(
        code,
        "",
        f"service {name}",
        f"{what}, because {first.cause}",
        degree=len(faults),
        since=min(fault.since for fault in faults),
        hosts=[fault.host for fault in faults] if first.host else (),
        severity=CRITICAL if critical else None,
        service=name,
    )


def _find_stuck(view: View, service: Service, state: ServiceState, now: int) -> Iterator[Finding]:
    """An update is stuck if a new task has a fault, and no other one has started meanwhile.

    An outage for an upgrade of data is reported before its fault is due, because it may last much longer.
    """
    waiting, progress = [], 0
    for slot in state.slots:
        if slot.working is not None and slot.working.revision_id == service.revision_id:
            progress = max(progress, slot.working.status.started_at)
        elif live(slot.task) and slot.task.revision_id == service.revision_id and slot.task.cause != UNPLACED:
            waiting.append(slot)
    name, outage = service.spec.name or "", find_outage(view, service, now)
    delays = [slot.fault for slot in waiting if slot.fault is not None]
    if outage and is_upgrade(outage.task) and delays:
        yield replace(summarize("UPDATE_STUCK", name, "", delays), what=outage.what, do=outage.do)
    elif (faults := list_due(waiting, now)) and now - progress >= GRACE:
        yield summarize("UPDATE_STUCK", name, f"the update of service {name} is stuck", faults)


def _find_stopped_update(view: View, service: Service, state: ServiceState, now: int) -> Iterator[Finding]:
    status, name = service.update_status, service.spec.name or ""
    if status is None:
        return
    if status.cause.code == Cause.LEAVES_DATA:
        what = f"the update of service {name} is paused, because {status.cause.detail}"
        yield finding("UPDATE_HELD", "", f"service {name}", what, service=name)
    elif state.update in (StateReason.PAUSED, StateReason.UPDATE_FAILED):
        requested = state.update == StateReason.PAUSED
        cause = _describe_last_failure(view, service) if status.cause.code == Cause.TASK_ENDED else ""
        what = f"the update of service {name} is paused: {status.message}{cause and '; '}{cause}"
        fix = (_RESUME if requested else _UNDO).format(name)
        severity: Severity | None = INFO if requested else None
        yield finding("UPDATE_PAUSED", "", f"service {name}", what, severity=severity, service=name, fix=fix)
    elif has_rolled_itself_back(service) and now - status.started_at < ROLLBACK_REMEMBERED:
        cause = get_rollback_reason(status)
        cause = cause or _describe_last_failure(view, service, besides=service.revision_id)
        what = f"the update of service {name} was rolled back{cause and ', because '}{cause}"
        yield finding(
            "UPDATE_ROLLED_BACK", "", f"service {name}", what, since=status.started_at, service=name
        )


def _describe_last_failure(view: View, service: Service, besides: str = "") -> str:
    """``besides``: a revision to leave out."""
    ended = (
        task
        for task in view.tasks.by("service", service.id)
        if task.revision_id != besides and has_exited(task)
    )
    last = max(ended, key=ended_at, default=None)
    return "" if last is None else slot_states.describe_exit(view, last)
