"""Keeps late tasks of an update within its parallelism, and defines when a task is late.

An update moves on from a slot whose new task was rejected or exceeded the progress deadline, while the old
task keeps running. If many such slots recover together, as when a registry returns, they have to take turns.
"""

from __future__ import annotations

import msgspec

from swarm_agent.core.control.orchestrator import upgrades
from swarm_agent.core.control.scheduler.start_order import choose_settings
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import PROGRESS_DEADLINE, options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View

LISTEN_DEADLINE = 2 * defaults.MINUTE


def claim_turn(p: Transaction, service: Service, new: Task, old: list[Task]) -> bool:
    """Return whether ``old`` may be stopped for ``new`` now. If not, the slot is reconciled again later."""
    if new.status.state >= TaskState.RUNNING or _is_on_schedule(p, service, new):
        return True
    status = service.update_status
    back = status is not None and status.state.startswith("rollback")
    limit = choose_settings(service, back=back).parallelism
    if not limit or not any(task.status.state == TaskState.RUNNING for task in old):
        return True
    if service.id not in p.updating:
        p.updating[service.id] = _find_busy_slots(p, service)
    busy = p.updating[service.id]
    if len(busy) >= limit:
        key = Key(KeyKind.SLOT, service.id, new.slot_key)
        p.wait_for_health(key)
        if deadline := options(service.spec.labels).progress_deadline:
            p.wake(key, p.now + deadline)
        return False
    busy.add(new.slot_key)
    if new.cause != "update":
        p.put(msgspec.structs.replace(new, cause="update"))  # from here on, the slot counts as busy
    return True


def get_listen_deadline(service: Service, task: Task) -> int:
    """Return when a task that waits for its route's port has failed; 0 for other tasks.

    It counts from the task's last change, because an image's pull may take much longer. A progress
    deadline that the service sets itself applies instead.
    """
    if not task.awaits_port or upgrades.DEADLINE_LABEL in service.spec.labels:
        return 0
    return task.updated_at + LISTEN_DEADLINE


def get_start_deadline(service: Service, task: Task) -> int | None:
    """Return the time by which a task must be running, or None if the service allows any time."""
    deadline = options(service.spec.labels).progress_deadline
    overall = max(task.created_at, task.start_after) + deadline if deadline else 0
    return min(filter(None, (overall, get_listen_deadline(service, task))), default=None)


def extend_for_upgrade(view: View, service: Service, task: Task, deadline: int, now: int) -> int:
    """Return a later time than a task's missed ``deadline`` if it or its stack is upgrading data."""
    if not 0 < deadline <= now or upgrades.DEADLINE_LABEL in service.spec.labels:
        return deadline
    if upgrades.is_upgrading(task):
        return max(deadline, upgrades.get_upgrade_deadline(task))
    until = upgrades.find_stack_upgrade(view, service, now)
    if until < task.created_at:
        return deadline
    return max(deadline, until + (LISTEN_DEADLINE if task.awaits_port else PROGRESS_DEADLINE))


def _is_on_schedule(p: Transaction, service: Service, task: Task) -> bool:
    """Whether the update still reserves a share of its parallelism for this task."""
    deadline = options(service.spec.labels).progress_deadline
    if deadline and upgrades.is_upgrading(task) and upgrades.DEADLINE_LABEL not in service.spec.labels:
        deadline = upgrades.UPGRADE_DEADLINE
    return task.cause == "update" and (not deadline or p.now < (task.created_at or p.now) + deadline)


def _find_busy_slots(p: Transaction, service: Service) -> set[int | str]:
    """The slots that are down, or about to be, and whose new task has not failed since."""
    tasks = [task for task in p.view.tasks.by("service", service.id) if at_work(task)]
    serving = {task.slot_key for task in tasks if task.status.state == TaskState.RUNNING}
    return {
        task.slot_key
        for task in tasks
        if task.status.state < TaskState.RUNNING
        and (
            _is_on_schedule(p, service, task)
            or (task.slot_key not in serving and task.node_id and task.cause != "restart")
        )
    }
