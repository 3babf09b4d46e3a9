"""Classifies the slots of a service. Other code only formats or applies thresholds. Pure.

The first rule that applies to the slot's newest live task decides:

1. There is none, or the slot of a job is over: completed, given up or empty.
2. It runs: working, unless it is in a crash loop.
3. An operation on its volume holds it, or it waits out a long restart delay after a success: no fault.
4. Its node is lost, no node accepts it, it has an error, or its predecessor failed: a fault after ``GRACE``.
5. It is pulled or started, or waits for its port or another task: a fault after ``START_GRACE``.

A slot is in a *crash loop* after ``CRASH_LOOP`` early exits in a row, until it has recovered
(``orchestrator.recovery``) or a task has run for a minute.

All times come from the tasks, so an unchanged deployment or a new leader hides nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

from swarm_agent.core.control.first_health import suggest_longer_start
from swarm_agent.core.control.orchestrator import dependencies, jobs, recovery
from swarm_agent.core.control.orchestrator.restart import carry_failures, ended_at, has_exited, has_failed
from swarm_agent.core.control.orchestrator.retry import has_given_up
from swarm_agent.core.control.orchestrator.slot import completed, decisive, newest
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.control.tasks import group_by_slot, is_fenced, live, lost_node
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.redaction import redact
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View, slot_index_key

GRACE = 30 * defaults.SECOND
START_GRACE = 5 * MINUTE
CRASH_LOOP = 2  # early exits in a row
TIMER_DELAY = 30 * defaults.SECOND  # a restart delay from which a successful exit counts as intended


class StateReason(StrEnum):
    """Why a slot, a service or a change is in its state. The manual lists the values."""

    RUNNING = "running"
    COMPLETED = "completed"
    IDLE = "idle"
    STARTING = "starting"
    NOT_LISTENING = "not_listening"
    STOPPING = "stopping"
    VOLUME_HELD = "volume_held"
    DEPENDENCY = "dependency"
    DEPENDENCY_FAILED = "dependency_failed"
    NO_TASK = "no_task"
    NO_NODE = "no_node"
    NODE_LOST = "node_lost"
    NODE_IMPAIRED = "node_impaired"
    PULL_STALLED = "pull_stalled"
    TASK_FAILED = "task_failed"
    CRASH_LOOP = "crash_loop"
    GIVEN_UP = "given_up"
    # of a service
    STOPPED = "stopped"
    UPDATING = "updating"
    UPDATE_FAILED = "update_failed"
    PAUSED = "paused"
    ROLLING_BACK = "rolling_back"
    ROLLED_BACK = "rolled_back"
    VOLUME_DECISION = "volume_decision"
    # of a change
    NOT_APPLIED = "not_applied"
    SUPERSEDED = "superseded"


class SlotFault(NamedTuple):
    since: int
    cause: str
    host: str = ""  # the lost or impaired host that the slot's task was on
    grace: int = GRACE

    def is_due(self, now: int) -> bool:
        return now - self.since >= self.grace


class SlotState(NamedTuple):
    """``reason`` and ``fault`` concern ``task``. An older task may run beside it, as with start-first."""

    reason: StateReason
    task: Task
    fault: SlotFault | None = None  # it may not be due yet
    exit: Task | None = None  # the last early exit, unless the slot has recovered
    failures: int = 0  # early exits in a row, up to ``exit``
    running: Task | None = None  # the newest task that runs on a reachable node
    working: Task | None = None  # the same, if it is in no crash loop

    @property
    def is_in_crash_loop(self) -> bool:
        return self.failures >= CRASH_LOOP and self.reason != StateReason.GIVEN_UP

    @property
    def is_resting(self) -> bool:
        """Whether its task has succeeded, and is restarted much later or never."""
        return self.reason in (StateReason.COMPLETED, StateReason.IDLE)


class ServiceSlots(NamedTuple):
    """``desired``: slots or, of a job, completions.

    Unlike in Docker, a node counts for a global service while its task waits for a restart or was given up.
    """

    slots: list[SlotState]  # without empty ones; of a job, those of its current run
    unsettled: list[SlotState]
    desired: int
    is_settled: bool  # all slots work or rest with the current revision; of a job: its run is over
    failure: Task | None = None  # of a job whose run has failed for good: its last failed task


def classify_slots(view: View, service: Service, now: int) -> ServiceSlots:
    tasks = list_current_run(service, view.tasks.by("service", service.id))
    every = [classify_slot(view, service, slot, now) for slot in group_by_slot(tasks).values()]
    slots = [slot for slot in every if slot.reason != StateReason.NO_TASK]
    is_global, failure = defaults.is_global(service.spec), None
    if service.job is not None:
        desired = len(slots) if is_global else defaults.job(service.spec).total
        unsettled = [slot for slot in slots if not slot.is_resting]
        is_over = jobs.waits_for_its_time(service) or jobs.finished(service, tasks)
        if is_over and len(slots) - len(unsettled) < desired:
            ended = (slot.task for slot in every if not slot.is_resting)
            failure = max(ended, key=lambda task: (has_failed(task), ended_at(task)), default=None)
        return ServiceSlots(slots, unsettled, desired, is_over, failure)
    unsettled = [slot for slot in slots if not is_slot_settled(view, slot)]
    if not is_global:
        desired = defaults.replicas(service.spec)
        return ServiceSlots(slots, unsettled, desired, len(slots) - len(unsettled) >= desired)
    # A node where it has completed no longer counts.
    unsettled = [slot for slot in unsettled if slot.reason != StateReason.COMPLETED]
    desired = sum(slot.reason != StateReason.COMPLETED for slot in slots)
    return ServiceSlots(slots, unsettled, desired, bool(slots) and not unsettled)


def list_current_run(service: Service, tasks: Iterable[Task]) -> list[Task]:
    """Leave out the tasks that are being removed, and those of a job's earlier runs."""
    run = service.job.iteration if service.job is not None else None
    return [t for t in tasks if t.desired_state != TaskState.REMOVE and run in (None, t.iteration)]


def is_slot_settled(view: View, slot: SlotState) -> bool:
    task = slot.task if slot.is_resting else slot.working
    return task is not None and up_to_date(view, task)


def classify_slot(view: View, service: Service, slot: list[Task], now: int) -> SlotState:
    """``slot``: its tasks; for a job, those of one run."""
    alive = [task for task in slot if live(task)]
    if service.job is not None and (done := [t for t in slot if t.status.state == TaskState.COMPLETE]):
        return SlotState(StateReason.COMPLETED, done[0])
    if not alive:
        return _classify_ended(view, service, slot)
    task = alive[0] if len(alive) == 1 else newest(alive)
    up = [
        t
        for t in alive
        if t.status.state == TaskState.RUNNING
        and not (lost_node(view.nodes.get(t.node_id)) or is_fenced(view, t))
    ]
    up.sort(key=lambda one: -one.created_at)
    running = up[0] if up else None
    working = next((one for one in up if count_failures(view, one, now) < CRASH_LOOP), None)
    failures = count_failures(view, task, now)
    exits = _list_exits(task, slot) if failures else []
    if has_exited(task):
        exits, failures = [*exits, task], failures + 1
    if task is working:
        reason, fault = StateReason.RUNNING, None
    else:
        reason, fault = _find_fault(view, service, task, slot, exits, failures, now)
    return SlotState(reason, task, fault, exits[-1] if exits else None, failures, running, working)


def count_failures(view: View, task: Task, now: int) -> int:
    """Return the early exits in a row before a task; 0 if it has recovered, or they were intended."""
    if not task.failures or not carry_failures(task, now):
        return 0
    slot = list(view.tasks.by("slot", slot_index_key(task.service_id, task.slot_key)))
    exits = _list_exits(task, slot)
    is_intended = bool(exits) and _is_periodic(view, exits[-1])
    return 0 if is_intended or recovery.find_recovery(view, task, slot, now) else task.failures


def _classify_ended(view: View, service: Service, slot: list[Task]) -> SlotState:
    last = decisive(service, slot)
    if service.job is not None:
        given_up = has_failed(last) and all(task.status.state.terminal for task in slot)
    else:
        given_up = has_given_up(view, service, slot)
    if given_up:
        fault = SlotFault(ended_at(last), describe_exit(view, last), grace=0)
        return SlotState(StateReason.GIVEN_UP, last, fault, last, last.failures + 1)
    return SlotState(StateReason.COMPLETED if completed(service, slot) else StateReason.NO_TASK, last)


def _find_fault(
    view: View, service: Service, task: Task, slot: list[Task], exits: list[Task], failures: int, now: int
) -> tuple[StateReason, SlotFault | None]:
    if any(reason.cause == Cause.VOLUME_HELD for reason in task.reasons):
        return StateReason.VOLUME_HELD, None
    if now < task.start_after and any(_is_periodic(view, last) for last in _list_exits(task, slot)[-1:]):
        return StateReason.IDLE, None
    host = _find_faulty_host(view, task, slot)
    node = view.nodes.get(task.node_id)
    if task.node_id and lost_node(node):
        since = (node and node.status.since) or task.updated_at
        return StateReason.NODE_LOST, SlotFault(since, f"node {host} is down", host)
    if node is not None and task.status.state == TaskState.RUNNING and is_fenced(view, task):
        cause = f"its lease has expired, because the agent on {host} has not returned from a restart"
        return StateReason.NODE_LOST, SlotFault(node.updated_at, cause, host)
    if not task.node_id and task.reasons and not _is_stopping(view, slot):
        # Messages are cut, so what excludes the nodes that the task could use comes first.
        ordered = sorted(task.reasons, key=lambda one: (one.code == "constraints", one.code == "ready"))
        reasons = "; ".join(f"{one.text} ({one.best})" if one.best else one.text for one in ordered)
        return StateReason.NO_NODE, SlotFault(task.created_at, f"there is no suitable node: {reasons}", host)
    if exits:
        since = ended_at(exits[0]) if exits[0].status.started_at else exits[0].created_at
        reason = StateReason.CRASH_LOOP if failures >= CRASH_LOOP else StateReason.TASK_FAILED
        return reason, SlotFault(since, describe_exit(view, exits[-1], failures), host)
    return _find_delay(view, service, task, slot, host)


def _find_delay(
    view: View, service: Service, task: Task, slot: list[Task], host: str
) -> tuple[StateReason, SlotFault]:
    began, status = max(task.created_at, task.start_after), task.status
    node = view.nodes.get(task.node_id)
    if node is not None and (condition := node.blocking_condition):
        return StateReason.NODE_IMPAIRED, SlotFault(began, f"on {host}, {condition.message}", host)
    # A failing check is normal while a program starts; the engine ends it in time.
    if status.err and status.err_cause != Cause.CHECK_FAILED:
        return StateReason.TASK_FAILED, SlotFault(began, describe_exit(view, task), host)
    detail = status.err or decoder.split_task_message(status.message)[1]
    if status.cause == Cause.PULL_STALLED:
        return StateReason.PULL_STALLED, SlotFault(began, f"on {get_host(view, task)}, {detail}")
    if task.desired_state == TaskState.READY and (waits := dependencies.unmet(view, service)):
        if failure := dependencies.describe_failure(view, service):
            return StateReason.DEPENDENCY_FAILED, SlotFault(began, failure)
        grace = GRACE if dependencies.awaits_missing(view, service) else START_GRACE
        return StateReason.DEPENDENCY, SlotFault(began, f"it {waits}", grace=grace)
    place = f" on {get_host(view, task)}" if task.node_id else ""
    if task.awaits_port:
        cause = f"a task{place} is still {status.message}"
        return StateReason.NOT_LISTENING, SlotFault(began, cause, grace=START_GRACE)
    if _is_stopping(view, slot):
        grace = START_GRACE + (defaults.container(service.spec.task_template).stop_grace_period or 0)
        return StateReason.STOPPING, SlotFault(began, "the previous task has not stopped", host, grace)
    cause = f"a task{place} is still {status.state.word}{detail and ': '}{detail}"
    return StateReason.STARTING, SlotFault(began, cause, grace=START_GRACE)


def describe_exit(view: View, task: Task, failures: int = 0) -> str:
    """Return such as ``a task failed 3 times in a row, last on host1, with "task: non-zero exit (1)"``."""
    verb = "ended" if task.status.state == TaskState.COMPLETE else "failed"
    host, advice = get_host(view, task), suggest_longer_start(task)
    place = f"{failures} times in a row, last on {host}," if failures > 1 else f"on {host}"
    error = f'"{redact(task.status.err or task.status.message)}"'
    result = "exit code 0" if verb == "ended" and not task.status.err else error
    return f"a task {verb} {place} with {result}{advice and f' ({advice})'}"


def get_host(view: View, task: Task) -> str:
    node = view.nodes.get(task.node_id or task.preset)
    return (node and node.description.hostname) or task.node_id or "no node"


def _list_exits(task: Task, slot: list[Task]) -> list[Task]:
    """Return the predecessors that make up the task's count of failures, oldest first."""
    if not task.failures:
        return []
    ended = (t for t in slot if t.id != task.id and has_exited(t))
    return sorted(ended, key=ended_at)[-task.failures :]


def _is_periodic(view: View, task: Task) -> bool:
    """Whether the task succeeded in a service that uses its restart delay as a timer."""
    revision = view.revisions.get(task.revision_id)
    if revision is None or task.status.state != TaskState.COMPLETE:
        return False
    return defaults.restart(revision.template).delay >= TIMER_DELAY


def _is_stopping(view: View, slot: list[Task]) -> bool:
    return any(
        not live(task) and not task.status.state.terminal and not _is_faulty(view, task) for task in slot
    )


def _is_faulty(view: View, task: Task) -> bool:
    node = view.nodes.get(task.node_id or task.preset)
    return node is not None and bool(lost_node(node) or node.blocking_condition)


def _find_faulty_host(view: View, task: Task, slot: list[Task]) -> str:
    """Look at the task and at the last one that had a node."""
    placed = max((t for t in slot if t.node_id and t.id != task.id), key=lambda t: t.created_at, default=task)
    if task.node_id and task.failures and has_failed(placed) and not _is_faulty(view, placed):
        return ""
    if task.node_id and view.nodes.get(task.node_id) is None:
        return task.node_id
    if _is_faulty(view, task):
        return get_host(view, task)
    return get_host(view, placed) if placed is not task and _is_faulty(view, placed) else ""
