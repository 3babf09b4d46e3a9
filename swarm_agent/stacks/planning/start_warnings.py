"""Warns of a release that the defaults do not fail, although its service is down. Pure.

1. A new image has not started for minutes, and gets more time because it may be upgrading data.
2. A new task is still unhealthy, and has its start timeout although the old one has stopped.
3. A service that used to keep running has exited with 0, and so counts as finished.

Nothing distinguishes these from a slow start or a one-time task, so the user decides. A stated deadline or
restart policy is that decision, and ends the warning. A release without evidence is called unproven.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from swarm_agent.core.control.orchestrator import upgrades
from swarm_agent.core.control.orchestrator.restart import ended_at, has_finished
from swarm_agent.core.control.orchestrator.slot import decisive, newest
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.control.tasks import group_by_slot, live
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.finishing import can_finish
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.deployment_records import PENDING, SUCCEEDED, ServiceResult
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments import history
from swarm_agent.stacks.deployments.restoration import has_replaced_worker
from swarm_agent.stacks.deployments.results import EXITED, STOPPED, describe_doubt
from swarm_agent.stacks.deployments.update_outage import MAY_UPGRADE, advise_rollback, find_outage

SLOW_START = MINUTE
RECENT_EXIT = 10 * MINUTE  # later deployments do not repeat the warning


def list_warnings(view: View, service: Service, now: int) -> Iterator[str]:
    name = service.spec.name
    tasks = [t for t in _list_tasks(view, service) if t.revision_id == service.revision_id]
    if outage := find_outage(view, service, now):
        yield str(outage)
    elif upgrades.DEADLINE_LABEL not in service.spec.labels and any(_is_slow(task, now) for task in tasks):
        advice = advise_rollback(view, service.spec, is_upgrade=True)
        yield f"service {name} is not ready yet. Its new image {MAY_UPGRADE}; {advice}"
    finished = (task for task in tasks if has_finished(service, task))
    remedy = f"see swarmctl logs {name}. If it is a server or a worker, write restart: always"
    if doubt := _find_doubt(view, service, tasks):
        remedy = {
            EXITED: f'{remedy}; for a one-time task, restart: "no"',
            STOPPED: f"to find out whether it works, run swarmctl start {name}",
        }.get(doubt, f"see swarmctl why {name}")
        yield f"the release of service {name} is unproven, because {doubt}: {remedy}"
    elif any(now < ended_at(task) + RECENT_EXIT for task in finished) and has_replaced_worker(view, service):
        yield (
            f"service {name} has exited with 0 and is not restarted, although its previous release kept "
            f"running: {remedy}"
        )


def _find_doubt(view: View, service: Service, tasks: list[Task]) -> str:
    """Return why the service's release is unproven, unless one of its ``tasks`` may be about to prove it."""
    if any(map(live, tasks)) and not service.stopped_at:
        return ""
    deployed = history.find_deployed(view, service)
    result = deployed.result if deployed and history.runs_release(view, service, deployed) else None
    if result is not None and result.state != PENDING:
        is_started = result.message == STOPPED and not service.stopped_at
        return result.message if result.lacks_evidence and not is_started else ""
    change = get_change(service)
    needs_none = defaults.has_no_replicas(service.spec) or (result is None and service.stopped_at)
    return describe_doubt(view, service, change) if change.state == SUCCEEDED and not needs_none else ""


def _list_tasks(view: View, service: Service) -> list[Task]:
    """Leave out the tasks of removed slots, which stay only for their logs."""
    return [task for task in view.tasks.by("service", service.id) if task.desired_state != TaskState.REMOVE]


def _is_slow(task: Task, now: int) -> bool:
    began = max(task.created_at, task.start_after)
    return upgrades.is_upgrading(task) and began + SLOW_START <= now < upgrades.get_upgrade_deadline(task)


def list_exited_workers(view: View, specs: Iterable[ServiceSpec]) -> Iterator[str]:
    """Name the services that have finished although they were running when their deployment succeeded.

    ``specs``: the deployed ones, or those that are about to replace them.
    """
    names = sorted(spec.name or "" for spec in specs if can_finish(spec.labels, spec.task_template))
    for service in (one for name in names for one in view.services.by("name", name.lower())):
        slots = group_by_slot(_list_tasks(view, service)).values()
        if not service.stopped_at and any(_has_finished_late(view, service, slot) for slot in slots):
            yield (
                f"service {service.spec.name} has exited with 0 and was not restarted, although it was "
                "running when its deployment succeeded. Write restart: always for a worker, or restart: "
                '"no" for a one-time task'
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
