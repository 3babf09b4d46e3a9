"""Decides whether an update may stop a slot's old tasks, once ``slot`` finds its new task ready for that.

1. With start-first, the service's last old task stays until a new one has outlived the monitor period. A
   release that crashes after a second would otherwise leave no task. Old tasks that have not run for that
   period count only if there are no others, because they may belong to an earlier release that crashes.
2. A late task takes its turn within the parallelism. An update moves on from a slot whose new task was
   rejected or missed its deadline, while the old task keeps running. Many such slots may recover together, as
   when a registry returns.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import monitor_period
from swarm_agent.core.control.orchestrator.deadlines import find_deadline
from swarm_agent.core.control.scheduler.start_order import choose_settings, starts_first
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task


def get_settings(service: Service) -> defaults.Update:
    """Return the settings of the service's present update or rollback."""
    status = service.update_status
    return choose_settings(service, back=status is not None and status.is_rollback)


def may_stop_old(tx: Transaction, service: Service, new: Task, old: list[Task]) -> bool:
    """Return whether ``old`` may be stopped for ``new`` now. If not, the slot is reconciled again later."""
    if not any(task.status.state == TaskState.RUNNING for task in old):
        return True
    if new.status.state >= TaskState.RUNNING:
        return not (starts_first(service, new) and _keeps_last_old_task(tx, service, new))
    return _is_on_schedule(tx, service, new) or _claim_turn(tx, service, new)


def _keeps_last_old_task(tx: Transaction, service: Service, new: Task) -> bool:
    """Apply rule 1."""
    monitor = get_settings(service).monitor
    if service.id not in tx.serving:
        ready = [task for task in tx.view.tasks.by("service", service.id) if task.ready]
        own = (task for task in ready if task.revision_id == service.revision_id)
        stale = [task for task in ready if task.revision_id != service.revision_id]
        proven = [task for task in stale if task.running_since + monitor <= tx.now]
        old = {task.slot_key for task in proven or stale}
        tx.serving[service.id] = old, min(own, key=lambda task: task.running_since, default=new)
    old, first = tx.serving[service.id]
    if any(key != new.slot_key for key in old) or monitor_period.has_outlived(
        tx.view, first, monitor, tx.now
    ):
        old.discard(new.slot_key)
        return False
    key, until = Key(KeyKind.SLOT, service.id, new.slot_key), first.running_since + monitor
    if until <= tx.now:
        monitor_period.request_confirmations(tx, [(first, monitor)])
        tx.wait_for_health(key)
    tx.wake(key, until if until > tx.now else tx.now + defaults.SECOND)  # for a node that cannot confirm
    return True


def _claim_turn(tx: Transaction, service: Service, new: Task) -> bool:
    """Apply rule 2."""
    if not (limit := get_settings(service).parallelism):
        return True
    if service.id not in tx.updating:
        tx.updating[service.id] = _find_busy_slots(tx, service)
    busy = tx.updating[service.id]
    if len(busy) >= limit:
        key = Key(KeyKind.SLOT, service.id, new.slot_key)
        tx.wait_for_health(key)
        if deadline := options(service.spec.labels).progress_deadline:
            tx.wake(key, tx.now + deadline)
        return False
    busy.add(new.slot_key)
    tx.put(replace(new, cause="update", start_after=tx.now))  # the slot is busy, and its deadline begins
    return True


def _is_on_schedule(tx: Transaction, service: Service, task: Task) -> bool:
    """Return whether the task still has its share of the parallelism, which a later change does not renew."""
    return task.cause == "update" and not find_deadline(tx.view, service, task, 0, tx.now).is_missed(tx.now)


def _find_busy_slots(tx: Transaction, service: Service) -> set[int | str]:
    """Return the slots that are down, or about to be, and whose new task has not failed since."""
    tasks = [task for task in tx.view.tasks.by("service", service.id) if at_work(task)]
    serving = {task.slot_key for task in tasks if task.status.state == TaskState.RUNNING}
    return {
        task.slot_key
        for task in tasks
        if task.status.state < TaskState.RUNNING
        and (
            _is_on_schedule(tx, service, task)
            or (task.slot_key not in serving and task.node_id and task.cause != "restart")
        )
    }
