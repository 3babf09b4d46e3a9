"""Finds a slot that is down while its update waits for the new task. Pure.

Nothing distinguishes a broken release from a slow start, so the outage is only reported:

1. Not at all, if the service states its progress deadline.
2. After ``UPGRADE_OUTAGE``, if the task may be upgrading data.
3. After ``UNHEALTHY_OUTAGE``, if it is unhealthy within the default start timeout.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.control.orchestrator import upgrades
from swarm_agent.core.control.orchestrator.restart import ended_at
from swarm_agent.core.control.orchestrator.slot import newest
from swarm_agent.core.control.tasks import at_work, group_by_slot
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import INTERRUPTIBLE, START_TIMEOUT
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View
from swarm_agent.shared.durations import duration_text

UPGRADE_OUTAGE = 2 * MINUTE
UNHEALTHY_OUTAGE = 90 * SECOND
MAY_UPGRADE = (
    f"may be upgrading the data, so it has up to {duration_text(upgrades.UPGRADE_DEADLINE)} to start"
)


class ReleaseOutage(NamedTuple):
    """``what`` and ``do`` are the texts of a finding."""

    task: Task
    what: str
    do: str

    def __str__(self) -> str:
        return f"{self.what}; {self.do}"


def find_outage(view: View, service: Service, now: int) -> ReleaseOutage | None:
    """Return the outage of the first such slot. Its texts have no elapsed time, so they do not vary."""
    spec, status = service.spec, service.update_status
    if status is None or status.state != "updating" or upgrades.DEADLINE_LABEL in spec.labels:
        return None
    tasks = list(view.tasks.by("service", service.id))
    for slot in group_by_slot(tasks).values():
        task, down_for = newest(slot), _measure_outage(service, slot, now)
        if upgrades.is_upgrade(task):
            limit, cause = UPGRADE_OUTAGE, f"its new image {MAY_UPGRADE}"
        elif task.status.cause == Cause.STILL_UNHEALTHY and START_TIMEOUT not in spec.labels:
            limit, cause = UNHEALTHY_OUTAGE, "its new task is unhealthy, which may be a slow start"
        else:
            continue
        if down_for >= limit:
            subject = "a replica of service" if any(one.ready for one in tasks) else "service"
            advice = f"The label {upgrades.DEADLINE_LABEL} limits this wait"
            what = f"{subject} {spec.name} is down, and {cause}"
            way_back = advise_rollback(view, spec, is_upgrade=upgrades.is_upgrade(task))
            return ReleaseOutage(task, what, f"{way_back}. {advice}")
    return None


def _measure_outage(service: Service, slot: list[Task], now: int) -> int:
    """Return for how long a slot has had only a starting task of the current revision, or 0."""
    task = newest(slot)
    is_starting = at_work(task) and task.status.state == TaskState.STARTING
    if not is_starting or task.revision_id != service.revision_id or any(one.ready for one in slot):
        return 0
    ends = (ended_at(one) for one in slot if one.status.state.terminal)
    return now - max(task.created_at, task.start_after, *ends)


def advise_rollback(view: View, spec: ServiceSpec, *, is_upgrade: bool) -> str:
    """Return the advice for a broken release. A stack of the docker CLI has no history to return to."""
    stack = view.stacks.get(spec.labels.get(STACK_LABEL, ""))
    if stack is not None:
        rollback = f"swarmctl stack rollback {stack.id}{' --force' * is_upgrade}"
    elif is_upgrade:
        permit = f"docker service update --detach --label-add {INTERRUPTIBLE}=true {spec.name}"
        rollback = f"{permit}, and then docker service rollback {spec.name}"
    else:
        rollback = f"docker service rollback {spec.name}"
    return f"if swarmctl logs {spec.name} shows a fault, run {rollback}"
