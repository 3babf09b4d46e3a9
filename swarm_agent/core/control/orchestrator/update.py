"""Rolling updates and rollbacks. ``advance`` reads in the order of events:

1. An update begins when a slot has no task of the current revision.
2. ``update_verdict`` judges the slots that have a new task.
3. If the change has failed, the update pauses or rolls back. It always pauses if a new image may have run on
   the service's data (``upgrades``). A pause stops no task, and new tasks that crash are still restarted.
4. Otherwise the next slots get their new tasks. A slot's turn ends when its new task runs, without waiting
   for the monitor period, so a release that crashes after a second may reach every slot.
   ``slot`` and ``update_takeover`` stop the old task:
   - with stop-first, once the new one is prepared. It keeps running if the new image cannot be pulled;
   - with start-first, once the new one runs. The service's last old task stays for the monitor period.
5. The update completes when its new tasks have outlived the monitor period (``monitor_period``).

A paused update resumes with the next update, after a successful retry, or when its volume has returned.
All state is in the store, so a new leader continues the update.
"""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from swarm_agent.core.control.admission import must_be_free
from swarm_agent.core.control.controller import StepsTo
from swarm_agent.core.control.left_data import bookkeeping
from swarm_agent.core.control.orchestrator import dependencies, protection, update_verdict, upgrades, verdict
from swarm_agent.core.control.orchestrator.slot import keeps_apart_from_itself
from swarm_agent.core.control.orchestrator.slot_index import SlotIndex
from swarm_agent.core.control.orchestrator.update_placement import GRACE, UNPLACED, classify_unplaced
from swarm_agent.core.control.orchestrator.update_progress import UpdateProgress, measure_progress
from swarm_agent.core.control.orchestrator.update_takeover import get_settings
from swarm_agent.core.control.references import dealt_with, must_be_kept
from swarm_agent.core.control.replica_count import keep_live_count
from swarm_agent.core.control.revisions import carry_volumes, previous_of
from swarm_agent.core.control.rollback_protections import check_kept, keep_protections
from swarm_agent.core.control.service_changes import open_change
from swarm_agent.core.control.service_logins import assign_logins
from swarm_agent.core.control.slot_states import count_failures
from swarm_agent.core.control.tasks import make
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects import features
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.sentences import format_update_stop
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.change_records import ChangeKind, ChangeState, ServiceChange
from swarm_agent.core.objects.stored.records import Revision, Service, Task, UpdateStatus
from swarm_agent.core.store import View

FailedSlots = Mapping[int | str, verdict.Verdict]


def advance(tx: Transaction, service: Service, index: SlotIndex) -> StepsTo[list[int | str]]:
    """Take the steps that are due, and return the keys of the slots that got a new task."""
    if service.update_status is not None and service.update_status.is_paused:
        return []
    progress = measure_progress(tx, service, index)
    if not going(service):
        if not _needs_update(service, progress):
            return []
        service = _begin(tx, service)
        progress = measure_progress(tx, service, index)

    progress = yield from classify_unplaced(tx, service, index, progress)
    failed = update_verdict.find_failed_slots(tx, service, progress)
    found = update_verdict.judge_update(tx, service, failed, progress.total)
    if _act_on(tx, service, found) or found.holds_update:
        return []
    if progress.has_slots_left:
        return (yield from _replace_next(tx, service, index, progress, failed))
    if _is_over(tx, service, progress, failed):
        _complete(tx, service)
    return []


def await_jobs(tx: Transaction, service: Service) -> None:
    """Take steps 1 to 3 in place of ``advance``, while the new revision is held back."""
    if service.update_status is None:
        service = _begin(tx, service)
    if going(service):
        _act_on(tx, service, update_verdict.judge_held_update(tx.view, service, tx.now))


def resume(tx: Transaction, service: Service) -> Service:
    """Continue a paused update whose volume has returned, or whose failed slots work after a retry.

    Resuming stops the next old task, so each repetition of a broken release would otherwise cost a replica.
    """
    status = service.update_status
    if status is not None and status.awaits_volume:
        if not any(rule.blocks_resumption(tx.view, service) for rule in tx.extensions.update_rules):
            return _begin(tx, service, back=status.is_rollback)
        tx.wake(Key(KeyKind.SERVICE, service.id), tx.now + GRACE)
    elif status is not None and status.is_retried:
        found = verdict.judge_retry(tx.view, service, tx.now)
        if found.state == ChangeState.SUCCEEDED:
            return _begin(tx, service, back=status.is_rollback)
        service = verdict.store(tx, service, found)
        if found.has_failed:
            return _set_status(tx, service, replace(status, is_retried=False))
    return service


def _needs_update(service: Service, progress: UpdateProgress) -> bool:
    """Return whether a slot lacks a task of the current revision, or a node for the one that it has."""
    has_unplaced = any(slot.old and slot.task and not slot.task.node_id for slot in progress.slots)
    return progress.has_slots_left or (has_unplaced and service.update_status is None)


def _begin(tx: Transaction, service: Service, *, back: bool = False) -> Service:
    state, word = ("rollback_started", "rollback") if back else ("updating", "update")
    status = UpdateStatus(state=state, message=f"{word} in progress", started_at=tx.now)
    return _set_status(tx, service, status)


# --- after a failure ----------------------------------------------------------------------------------------
def _act_on(tx: Transaction, service: Service, found: verdict.Verdict) -> bool:
    """Store a verdict, and return whether the change has failed, so that the update has stopped."""
    service = verdict.store(tx, service, found)
    if service.change is None or not service.change.has_failed:
        return False
    _apply_failure_action(tx, service, service.change)
    return True


def _apply_failure_action(tx: Transaction, service: Service, failure: ServiceChange) -> None:
    """Roll back if the service asks for that, and it is possible and safe. Otherwise pause."""
    status, wants_rollback = service.update_status, get_settings(service).failure_action == "rollback"
    assert status is not None
    task = tx.view.tasks.get(failure.task_id)
    rules = tx.extensions.update_rules
    lacks_volume = task is not None and any(rule.blocks_task(tx.view, service, task) for rule in rules)
    before = previous_of(tx.view, service)
    if lacks_volume and not (wants_rollback and dependencies.has_older_task(tx.view, service)):
        # The old revision needs the volume too.
        _pause(tx, service, failure, replace(status, awaits_volume=True))
    elif not wants_rollback or status.is_rollback or before is None or service.previous_spec is None:
        _pause(tx, service, failure, status)
    elif risk := upgrades.describe_rollback_risk(tx.view, service, service.previous_spec):
        _pause(tx, service, failure, status, f", and is not rolled back, because {risk}")
    else:
        try:
            spec, warnings = _prepare_rollback(tx, service, service.previous_spec, before)
        except InvalidSpec as err:
            _pause(tx, service, failure, status, f", and cannot be rolled back: {err}")
        else:
            _roll_back(tx, service, failure, spec, before, "".join(f"; warning: {one}" for one in warnings))


def _pause(
    tx: Transaction, service: Service, failure: ServiceChange, status: UpdateStatus, note: str = ""
) -> None:
    state, word = ("rollback_paused", "rollback") if status.is_rollback else ("paused", "update")
    cause = verdict.get_update_cause(failure)
    message = format_update_stop(f"{word} paused", cause, note)
    status = replace(status, state=state, message=message, stored_cause=cause)
    _set_status(tx, _report_action(service, failure, message, note), status)


def _prepare_rollback(
    tx: Transaction, service: Service, previous: ServiceSpec, before: Revision
) -> tuple[ServiceSpec, list[str]]:
    """Return the spec to restore, and warnings. Raises InvalidSpec, as when another service has its port."""
    must_be_kept(tx.view, before)
    spec, warnings = keep_protections(previous, service.spec)
    check_kept(spec, warnings)
    spec = keep_live_count(spec, service.spec, rollback=True)
    for check in (*tx.extensions.rollback_checks, must_be_free):
        check(tx.view, replace(service, spec=spec))
    return spec, warnings


def _roll_back(
    tx: Transaction, service: Service, failure: ServiceChange, spec: ServiceSpec, before: Revision, note: str
) -> None:
    """Return to the previous revision, as a change of its own. It cannot be rolled back in turn."""
    assert service.previous_spec is not None
    cause = verdict.get_update_cause(failure)
    spec, before = carry_volumes(tx.view, service, spec, before)
    if tx.view.revisions.get(before.id) is None:
        tx.put(before)
    status = UpdateStatus(
        state="rollback_started",
        message=format_update_stop("update rolled back", cause, note),
        started_at=tx.now,
        stored_cause=cause,
        note=note if tx.view.cluster and features.is_upgraded(tx.view.cluster.feature_level) else "",
    )
    restored = replace(
        service,
        spec=spec,
        revision_id=before.id,
        previous_spec=None,
        previous_revision_id="",
        tracked=dealt_with(tx.view, service.previous_spec),
        update_status=status,
    )
    restored = bookkeeping.record_undo(service, assign_logins(service, restored), tx.now)
    tx.put(open_change(_report_action(service, failure, status.message), restored, tx.now, ChangeKind.UNDO))
    tx.more(Key(KeyKind.SERVICE, service.id))


def _report_action(service: Service, failure: ServiceChange, message: str, note: str = "") -> Service:
    """Give the failed record the update's message. That omits a task's error, so an exit gets the note."""
    if failure.cause == Cause.TASK_ENDED:
        message = failure.message + (note and f"; the update is paused{note}")
    return replace(service, change=replace(failure, message=message))


# --- the next slots -----------------------------------------------------------------------------------------
def _replace_next(
    tx: Transaction, service: Service, index: SlotIndex, progress: UpdateProgress, failed: FailedSlots
) -> StepsTo[list[int | str]]:
    """Create as many new tasks as the parallelism allows. With stop-first, they are only prepared for now."""
    status, settings, key = service.update_status, get_settings(service), Key(KeyKind.SERVICE, service.id)
    assert status is not None
    # Only older work counts, because later work may need the new revision.
    if protection.is_needed(tx, service, key, before=status.started_at):
        return []
    in_flight, ends = _survey_turns(progress, failed)
    resting = [at + settings.delay for at in ends if at + settings.delay > tx.now]
    resting += progress.list_delay_ends(settings.delay, tx.now)
    if resting:
        tx.wake(key, min(resting))
    room = max(0, settings.parallelism - in_flight - len(resting)) if settings.parallelism else None
    free = (
        (slot_key, old)
        for slot_key, old in _list_in_order(index, progress)
        if not any(protection.must_wait(tx, service, task, key) for task in old)
    )
    starts_first, keys = settings.order == "start-first", []
    # With start-first, the new task runs next to the old one, which counts if the number per node is limited.
    counts_old = starts_first and is_limited_per_node(service)
    for slot_key, old in itertools.islice(free, room):
        placed = [task for task in old if task.node_id]
        for task in () if counts_old else placed:
            tx.discount(task)
        cause = UNPLACED if old and not placed else "update"
        make(tx, service, slot_key, ready=not (starts_first and old), cause=cause)
        tx.updating.pop(service.id, None)
        keys.append(slot_key)
        yield None
    return keys


def _list_in_order(index: SlotIndex, progress: UpdateProgress) -> Iterator[tuple[int | str, list[Task]]]:
    """Yield the slots that need a new task, with their old ones.

    Slots where nothing runs come first. Otherwise, an update or rollback that interrupts another would stop
    healthy tasks in addition to those already stopped.
    """
    left, older = {slot.key: slot.old for slot in progress.slots if slot.needs_task}, progress.older
    down = {key for key, old in left.items() if not any(t.status.state == TaskState.RUNNING for t in old)}
    down.update(key for key in index.idle if key in older)
    every = heapq.merge(sorted(left), (key for key in index.list_older() if key in older))
    for key in itertools.chain(sorted(down), (key for key in every if key not in down)):
        yield key, left[key] if key in left else [older[key]]


def _survey_turns(progress: UpdateProgress, failed: FailedSlots) -> tuple[int, list[int]]:
    """Return how many of ``progress.slots`` the update still waits for, and when the other turns ended."""
    ends = [
        slot.reached_at or (failed[slot.key].stalled_at if slot.key in failed else 0)
        for slot in progress.slots
        if slot.is_tried and (slot.reached_at or slot.task is not None)
    ]
    ended = [at for at in ends if at]
    return len(ends) - len(ended), ended


# --- the end ------------------------------------------------------------------------------------------------
def _is_over(tx: Transaction, service: Service, progress: UpdateProgress, failed: FailedSlots) -> bool:
    """Return whether each slot has failed or only has its new task, and the monitor period is over.

    A slot that has crashed must recover first, so that its next crash still has the failure action.
    """
    in_flight, ends = _survey_turns(progress, failed)
    others = [(slot, slot.task) for slot in progress.slots if slot.task and slot.key not in failed]
    if in_flight or any(slot.old for slot, _ in others):
        return False
    starts, monitor = [*ends, *progress.running.values()], get_settings(service).monitor
    until = max(starts, default=0) + monitor
    if starts and _hides_errors(tx.view, service):
        until = max(until, min(starts) + monitor + verdict.MIN_MONITOR)
    if any(slot.is_tried and count_failures(tx.view, task, tx.now) for slot, task in others):
        until = max(until, tx.now + verdict.POLL)
    if tx.now < until:
        tx.wake(Key(KeyKind.SERVICE, service.id), until)
    return tx.now >= until


def _complete(tx: Transaction, service: Service) -> None:
    """Complete the update once the nodes have confirmed that its new tasks still run."""
    status = service.update_status
    assert status is not None
    tasks = tx.view.tasks.by("service", service.id)
    new = (task for task in tasks if task.ready and task.created_at >= status.started_at)
    found = verdict.judge_confirmations(tx.view, service, new, get_settings(service).monitor, tx.now)
    if found.state != ChangeState.SUCCEEDED:
        _act_on(tx, service, found)
        return
    state, word = ("rollback_completed", "rollback") if status.is_rollback else ("completed", "update")
    message = f"{word} completed"
    if get_rollback_reason(status):  # no failed task remains to show the cause
        message += f"; {status.message}"
    else:
        message += status.note
        status = replace(status, stored_cause=None)
    _set_status(tx, service, replace(status, state=state, message=message, completed_at=tx.now))


def _hides_errors(view: View, service: Service) -> bool:
    """Return whether it may be a route's backend, whose errors show only after its last old task's stop."""
    stack = service.spec.labels.get(STACK_LABEL)
    if not stack or get_settings(service).order != "start-first" or options(service.spec.labels).routes:
        return False
    return any(options(peer.spec.labels).routes for peer in view.services.by("stack", stack))


def _set_status(tx: Transaction, service: Service, status: UpdateStatus) -> Service:
    """An update that begins after its change was decided gets a new record."""
    changed = replace(service, update_status=status)
    changed = open_change(service, changed, tx.now)
    tx.put(changed)
    return changed


# --- what others ask ----------------------------------------------------------------------------------------
def going(service: Service) -> bool:
    """Return whether an update or rollback is in progress."""
    return service.update_status is not None and service.update_status.is_going


def is_unfinished(service: Service) -> bool:
    """Return whether an update or rollback is in progress or paused."""
    return going(service) or (service.update_status is not None and service.update_status.is_paused)


def get_rollback_reason(status: UpdateStatus) -> str:
    """Return why an update rolled itself back; "" if it did not, or if a task's end was the cause."""
    return status.cause.detail if status.state in ("rollback_started", "rollback_completed") else ""


def is_limited_per_node(service: Service) -> bool:
    """Return whether a node may have only a certain number of the service's tasks."""
    placement = service.spec.task_template.placement
    return bool(placement and placement.max_replicas) or keeps_apart_from_itself(service)
