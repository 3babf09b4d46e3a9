"""Judges a change by the services that it concerns: applies thresholds to their states. Pure.

This is the only judge: ``results`` stores its verdicts on deployments, and ``outcome`` reports to clients.
A change has failed as soon as one service has, and has succeeded once all have. The first rule decides:

1. It is a job with a schedule: it does not count.
2. Its update was paused because of failures, or rolled itself back: failed.
3. A job that it waits for has failed: failed.
4. Its update is in progress or was paused on request, or its volume needs a decision: pending. So is a
   service that a client has stopped since, with a doubt. One that was stopped before does not count.
5. All slots have failed, or more than its ``max_failure_ratio`` allows: failed. A slot fails when its restart
   policy gives up, after ``MAX_FAILURES`` early exits in a row or one start timeout, or if it does not run
   by its deadline.
6. Its requests fail (``route_errors``): pending while that is suspected, then failed unless it only warns.
7. A new task has crashed: pending until its slot has recovered (``orchestrator.recovery``) or failed.
8. Its new tasks have run for its ``monitor`` period, or have completed: succeeded.
9. A success needs evidence from one task, or has a *doubt*. That is a steady run, or an exit with 0 in a job
   or in a service that has never kept running.

Programs often exit until their database is up, so a new service's exits count once the others have started.
A deployment that rolls back stays pending after a failure while that would interrupt an upgrade of data.
All times come from the store, so a new leader reaches the same verdict.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from swarm_agent.core.control import route_errors
from swarm_agent.core.control.orchestrator import global_
from swarm_agent.core.control.orchestrator.deadlines import find_deadline
from swarm_agent.core.control.orchestrator.dependencies import runs_once
from swarm_agent.core.control.orchestrator.restart import ended_at, has_failed, ran_long
from swarm_agent.core.control.orchestrator.update import get_rollback_reason, is_unfinished
from swarm_agent.core.control.orchestrator.update_placement import UNPLACED
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.control.slot_states import (
    SlotState,
    StateReason,
    classify_slot,
    describe_exit,
    is_slot_settled,
)
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.sentences import PAUSED_ON_REQUEST
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.stored.deployment_records import DeployedService, ServiceResult
from swarm_agent.core.objects.stored.records import Service, Stack, Task, UpdateStatus
from swarm_agent.core.store import View, slot_index_key
from swarm_agent.shared.durations import duration_text
from swarm_agent.stacks.deployments import history
from swarm_agent.stacks.deployments.restoration import (
    has_replaced_worker,
    was_changed_since,
)
from swarm_agent.stacks.deployments.service_state import (
    ServiceState,
    classify_service,
    classify_update,
    find_culprit,
    has_rolled_itself_back,
)
from swarm_agent.stacks.deployments.texts import format_failure

MAX_FAILURES = 3  # unless the restart policy has a limit
MIN_MONITOR = history.MIN_STEADY
EXITED = "it has exited with 0, although its previous release kept running"
STOPPED = "it was stopped before its result was known"
_STARTING = (StateReason.STARTING, StateReason.NOT_LISTENING, StateReason.PULL_STALLED)
_RETURNING = (StateReason.ROLLING_BACK, StateReason.ROLLED_BACK)
_CAUSES = {
    StateReason.TASK_FAILED: Cause.TASK_ENDED,
    StateReason.CRASH_LOOP: Cause.TASK_ENDED,
    StateReason.GIVEN_UP: Cause.TASK_ENDED,
    StateReason.NO_NODE: Cause.NO_NODE,
    StateReason.NOT_LISTENING: Cause.NOT_LISTENING,
    StateReason.DEPENDENCY: Cause.DEPENDENCY,
    StateReason.DEPENDENCY_FAILED: Cause.DEPENDENCY,
    StateReason.PAUSED: Cause.REQUESTED,
    StateReason.STOPPED: Cause.REQUESTED,
    StateReason.VOLUME_DECISION: Cause.VOLUME_HELD,
}


class DeploymentVerdict(NamedTuple):
    """``failure``: a sentence, if any. ``task``: the one whose log may explain a failure or a delay."""

    reason: StateReason = StateReason.RUNNING
    pending: bool = False
    failure: str = ""
    task: Task | None = None
    service: str = ""
    obstacle: str = ""  # what stays pending until a person acts
    started_at: int = 0  # of the last task that has started
    cause: str = ""  # the failure's ``Cause``
    route: str = ""  # the URL whose requests fail
    is_steady: bool = False  # a task has run steadily
    doubt: str = ""  # why a success or a stopped service has no evidence


def recall(view: View, service: str, result: ServiceResult) -> DeploymentVerdict:
    """Return a stored failure as a verdict. Its reason may be one that only a newer leader knows."""
    reason = StateReason(result.reason) if result.reason in tuple(StateReason) else StateReason.UPDATE_FAILED
    task = view.tasks.get(result.task_id)
    return DeploymentVerdict(
        reason, failure=result.message, task=task, service=service, cause=result.cause, route=result.route
    )


def judge(view: View, stack: Stack, now: int) -> DeploymentVerdict:
    """Judge a stack's running deployment, except for services whose containers were changed since."""
    deployment = stack.deployments[-1]
    own = [
        service
        for service in list_services(view, stack.id)
        if (name := service.spec.name or "") in deployment.before
        and not (service.stopped_at or was_changed_since(deployment, name, service))
    ]
    stranded = (  # ``explain_stranded`` has failed these as the deployment began
        recall(view, name, result)
        for name, one in deployment.services.items()
        if (result := one.result) and result.cause == Cause.NO_NODE and result.judged_at == result.since
        if name in deployment.before
    )
    verdict = next(stranded, None) or judge_services(view, own, deployment.at, now)
    if not verdict.failure:
        return verdict._replace(pending=verdict.pending or now < deployment.at + MIN_MONITOR)
    return verdict


def judge_services(
    view: View, services: Iterable[Service], since: int, now: int, asked_at: int = 0
) -> DeploymentVerdict:
    """``since``: the time of the change.

    ``asked_at``: the time of a later request that repeats it. A rollback before that is no failure.
    """
    changes = [(one, since) for one in services if not 0 < one.stopped_at <= max(since, asked_at)]
    verdicts = judge_each(view, changes, now, asked_at)
    return next((verdict for verdict in verdicts if verdict.failure), None) or min(
        (verdict for verdict in verdicts if verdict.pending),
        key=lambda v: (not v.obstacle, v.task is None, v.reason == StateReason.DEPENDENCY),
        default=DeploymentVerdict(),
    )


def judge_each(
    view: View, changes: Iterable[tuple[Service, int]], now: int, asked_at: int
) -> list[DeploymentVerdict]:
    """Return the verdict on each service without a schedule. ``changes``: with the times of their changes."""
    judged = []
    # Jobs come first, because other services may have failed because of them.
    for service, since in sorted(changes, key=lambda c: (not runs_once(view, c[0]), c[0].spec.name)):
        if options(service.spec.labels).schedule is None:
            once = runs_once(view, service)
            if service.stopped_at:
                verdict = DeploymentVerdict(StateReason.STOPPED, pending=True, obstacle="it was stopped")
                verdict = verdict._replace(doubt=STOPPED)
            elif was_undone(service, max(since, asked_at)):
                verdict = explain_stopped_update(view, service, classify_service(view, service, now))
            else:
                verdict = _judge_service(view, service, since, now, once=once)
            judged.append((service, blame(verdict, service.spec.name or "", verdict.failure, is_job=once)))
    starting = any(v.pending and v.reason in _STARTING for _, v in judged)
    started_at = max((v.started_at for _, v in judged if not v.failure), default=0)
    verdicts = []
    for service, verdict in judged:
        loops = verdict.reason == StateReason.CRASH_LOOP and service.update_status is None
        excused = loops and verdict.task is not None and (starting or ended_at(verdict.task) < started_at)
        verdicts.append(verdict._replace(pending=True, failure="", cause="") if excused else verdict)
    return verdicts


def blame(
    verdict: DeploymentVerdict, service: str, failure: str, *, is_job: bool = False
) -> DeploymentVerdict:
    """Return the verdict with its service and, if ``failure`` is not empty, with a sentence and a cause."""
    if not failure:
        return verdict._replace(service=service)
    cause = verdict.cause or get_cause(verdict.reason)
    if cause == Cause.NOT_LISTENING and decoder.decode_ready_status(failure) is not None:
        cause = Cause.READY_PATH  # nodes report both with one code
    failure = format_failure(service, failure, is_job=is_job)
    return verdict._replace(service=service, failure=failure, cause=cause)


def get_cause(reason: StateReason) -> str:
    """Return the cause of a failure that has no other than this reason."""
    return _CAUSES.get(reason, Cause.NO_PROGRESS)


def explain_return(
    view: View, stack: Stack, service: Service, since: int, now: int
) -> DeploymentVerdict | None:
    """Return the failure of a release that the service no longer runs, if it has gone back from it."""
    name = service.spec.name or ""
    former = next((one for one in reversed(stack.deployments) if one.at < since), None)
    state = former.services.get(name) if former is not None else None
    earlier = history.list_revisions(view, service, state) if state is not None else set()
    if service.revision_id not in earlier:
        return None
    if was_undone(service, since):
        return explain_undone(view, service, now)
    verdict = DeploymentVerdict(StateReason.ROLLED_BACK, cause=Cause.REQUESTED)
    if classify_update(service) in _RETURNING and not has_rolled_itself_back(service):
        return blame(verdict, name, "it was rolled back on request")
    # A later rotation has replaced the status of the rollback.
    is_rotated = service.previous_revision_id in earlier - {service.revision_id}
    return blame(verdict, name, "it has returned to its earlier release") if is_rotated else None


def explain_undone(view: View, service: Service, now: int) -> DeploymentVerdict:
    """Return the failure of a service that has rolled itself back."""
    verdict = explain_stopped_update(view, service, classify_service(view, service, now))
    return blame(verdict, service.spec.name or "", verdict.failure)


def explain_unfinished(view: View, service: Service, since: int, now: int) -> DeploymentVerdict:
    """Judge a release that is being replaced: it has also failed if a task is at fault and none works."""
    verdict = judge_services(view, [service], since, now, now + 1)
    task = verdict.task
    if verdict.failure or task is None or task.revision_id != service.revision_id:
        return verdict
    if any(is_slot_settled(view, slot) for slot in classify_service(view, service, now).slots):
        return verdict
    if has_failed(task):
        reason, text = StateReason.TASK_FAILED, describe_exit(view, task)
    else:
        reason, text = classify_stalled(view, task), task.status.err or task.status.message
    return blame(DeploymentVerdict(reason, task=task), verdict.service, f"no new task has worked: {text}")


def explain_stranded(view: View, service: Service, new: DeployedService) -> DeploymentVerdict | None:
    """Return the failure of a release whose constraints take a running global service off every node.

    It would have no task that could fail. Nodes that are down or drained count, because they may return.
    """
    constraints = defaults.constraints(new.spec.task_template)
    if (
        not defaults.is_global(new.spec)
        or service.job is not None
        or constraints == defaults.constraints(service.spec.task_template)
        or not any(task.ready for task in view.tasks.by("service", service.id))
        or any(node_matches(constraints, node) for node in view.nodes.all())
    ):
        return None
    verdict = DeploymentVerdict(StateReason.NO_NODE)
    return blame(verdict, service.spec.name or "", "no node matches its new placement constraints")


def judge_current_run(view: View, service: Service, now: int) -> DeploymentVerdict:
    """Judge a job's current run, also if it has a schedule."""
    assert service.job is not None
    name = service.spec.name or ""
    verdict = _judge_service(view, service, service.job.last_execution, now, once=True)
    return blame(verdict, name, verdict.failure or verdict.obstacle, is_job=True)


def was_undone(service: Service, since: int) -> bool:
    status = service.update_status
    return status is not None and status.started_at >= since and has_rolled_itself_back(service)


def explain_stopped_update(view: View, service: Service, state: ServiceState) -> DeploymentVerdict:
    """Name the cause of an update that was paused by failures, or has rolled itself back."""
    status = service.update_status or UpdateStatus(state="", message="")
    task = find_culprit(view, service, state)
    # A completed rollback keeps only causes other than an exit.
    is_forgotten = state.update == StateReason.ROLLED_BACK and not get_rollback_reason(status)
    if task is not None and has_failed(task) and (status.cause.code == Cause.TASK_ENDED or is_forgotten):
        return DeploymentVerdict(StateReason.TASK_FAILED, failure=describe_exit(view, task), task=task)
    stop = status.cause
    return DeploymentVerdict(
        classify_stalled(view, task), failure=status.message, task=task, cause=stop.code, route=stop.route
    )


def classify_stalled(view: View, task: Task | None) -> StateReason:
    """Return why an update failed whose task did not exit. A stopped task has lost its message."""
    if task is not None and not task.node_id:
        return StateReason.NO_NODE
    if task is None or task.status.container is None or task.status.started_at or has_failed(task):
        return StateReason.UPDATE_FAILED
    revision = view.revisions.get(task.revision_id)
    was_waiting = task.status.state.terminal and revision is not None and revision.http_port
    return StateReason.NOT_LISTENING if task.awaits_port or was_waiting else StateReason.UPDATE_FAILED


def _judge_service(view: View, service: Service, since: int, now: int, *, once: bool) -> DeploymentVerdict:
    state = classify_service(view, service, now)
    if state.update == StateReason.UPDATE_FAILED:
        return explain_stopped_update(view, service, state)
    if state.reason == StateReason.DEPENDENCY_FAILED:
        return DeploymentVerdict(state.reason, failure=state.obstacle)
    if state.reason == StateReason.VOLUME_DECISION:
        return DeploymentVerdict(state.reason, pending=True, obstacle=state.obstacle)
    if state.update == StateReason.PAUSED:
        return DeploymentVerdict(state.reason, pending=True, obstacle=f"its update was {PAUSED_ON_REQUEST}")
    if is_unfinished(service):
        return DeploymentVerdict(state.reason, pending=True, task=find_culprit(view, service, state))
    if state.failure is not None:
        cause = describe_exit(view, state.failure, state.failure.failures + 1)
        return DeploymentVerdict(StateReason.GIVEN_UP, failure=cause, task=state.failure)
    verdict = _judge_slots(view, service, state, since, now, once=once)
    return verdict if verdict.failure else _judge_requests(view, service, now) or verdict


def _judge_requests(view: View, service: Service, now: int) -> DeploymentVerdict | None:
    if service.route_errors is not None and (failure := route_errors.describe_failure(service)):
        task = view.tasks.get(service.route_errors.task_id)
        verdict = DeploymentVerdict(StateReason.UPDATE_FAILED, failure=failure, task=task)
        return verdict._replace(cause=Cause.ROUTE_ERRORS, route=service.route_errors.url)
    return DeploymentVerdict(pending=True) if now < route_errors.get_decision_time(service) else None


def _judge_slots(
    view: View, service: Service, state: ServiceState, since: int, now: int, *, once: bool
) -> DeploymentVerdict:
    slots = [_select_own(view, service, slot, since, now) for slot in state.slots]
    # A slot that had no node before the change either does not count, if another one can serve.
    placed = [s for s in slots if s.task.node_id or (s.task.cause != UNPLACED and s.task.created_at >= since)]
    current = [slot for slot in placed or slots if up_to_date(view, slot.working or slot.task)]
    verdicts = [_judge_slot(view, service, slot, since, now, once=once) for slot in current]
    failed = [verdict for verdict in verdicts if verdict.failure]
    tolerated = 0 if once else defaults.update(service.spec.update_config).max_failure_ratio
    if failed and (len(failed) > tolerated * len(slots) or len(failed) == len(verdicts)):
        return failed[0]
    if waiting := [verdict for verdict in verdicts if verdict.pending]:
        return min(waiting, key=lambda verdict: verdict.task is None)
    if slots and not current:  # the update has not begun, or has left out every slot
        deadline = options(service.spec.labels).progress_deadline
        if service.update_status is None and not 0 < deadline <= now - since:
            return DeploymentVerdict(StateReason.NOT_APPLIED, pending=True)
        return DeploymentVerdict(StateReason.NOT_APPLIED, failure="no task was replaced")
    if _lacks_tasks(view, service, state):
        return DeploymentVerdict(StateReason.NO_TASK, pending=True)
    return _sum_up(service, [verdict for verdict in verdicts if not verdict.failure])


def _sum_up(service: Service, slots: list[DeploymentVerdict]) -> DeploymentVerdict:
    """Return the success of a service, with the best evidence among its slots."""
    if not slots:
        why = "no available node matches it" if defaults.is_global(service.spec) else "it was scaled to 0"
        return DeploymentVerdict(doubt=f"no task has worked, and {why}")
    best = max(slots, key=lambda verdict: (verdict.is_steady, not verdict.doubt))
    return best._replace(started_at=max(verdict.started_at for verdict in slots))


def _lacks_tasks(view: View, service: Service, state: ServiceState) -> bool:
    if defaults.is_global(service.spec):
        return not state.slots and next(global_.slot_keys(view, service), None) is not None
    return not state.is_settled if service.job is not None else len(state.slots) < state.desired


def _select_own(view: View, service: Service, slot: SlotState, since: int, now: int) -> SlotState:
    """Leave out an earlier revision's task that still runs, so that it hides no failure of the new ones."""
    if slot.running is None or up_to_date(view, slot.running):
        return slot
    tasks = view.tasks.by("slot", slot_index_key(service.id, slot.task.slot_key))
    own = [task for task in tasks if task.created_at >= since and up_to_date(view, task)]
    return classify_slot(view, service, own, now) if own else slot


def _judge_slot(
    view: View, service: Service, slot: SlotState, since: int, now: int, *, once: bool
) -> DeploymentVerdict:
    task, last = slot.working or slot.task, slot.exit
    if slot.is_resting or (once and last is not None and last.status.state == TaskState.COMPLETE):
        has_quit = not once and slot.reason == StateReason.COMPLETED and has_replaced_worker(view, service)
        return DeploymentVerdict(doubt=EXITED if has_quit else "")
    if slot.working is not None:
        return _judge_running(service, task, last, since, now, once=once)
    limited = defaults.restart(service.spec.task_template).max_attempts
    timed_out = last is not None and last.status.err_cause == Cause.START_TIMEOUT and ended_at(last) >= since
    loops = (slot.failures >= MAX_FAILURES or timed_out) and not limited and slot.running is None
    # The change, such as new credentials, may end an earlier crash loop.
    is_recent = last is not None and (ended_at(last) >= since or now >= since + MIN_MONITOR)
    if last is not None and (slot.reason == StateReason.GIVEN_UP or (loops and is_recent)):
        return DeploymentVerdict(slot.reason, failure=describe_exit(view, last, slot.failures), task=last)
    culprit = task if task.awaits_port or (task.status.err and last is None) else last
    deadline = find_deadline(view, service, task, max(since, get_change(service).opened_at), now)
    if slot.running is not None or not deadline.is_missed(now):
        return DeploymentVerdict(slot.reason, pending=True, task=culprit)
    allowed = duration_text(deadline.allowed)
    cause = f", because {slot.fault.cause}" if slot.fault is not None else ""
    return DeploymentVerdict(
        slot.reason, failure=f"a task did not start within {allowed}{cause}", task=culprit
    )


def _judge_running(
    service: Service, task: Task, last: Task | None, since: int, now: int, *, once: bool
) -> DeploymentVerdict:
    """Judge a slot whose task runs. ``last``: its last early exit."""
    verdict = DeploymentVerdict(started_at=task.status.started_at)
    if last is not None and not once and _counts_as_crash(last, since):
        return verdict._replace(reason=StateReason.TASK_FAILED, pending=True, task=last)
    is_new = max(task.created_at, task.status.started_at) >= since
    if once or (is_new and not _is_steady(service, task, now)):
        return verdict._replace(pending=True)
    if is_new or now - task.status.started_at >= MIN_MONITOR:
        return verdict._replace(is_steady=True)
    return verdict._replace(doubt="its task has only just started")


def _counts_as_crash(last: Task, since: int) -> bool:
    """After a long run, only the failure of a slot's first task counts, so that every wait ends."""
    is_first_failure = has_failed(last) and not last.attempt
    return ended_at(last) >= since and (is_first_failure or not ran_long(last, ended_at(last)))


def _is_steady(service: Service, task: Task, now: int) -> bool:
    """A node's report may be late and its clock may be off, so the time of storing it counts too."""
    back = service.update_status is not None and service.update_status.state.startswith("rollback")
    monitor = defaults.update(service.spec.rollback_config if back else service.spec.update_config).monitor
    return now - task.status.started_at >= monitor and now - task.updated_at >= MIN_MONITOR
