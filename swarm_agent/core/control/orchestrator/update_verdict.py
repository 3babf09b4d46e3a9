"""Decides whether an update that is replacing tasks has failed. The first rule that applies decides:

1. Its failure action is ``continue``: it never fails, and ``verdict`` judges the service afterwards.
2. It waits for a job that has failed, or has waited for one until the deadline: failed.
3. More of its slots have failed than ``max_failure_ratio`` allows: failed. A slot fails if its new task
   - does not run by its deadline (``deadlines``), or no node will accept it (``update_placement``); or
   - fails before or within the monitor period, as when its image cannot be pulled, or fails a second time; or
   - exits with 0 for good while the old task still runs, or does so ``MAX_FAILURES`` times in a row.
4. Its requests fail (``route_errors``): held while that is suspected, then failed unless it only warns.

One early exit is enough, as in Docker, because an update has old tasks to protect. A new service has none.
"""

from __future__ import annotations

from collections.abc import Mapping

from swarm_agent.core.control import route_errors
from swarm_agent.core.control.orchestrator import deadlines, dependencies
from swarm_agent.core.control.orchestrator.restart import ended_at
from swarm_agent.core.control.orchestrator.update_placement import describe_unplaced
from swarm_agent.core.control.orchestrator.update_progress import SlotProgress, UpdateProgress
from swarm_agent.core.control.orchestrator.update_takeover import get_settings
from swarm_agent.core.control.orchestrator.verdict import (
    MAX_FAILURES,
    Verdict,
    exceeds_ratio,
    fail,
    judge_requests,
)
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.control.slot_states import (
    StateReason,
    classify_slot,
    describe_exit,
)
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View
from swarm_agent.shared.durations import duration_text


def judge_held_update(view: View, service: Service, now: int) -> Verdict:
    """Apply rules 1 and 2 to an update whose revision waits for a job."""
    if now < (until := dependencies.get_settle_time(view, service, now)):
        return Verdict(until=until)
    if get_settings(service).failure_action == "continue":
        return Verdict()
    failure = dependencies.describe_failure(view, service)
    deadline = deadlines.get_wait_deadline(service, get_change(service).opened_at)
    if not failure and deadline.is_missed(now) and (waits := dependencies.unmet(view, service)):
        failure = f"it still {waits} after {duration_text(deadline.allowed)}"
    if failure:
        return fail(StateReason.UPDATE_FAILED, failure, cause=Cause.DEPENDENCY)
    return Verdict(until=deadline.at if deadline.at > now else 0)


def judge_update(
    tx: Transaction, service: Service, failed: Mapping[int | str, Verdict], total: int
) -> Verdict:
    """Apply rules 1, 3 and 4. ``failed``: from ``find_failed_slots``, of ``total`` slots."""
    settings, errors, status = get_settings(service), service.route_errors, service.update_status
    if settings.failure_action == "continue":
        return Verdict()
    if exceeds_ratio(len(failed), total, settings.max_failure_ratio):
        last = failed[max(failed)]
        if last.task is not None and last.reason == StateReason.NO_NODE:
            return last._replace(message=describe_unplaced(tx, service, last.task))
        return last
    # If the old tasks were no better, this update may be the fix. If only another service's route fails, no
    # task is left to replace, and the remedy may be a change of that service. Both are judged afterwards.
    if errors is None or errors.broken_by or (errors.routed_service and settings.failure_action == "pause"):
        return Verdict()
    is_rollback = status is not None and status.is_rollback
    if is_rollback or not route_errors.is_fatal(service):
        return Verdict()
    return judge_requests(tx.view, service, tx.now) or Verdict()


def find_failed_slots(
    tx: Transaction, service: Service, progress: UpdateProgress
) -> dict[int | str, Verdict]:
    """Apply rule 3 to each slot, and set a timer for the next deadline."""
    opened_at, monitor = get_change(service).opened_at, get_settings(service).monitor
    failed: dict[int | str, Verdict] = {}
    for slot in progress.slots:
        if stall := _find_stall(tx, service, slot, opened_at):
            failed[slot.key] = stall
        if last := _find_fatal_exit(tx, service, slot, monitor):
            verdict = fail(StateReason.TASK_FAILED, describe_exit(tx.view, last), last)
            failed[slot.key] = verdict._replace(stalled_at=stall.stalled_at if stall else 0)
    return failed


def _find_fatal_exit(tx: Transaction, service: Service, slot: SlotProgress, monitor: int) -> Task | None:
    """Return the task whose end fails the slot, if there is one."""
    for earlier_failures, task in enumerate(slot.exits):
        started_at = task.status.started_at
        has_outlived_monitor = started_at and ended_at(task) - started_at >= monitor
        if earlier_failures or not has_outlived_monitor:
            return task
    has_only_old_task = slot.task is None and any(task.ready for task in slot.old)
    if slot.is_tried and has_only_old_task:
        own = (task for task in tx.at(service.id, slot.key) if up_to_date(tx.view, task))
        return max(
            (task for task in own if task.status.state == TaskState.COMPLETE), key=ended_at, default=None
        )
    if not slot.is_tried or slot.task is None or slot.task.failures < MAX_FAILURES:
        return None
    state = classify_slot(tx.view, service, tx.at(service.id, slot.key), tx.now)  # exits with 0 count here
    return state.exit if state.failures >= MAX_FAILURES else None


def _find_stall(tx: Transaction, service: Service, slot: SlotProgress, opened_at: int) -> Verdict | None:
    """Return the failure of a slot whose task has missed its deadline, or will get no node."""
    task = slot.task
    if task is None or not slot.is_tried or task.status.state >= TaskState.RUNNING:
        return None
    deadline = deadlines.find_deadline(tx.view, service, task, opened_at, tx.now)
    if not (slot.is_unplaceable or deadline.is_missed(tx.now)):
        if deadline.at:
            tx.wake(Key(KeyKind.SERVICE, service.id), deadline.at)
        return None
    if task.status.state == TaskState.PENDING:
        verdict = fail(StateReason.NO_NODE, "", task)  # its message is costly, and rarely needed
    elif task.awaits_port:
        verdict = fail(StateReason.NOT_LISTENING, f"task {task.id} is still {task.status.message}", task)
    else:
        verdict = fail(StateReason.UPDATE_FAILED, _describe_stall(service, task, deadline.allowed), task)
    return verdict._replace(stalled_at=task.status.timestamp if slot.is_unplaceable else deadline.at)


def _describe_stall(service: Service, task: Task, allowed: int) -> str:
    if task.status.cause != Cause.STILL_UNHEALTHY:
        return f"task {task.id} made no progress within {duration_text(allowed)}"
    check = defaults.container(service.spec.task_template).healthcheck
    text = f"task {task.id} is unhealthy after its start period"
    if not (check and check.start_period):  # the image's own check may have one
        advice = " (a slow start needs a longer start_period)" if check and check.test else ""
        text = f"task {task.id} is still unhealthy{advice}"
    return ": ".join(filter(None, (text, task.status.err)))
