"""Decides whether a service's change has worked. ``store`` writes that into its record, once.

The update's failure action, deployments and waiting clients only read the record. While an update replaces
tasks, ``update_verdict`` decides. At all other times ``judge`` does, by the first rule that applies:

1. The service is stopped: succeeded once its tasks have ended. A job with a schedule counts only in a run.
2. Its update is paused: failed, or pending if a user paused it.
3. It waits for a job that has failed: failed.
4. More of its slots have failed than ``max_failure_ratio`` allows, or all of them: failed. A slot fails if
   - its task does not run by its deadline (``deadlines``), or its node does not confirm that it runs; or
   - its tasks exit early ``MAX_FAILURES`` times in a row, one times out at its start, or they are given up.
     During the retry of a paused update, any exit counts.
5. Its requests fail (``route_errors``): pending while that is suspected, then failed unless it only warns.
6. A slot has no task that runs, or has crashed and not yet recovered (``recovery``): pending.
7. Its new tasks have outlived the monitor period and ``MIN_MONITOR`` (``monitor_period``), or have completed:
   succeeded. Tasks that ran before the change are not watched again, so a scaling down or a rollback to them
   succeeds at once.

Programs often exit until their database is up, so a new service's exits count once the services that were
deployed with it have started. All times come from the store, so a new leader reaches the same verdict.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control import route_errors
from swarm_agent.core.control.orchestrator import deadlines, dependencies, global_, monitor_period, stopping
from swarm_agent.core.control.orchestrator.restart import ended_at, has_failed, ran_long
from swarm_agent.core.control.orchestrator.update_placement import UNPLACED
from swarm_agent.core.control.orchestrator.update_takeover import get_settings
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.control.slot_states import (
    ServiceSlots,
    SlotState,
    StateReason,
    classify_slot,
    classify_slots,
    describe_exit,
)
from swarm_agent.core.control.tasks import live
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause, UpdateCause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.change_records import (
    ChangeEvidence,
    ChangeKind,
    ChangeState,
    ServiceChange,
)
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View, slot_index_key
from swarm_agent.shared.durations import duration_text

MAX_FAILURES = 3  # unless the restart policy has a limit
MIN_MONITOR = 5 * defaults.SECOND  # a shorter run is no evidence
RETRY_MONITOR = 10 * defaults.SECOND  # at least, because the first task of a crash loop runs like any other
POLL = defaults.SECOND  # for what no event announces, such as a recovery
_STARTING = (StateReason.STARTING, StateReason.NOT_LISTENING, StateReason.PULL_STALLED)
_CAUSES = {
    StateReason.TASK_FAILED: Cause.TASK_ENDED,
    StateReason.CRASH_LOOP: Cause.TASK_ENDED,
    StateReason.GIVEN_UP: Cause.TASK_ENDED,
    StateReason.NO_NODE: Cause.NO_NODE,
    StateReason.NOT_LISTENING: Cause.NOT_LISTENING,
    StateReason.DEPENDENCY: Cause.DEPENDENCY,
    StateReason.DEPENDENCY_FAILED: Cause.DEPENDENCY,
}


class Verdict(NamedTuple):
    """On a change, or on one of its slots."""

    state: ChangeState = ChangeState.PENDING
    reason: StateReason = StateReason.RUNNING
    task: Task | None = None  # its log may explain a failure or a delay
    message: str = ""  # of a failure, like the next two
    cause: str = ""
    route: str = ""
    evidence: ChangeEvidence = ChangeEvidence.NONE  # of a success
    until: int = 0  # of a pending one: when time alone may change it
    holds_update: bool = False  # no further task may be replaced until then
    requests: tuple[monitor_period.Request, ...] = ()  # the confirmations that it waits for
    stalled_at: int = 0  # of a failed slot in an update: since when its task is no longer awaited

    @property
    def has_failed(self) -> bool:
        return self.state == ChangeState.FAILED


def store(tx: Transaction, service: Service, verdict: Verdict) -> Service:
    """Write a decision into the pending record, and return the service as it is then."""
    if verdict.state == ChangeState.PENDING:
        monitor_period.request_confirmations(tx, verdict.requests)
        if verdict.until:
            tx.wake_by(Key(KeyKind.SERVICE, service.id), verdict.until)
        return service
    change = replace(get_change(service), state=verdict.state.value, decided_at=tx.now)
    if verdict.has_failed:
        change = replace(
            change,
            cause=_refine_cause(tx, service, verdict),
            reason=verdict.reason.value,
            message=verdict.message,
            task_id=verdict.task.id if verdict.task is not None else "",
            route=verdict.route,
        )
    service = replace(service, change=replace(change, evidence=verdict.evidence.value))
    tx.put(service)
    return service


def judge(view: View, service: Service, change: ServiceChange, now: int) -> Verdict:
    """Apply the rules to a service. It stays pending while its update replaces tasks."""
    status = service.update_status
    if service.stopped_at:
        is_over = stopping.has_stopped(view, service.id)
        return Verdict(ChangeState.SUCCEEDED) if is_over else Verdict(until=now + POLL)
    if options(service.spec.labels).schedule is not None and change.kind != ChangeKind.RUN:
        return Verdict(ChangeState.SUCCEEDED)
    if status is not None and (status.is_going or status.is_retried):
        return Verdict(reason=StateReason.UPDATING)
    if status is not None and status.is_paused:
        is_requested = status.cause.code == Cause.REQUESTED
        return Verdict(reason=StateReason.PAUSED) if is_requested else _recall_pause(view, service)
    state = classify_slots(view, service, now)
    if not state.is_settled and (failure := dependencies.describe_failure(view, service)):
        if now < change.opened_at + MIN_MONITOR and dependencies.awaits_retry(view, service):
            return Verdict(reason=StateReason.DEPENDENCY, until=now + POLL)
        return fail(StateReason.DEPENDENCY_FAILED, failure)
    if (last := state.failure) is not None:
        return fail(StateReason.GIVEN_UP, describe_exit(view, last, last.failures + 1), last)
    verdict = _SlotJudge(view, service, change, now).judge_all(state)
    if verdict.has_failed:
        return verdict
    requests = judge_requests(view, service, now)
    if requests is None or (verdict.state == ChangeState.PENDING and not requests.has_failed):
        return verdict
    return requests


def judge_retry(view: View, service: Service, now: int) -> Verdict:
    """Judge only the slots that the retry of a paused update tries. A success lets the update resume."""
    return _SlotJudge(view, service, get_change(service), now).judge_tried(classify_slots(view, service, now))


def judge_confirmations(
    view: View, service: Service, tasks: Iterable[Task], period: int, now: int
) -> Verdict:
    """Apply rule 7 to tasks whose period is over. It fails if a node does not confirm one by the deadline."""
    waiting = [task for task in tasks if not monitor_period.has_outlived(view, task, period, now)]
    for task in waiting:
        deadline = deadlines.get_wait_deadline(service, task.updated_at)
        if monitor_period.is_unanswered(task) and deadline.is_missed(now):
            text = (
                f"its node did not confirm within {duration_text(deadline.allowed)} that task {task.id} runs"
            )
            return fail(StateReason.UPDATE_FAILED, text, task)
    if waiting:
        return Verdict(until=now + POLL, requests=tuple((task, period) for task in waiting))
    return Verdict(ChangeState.SUCCEEDED, evidence=ChangeEvidence.STEADY)


# --- the slots ----------------------------------------------------------------------------------------------
class _SlotJudge:
    """Applies rules 4, 6 and 7 to a service whose tasks no update is replacing."""

    def __init__(self, view: View, service: Service, change: ServiceChange, now: int) -> None:
        self._view, self._service, self._change, self._now = view, service, change, now
        self._is_retry = service.update_status is not None and service.update_status.is_retried
        self._runs_once = service.job is not None or dependencies.runs_once(view, service)
        self._monitor = max(get_settings(service).monitor, RETRY_MONITOR if self._is_retry else 0)

    def judge_all(self, state: ServiceSlots) -> Verdict:
        slots = [self._select_own(slot) for slot in state.slots]
        # A slot that had no node before the change either does not count, if another one can serve.
        placed = [
            slot
            for slot in slots
            if slot.task.node_id or (slot.task.cause != UNPLACED and self._is_new(slot.task.created_at))
        ]
        current = [slot for slot in placed or slots if up_to_date(self._view, slot.working or slot.task)]
        if slots and not current:  # the update cannot begin, or has left out every slot
            deadline = deadlines.get_wait_deadline(self._service, self._change.opened_at)
            if self._service.update_status is None and not deadline.is_missed(self._now):
                return Verdict(reason=StateReason.NOT_APPLIED, until=deadline.at)
            return fail(StateReason.NOT_APPLIED, "no task was replaced")
        verdict = self._sum_up([self._judge_slot(slot) for slot in current], len(slots))
        if verdict.state == ChangeState.SUCCEEDED and self._lacks_tasks(state):
            return Verdict(reason=StateReason.NO_TASK, until=self._now + MIN_MONITOR)
        return verdict

    def judge_tried(self, state: ServiceSlots) -> Verdict:
        slots = [self._select_own(slot) for slot in state.slots]
        tried = [s for s in slots if (s.task.node_id or s.exit) and up_to_date(self._view, s.task)]
        return self._sum_up([self._judge_slot(slot) for slot in tried], len(slots))

    def _sum_up(self, verdicts: list[Verdict], total: int) -> Verdict:
        failed = [one for one in verdicts if one.has_failed]
        ratio = 0 if self._runs_once else get_settings(self._service).max_failure_ratio
        if exceeds_ratio(len(failed), total, ratio) or 0 < len(failed) == len(verdicts):
            return failed[0]
        if pending := [one for one in verdicts if one.state == ChangeState.PENDING]:
            until = min(filter(None, (one.until for one in pending)), default=0)
            is_due = all(one.requests for one in pending)  # so that the nodes are asked in one write
            requests = tuple(request for one in pending for request in one.requests) if is_due else ()
            return min(pending, key=lambda one: one.task is None)._replace(until=until, requests=requests)
        passed = [one for one in verdicts if not one.has_failed] or [Verdict(ChangeState.SUCCEEDED)]
        return max(passed, key=lambda one: one.evidence == ChangeEvidence.STEADY)

    def _judge_slot(self, slot: SlotState) -> Verdict:
        task, last = slot.working or slot.task, slot.exit
        if slot.is_resting or (self._runs_once and last and last.status.state == TaskState.COMPLETE):
            return Verdict(ChangeState.SUCCEEDED, slot.reason, evidence=ChangeEvidence.COMPLETED)
        if last is not None and self._has_too_many_exits(slot, last):
            # The change, such as new credentials or a retry, may end an earlier crash loop.
            until = self._change.opened_at + MIN_MONITOR
            if ended_at(last) < self._change.opened_at and self._now < until:
                return Verdict(reason=slot.reason, task=last, until=until)
            reason = StateReason.TASK_FAILED if self._is_retry else slot.reason
            return fail(reason, describe_exit(self._view, last, slot.failures), last)
        if slot.running is None:
            return self._judge_starting(slot)
        if slot.working is None or (last and not self._runs_once and self._is_crash(last)):
            return Verdict(reason=StateReason.TASK_FAILED, task=last, until=self._now + POLL)
        return Verdict() if self._runs_once else self._judge_running(task)

    def _has_too_many_exits(self, slot: SlotState, last: Task) -> bool:
        is_recent = ended_at(last) >= self._change.opened_at
        if slot.reason == StateReason.GIVEN_UP or (self._is_retry and is_recent):
            return True
        policy = defaults.restart(self._service.spec.task_template)
        # A policy with a limit gives up by itself, unless the attempts keep dropping out of its window.
        has_attempts = policy.max_attempts and not (policy.window and slot.failures > policy.max_attempts)
        if slot.running is not None or has_attempts:
            return False
        if slot.failures < MAX_FAILURES:
            return is_recent and last.status.err_cause == Cause.START_TIMEOUT
        return not self._is_excused(last)

    def _judge_starting(self, slot: SlotState) -> Verdict:
        task = slot.task
        culprit = task if task.awaits_port or (task.status.err and slot.exit is None) else slot.exit
        deadline = deadlines.find_deadline(self._view, self._service, task, self._change.opened_at, self._now)
        if not deadline.is_missed(self._now):
            return Verdict(reason=slot.reason, task=culprit, until=deadline.at)
        cause = f", because {slot.fault.cause}" if slot.fault is not None else ""
        return fail(
            slot.reason, f"a task did not start within {duration_text(deadline.allowed)}{cause}", culprit
        )

    def _judge_running(self, task: Task) -> Verdict:
        """Apply rule 7. A change that is only judged again asks for no confirmation."""
        is_new = self._is_new(max(task.created_at, task.status.started_at))
        period = max(self._monitor, MIN_MONITOR) if is_new else MIN_MONITOR
        until = task.running_since + period
        if self._now < until and task.status.ran_for < period:
            return Verdict(until=until)
        watched = [task] if self._change.is_pending and self._is_new(until) else []
        return judge_confirmations(self._view, self._service, watched, period, self._now)

    def _is_new(self, time: int) -> bool:
        return (time or self._now) >= self._change.since  # the tasks of this pass have no time yet

    def _is_crash(self, last: Task) -> bool:
        """After a long run, only the failure of a slot's first task counts, so that every wait ends."""
        is_first_failure = has_failed(last) and not last.attempt
        return self._is_new(ended_at(last)) and (is_first_failure or not ran_long(last, ended_at(last)))

    def _is_excused(self, last: Task) -> bool:
        """Return whether a service that was deployed with this new one is starting, or was at an exit."""
        stack = self._service.spec.labels.get(STACK_LABEL)
        if not stack or self._service.update_status is not None:
            return False
        for peer in self._view.services.by("stack", stack):
            change = get_change(peer)
            is_together = self._change.since <= change.opened_at and change.since <= self._change.opened_at
            if peer.id == self._service.id or not is_together or change.has_failed:
                continue
            for slot in classify_slots(self._view, peer, self._now).slots:
                is_later = slot.working is not None and ended_at(last) < slot.working.status.started_at
                if is_later or (change.is_pending and slot.reason in _STARTING):
                    return True
        return False

    def _lacks_tasks(self, state: ServiceSlots) -> bool:
        if defaults.is_global(self._service.spec):
            return not state.slots and next(global_.slot_keys(self._view, self._service), None) is not None
        return not state.is_settled if self._service.job is not None else len(state.slots) < state.desired

    def _select_own(self, slot: SlotState) -> SlotState:
        """Leave out an earlier revision's task that still runs, so that it hides no failure of a new one."""
        view, service = self._view, self._service
        if slot.running is None or up_to_date(view, slot.running):
            return slot
        tasks = view.tasks.by("slot", slot_index_key(service.id, slot.task.slot_key))
        own = [t for t in tasks if up_to_date(view, t) and (live(t) or self._is_new(ended_at(t)))]
        return classify_slot(view, service, own, self._now) if own else slot


# --- failures -----------------------------------------------------------------------------------------------
def fail(reason: StateReason, message: str, task: Task | None = None, cause: str = "") -> Verdict:
    return Verdict(ChangeState.FAILED, reason, task, message, cause or _CAUSES.get(reason, Cause.NO_PROGRESS))


def exceeds_ratio(failed: int, total: int, ratio: float) -> bool:
    return failed / max(1, total) > ratio


def judge_requests(view: View, service: Service, now: int) -> Verdict | None:
    """Apply rule 5; return None if nothing is suspected."""
    if (errors := service.route_errors) is not None and (failure := route_errors.describe_failure(service)):
        verdict = fail(StateReason.UPDATE_FAILED, failure, view.tasks.get(errors.task_id), Cause.ROUTE_ERRORS)
        return verdict._replace(route=errors.url)
    until = route_errors.get_decision_time(service)
    return Verdict(until=until, holds_update=True) if now < until else None


def _recall_pause(view: View, service: Service) -> Verdict:
    """Return the failure of a change that finds its update paused, as by ``data_hold``."""
    status = service.update_status
    assert status is not None
    code, task = status.cause.code, view.tasks.get(status.cause.task_id)
    if code == Cause.TASK_ENDED and task is not None:
        return fail(StateReason.TASK_FAILED, describe_exit(view, task), task)
    reason = StateReason(code) if code in (Cause.NO_NODE, Cause.NOT_LISTENING) else StateReason.UPDATE_FAILED
    return fail(reason, status.message, task, code)._replace(route=status.cause.route)


def _refine_cause(tx: Transaction, service: Service, verdict: Verdict) -> str:
    if verdict.cause == Cause.NOT_LISTENING and decoder.decode_ready_status(verdict.message) is not None:
        return Cause.READY_PATH.value  # nodes report both with one code
    is_held = service.update_status is None or not service.update_status.is_going
    if is_held and any(rule.awaits_decision(tx.view, service) for rule in tx.extensions.update_rules):
        return Cause.VOLUME_HELD.value
    return str(verdict.cause)


def get_update_cause(change: ServiceChange) -> UpdateCause:
    """Return a failed record as the status of its update shows it."""
    code = Cause.NOT_LISTENING.value if change.cause == Cause.READY_PATH else change.cause
    detail = "" if code == Cause.TASK_ENDED else change.message
    return UpdateCause(code=code, task_id=change.task_id, detail=detail, route=change.route)
