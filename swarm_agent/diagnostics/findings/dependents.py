"""Finds the failures of services that need a service which is down. Pure.

A finding counts as a consequence of an outage only if all of these hold:

1. It is about a failing route, or about tasks that exit or wait for a dependency.
2. It began with the outage or later, and its service's tasks have not been redefined since.
3. Its service declares a dependency, directly or not, on a service that is down. Or a service of its
   stack that has volumes is down.

A service whose restart policy has given up is no consequence, because it does not recover with the cause.
"""

from __future__ import annotations

from collections.abc import Sequence

from swarm_agent.core.control.names import named_service
from swarm_agent.core.control.slot_states import SlotState, StateReason
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.findings import CRITICAL, Finding
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.volumes import uses_volumes
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments.service_state import classify_service

FAILING, SHORT, UNAVAILABLE = CODES = ("ROUTE_FAILING", "SERVICE_SHORT", "ROUTE_UNAVAILABLE")
DETECTION = 15 * SECOND  # from a host's failure until it is marked down, including an election
# A route's finding dates from its report. A proxy makes that after 20 s of errors, so an earlier one is
# about older errors, and is only new to a new leader.
ROUTE_DELAY = 10 * SECOND


def select_consequences(
    view: View, candidates: Sequence[Finding], down: Sequence[Service], since: int, now: int
) -> list[Finding]:
    """``down``: the services that an outage has stopped. ``since``: when it was detected; 0 if unknown."""
    if not (down and since):
        return []
    began, selected = since - DETECTION, set()
    for one in candidates:
        is_recent = one.since >= (since + ROUTE_DELAY if one.code == FAILING else began)
        service = find_service(view, one) if is_recent and one.code in (FAILING, SHORT) else None
        if service is None or _was_changed(view, service, began) or not _needs(view, service, down):
            continue
        if one.code == FAILING:
            selected.add((FAILING, one.service))
        elif all(map(_may_lack_dependency, classify_service(view, service, now).slots)):
            selected.add((SHORT, one.service))
            if one.severity == CRITICAL:  # no task works
                selected.add((UNAVAILABLE, one.service))
    return [one for one in candidates if (one.code, one.service) in selected and one.since >= began]


def find_service(view: View, found: Finding) -> Service | None:
    return next(iter(view.services.by("name", found.service.lower())), None)


def _was_changed(view: View, service: Service, since: int) -> bool:
    revision = view.revisions.get(service.revision_id)
    return revision is None or revision.created_at >= since


def _may_lack_dependency(slot: SlotState) -> bool:
    """Return False if a slot has a fault of its own, such as a missing image or no suitable node."""
    if slot.working is not None or slot.reason == StateReason.DEPENDENCY:
        return True
    has_run = slot.exit is not None and slot.exit.status.state != TaskState.REJECTED
    return has_run and slot.reason in (StateReason.CRASH_LOOP, StateReason.TASK_FAILED)


def _needs(view: View, service: Service, down: Sequence[Service]) -> bool:
    others = {one.id: one for one in down if one.id != service.id}
    stack = service.spec.labels.get(STACK_LABEL)
    same_stack = (one for one in others.values() if stack and one.spec.labels.get(STACK_LABEL) == stack)
    if any(uses_volumes(one, one.spec.task_template) for one in same_stack):
        return True
    seen, pending = {service.id}, [service]
    while pending:
        at = pending.pop()
        for wanted in options(at.spec.labels).depends_on:
            other = named_service(view, at, wanted.service)
            if other is not None and other.id not in seen:
                seen.add(other.id)
                pending.append(other)
    return not seen.isdisjoint(others)
