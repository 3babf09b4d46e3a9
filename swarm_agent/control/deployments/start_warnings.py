"""Warns of a release that the defaults do not fail, although its service is down. Pure.

1. A new image has not started for minutes, and gets more time because it may be upgrading data.
2. A new task is still unhealthy, and has its start timeout although the old one has stopped.
3. A service that used to keep running has exited with 0, and so counts as finished.

Nothing distinguishes these from a slow start or a one-time task, so the user decides. A stated deadline or
restart policy is that decision, and ends the warning.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from swarm_agent.control.deployments.restoration import has_replaced_worker
from swarm_agent.control.orchestrator.restart import ended_at, has_finished
from swarm_agent.control.orchestrator.slot import decisive, newest
from swarm_agent.control.scheduler import upgrades
from swarm_agent.control.tasks import at_work, group_by_slot
from swarm_agent.objects.causes.codes import Cause
from swarm_agent.objects.durations import duration_text
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.labels.finishing import can_finish
from swarm_agent.objects.labels.options import START_TIMEOUT
from swarm_agent.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.objects.stored.deployment_records import SUCCEEDED, ServiceResult
from swarm_agent.objects.stored.records import Service, Task
from swarm_agent.recommended.defaulted import list_defaults
from swarm_agent.store import View

SLOW_START = MINUTE
UPGRADE_OUTAGE = 2 * MINUTE
UNHEALTHY_OUTAGE = 90 * SECOND
RECENT_EXIT = 10 * MINUTE  # later deployments do not repeat the warning
_UPGRADE = f"may be upgrading the data, so it has up to {duration_text(upgrades.UPGRADE_DEADLINE)} to start"


class ReleaseOutage(NamedTuple):
    """A slot is down while its update waits for the new task."""

    task: Task
    what: str
    do: str

    def __str__(self) -> str:
        return f"{self.what}; {self.do}"


def find_outage(view: View, service: Service, now: int) -> ReleaseOutage | None:
    """Apply rules 1 and 2. The texts have no elapsed time, so that a client prints them once."""
    spec, status = service.spec, service.update_status
    if status is None or status.state != "updating" or upgrades.DEADLINE_LABEL in spec.labels:
        return None
    tasks = list(view.tasks.by("service", service.id))
    for slot in group_by_slot(tasks).values():
        task, down_for = newest(slot), _measure_outage(service, slot, now)
        if upgrades.is_upgrade(task):
            limit, cause = UPGRADE_OUTAGE, f"its new image {_UPGRADE}"
        elif task.status.cause == Cause.STILL_UNHEALTHY and START_TIMEOUT in list_defaults(spec).labels:
            limit, cause = UNHEALTHY_OUTAGE, "its new task is unhealthy, which may be a slow start"
        else:
            continue
        if down_for >= limit:
            subject = "a replica of service" if any(one.ready for one in tasks) else "service"
            advice = f"The label {upgrades.DEADLINE_LABEL} limits this wait"
            what = f"{subject} {spec.name} is down, and {cause}"
            return ReleaseOutage(task, what, f"{_advise_rollback(view, spec)}. {advice}")
    return None


def _measure_outage(service: Service, slot: list[Task], now: int) -> int:
    """Return for how long a slot has had only a starting task of the current revision, or 0."""
    task = newest(slot)
    is_starting = at_work(task) and task.status.state == TaskState.STARTING
    if not is_starting or task.revision_id != service.revision_id or any(one.ready for one in slot):
        return 0
    ends = (ended_at(one) for one in slot if one.status.state.terminal)
    return now - max(task.created_at, task.start_after, *ends)


def _advise_rollback(view: View, spec: ServiceSpec) -> str:
    """A stack of the docker CLI has no history to return to."""
    stack = view.stacks.get(spec.labels.get(STACK_LABEL, ""))
    rollback = f"swarmctl stack rollback {stack.id}" if stack else f"docker service rollback {spec.name}"
    return f"if swarmctl logs {spec.name} shows a fault, run {rollback}"


def list_warnings(view: View, service: Service, now: int) -> Iterator[str]:
    name = service.spec.name
    tasks = [t for t in view.tasks.by("service", service.id) if t.revision_id == service.revision_id]
    if outage := find_outage(view, service, now):
        yield str(outage)
    elif upgrades.DEADLINE_LABEL not in service.spec.labels and any(_is_slow(task, now) for task in tasks):
        advice = _advise_rollback(view, service.spec)
        yield f"service {name} is not ready yet. Its new image {_UPGRADE}; {advice}"
    finished = (task for task in tasks if has_finished(service, task))
    if any(now < ended_at(task) + RECENT_EXIT for task in finished) and has_replaced_worker(view, service):
        yield (
            f"service {name} has exited with 0 and is not restarted, although its previous release kept "
            f"running: see swarmctl logs {name}. If it is a server or a worker, write restart: always"
        )


def _is_slow(task: Task, now: int) -> bool:
    began = max(task.created_at, task.start_after)
    return upgrades.is_upgrading(task) and began + SLOW_START <= now < upgrades.get_upgrade_deadline(task)


def list_exited_workers(view: View, specs: Iterable[ServiceSpec]) -> Iterator[str]:
    """Name the services that have finished although they were running when their deployment succeeded.

    ``specs``: the deployed ones, or those that are about to replace them.
    """
    names = sorted(spec.name or "" for spec in specs if can_finish(spec.labels, spec.task_template))
    for service in (one for name in names for one in view.services.by("name", name.lower())):
        slots = group_by_slot(view.tasks.by("service", service.id)).values()
        if not service.stopped_at and any(_has_finished_late(view, service, slot) for slot in slots):
            yield (
                f"service {service.spec.name} has exited with 0 and was not restarted, although it was "
                "running when its deployment succeeded: write restart: always for a worker, or "
                'restart: "no" for a one-time task'
            )


def _has_finished_late(view: View, service: Service, slot: list[Task]) -> bool:
    """The task that was judged may be an earlier one, as after a reboot, and may have left the history."""
    last = decisive(service, slot)
    result = _find_result(view, service, last.created_at) if has_finished(service, last) else None
    if result is None or result.state != SUCCEEDED:
        return False
    judged = newest([task for task in slot if task.created_at <= result.judged_at] or [last])
    return not (has_finished(service, judged) and ended_at(judged) <= result.judged_at)


def _find_result(view: View, service: Service, at: int) -> ServiceResult | None:
    """Return the latest result of the release that the service had at that time."""
    stack = view.stacks.get(service.spec.labels.get(STACK_LABEL, ""))
    for deployment in reversed(stack.deployments if stack else ()):
        deployed = deployment.services.get(service.spec.name or "")
        if deployed and deployed.result and deployed.result.since <= at:
            return deployed.result
    return None
