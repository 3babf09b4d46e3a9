"""Classifies a service by its slots and its update. Docker's API has its own figures. Pure.

The first rule that applies gives the reason:

1. A client has stopped it. It then has no slots, and none is desired.
2. An update or rollback is paused or, unless a task waits for a decision about its volume, in progress.
3. A job that it waits for has failed, or a task waits for such a decision.
4. A slot is not settled: the reason of the one whose fault is most urgent.
5. Its last update was rolled back.
6. It runs, has completed or is idle.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from swarm_agent.core.control.orchestrator import dependencies, stopping
from swarm_agent.core.control.orchestrator.restart import ended_at, has_failed
from swarm_agent.core.control.orchestrator.update import get_rollback_reason
from swarm_agent.core.control.slot_states import SlotState, StateReason, classify_slots, count_failures
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View
from swarm_agent.data.findings import volume_data

STEADY = 10 * defaults.SECOND
_UPDATES = {
    "updating": StateReason.UPDATING,
    "rollback_started": StateReason.ROLLING_BACK,
    "rollback_completed": StateReason.ROLLED_BACK,
}
_UPDATE_WORDS: dict[StateReason | None, str] = {
    StateReason.UPDATING: "updating",
    StateReason.ROLLING_BACK: "rolling back",
    StateReason.PAUSED: "paused",
    StateReason.UPDATE_FAILED: "paused",
}
_STARTS = frozenset(
    (
        StateReason.STARTING,
        StateReason.NOT_LISTENING,
        StateReason.STOPPING,
        StateReason.DEPENDENCY,
        StateReason.NO_TASK,
    )
)


class ServiceSummary(msgspec.Struct, frozen=True, rename="pascal"):
    """A service's state as all views show it.

    ``state``: ``healthy``, ``starting``, ``updating``, ``rolling back``, ``paused``, ``degraded``,
    ``crash loop``, ``down``, ``completed``, ``idle``, ``stopping`` or ``stopped``; of a job also ``running``,
    ``scheduled`` or ``failed``. ``done`` of ``total`` slots run or have completed; of a job, have completed.
    The ``total`` of a stopped service is the count with which it will start.
    """

    state: str = ""
    done: int = 0
    total: int = 0


class ServiceState(NamedTuple):
    """``desired``: slots or, of a job, completions.

    Unlike in Docker, a node counts for a global service while its task waits for a restart or was given up.
    """

    reason: StateReason
    update: StateReason | None  # see ``classify_update``
    slots: list[SlotState]  # without empty ones; of a job, those of its current run
    desired: int
    is_settled: bool  # all slots work or rest with the current revision; of a job: its run is over
    obstacle: str  # describes rule 3
    failure: Task | None  # of a job whose run has failed for good: its last failed task

    @property
    def running(self) -> int:
        return sum(slot.running is not None for slot in self.slots)

    @property
    def resting(self) -> int:
        return sum(slot.is_resting for slot in self.slots)


def classify_service(view: View, service: Service, now: int) -> ServiceState:
    if service.stopped_at:
        halted = StateReason.STOPPED if stopping.has_stopped(view, service.id) else StateReason.STOPPING
        return ServiceState(halted, None, [], 0, True, "", None)
    slots, unsettled, desired, is_settled, failure = classify_slots(view, service, now)
    update = classify_update(service)
    reason, obstacle = _summarize(slots, unsettled, is_settled=is_settled), ""
    if update is not None and (update != StateReason.ROLLED_BACK or is_settled):
        reason = update
    if not is_settled and update in (None, StateReason.ROLLED_BACK):
        obstacle = dependencies.describe_failure(view, service)
        reason = StateReason.DEPENDENCY_FAILED if obstacle else reason
    if not (is_settled or obstacle) and update in (None, StateReason.ROLLED_BACK, StateReason.UPDATING):
        obstacle = volume_data.describe_decision(view, service)
        reason = StateReason.VOLUME_DECISION if obstacle else reason
    return ServiceState(reason, update, slots, desired, is_settled, obstacle, failure)


def summarize_service(service: Service, state: ServiceState, now: int) -> ServiceSummary:
    if service.stopped_at:
        count = defaults.replicas(service.spec) if defaults.is_replicated(service.spec) else 0
        return ServiceSummary(state.reason.value, 0, count)
    looping = sum(slot.is_in_crash_loop for slot in state.slots)
    if service.job is not None:
        return ServiceSummary(_name_job_state(service, state, looping, now), state.resting, state.desired)
    completed = sum(slot.reason == StateReason.COMPLETED for slot in state.slots)
    total = state.desired + (completed if defaults.is_global(service.spec) else 0)
    good = state.running + state.resting
    if state.update in _UPDATE_WORDS:
        word = _UPDATE_WORDS[state.update]
    elif looping:
        word = "crash loop" if looping >= state.desired else "degraded"
    elif good < total:
        word = "starting" if _is_starting(state, now) else "degraded" if good else "down"
    elif state.running:
        word = "running" if service.awaited else "healthy"
    else:
        word = "stopped" if not total else "completed" if completed >= total else "idle"
    return ServiceSummary(word, state.running + completed, total)


def _name_job_state(service: Service, state: ServiceState, looping: int, now: int) -> str:
    if state.failure is not None or state.obstacle:
        return "failed"
    if state.is_settled:
        return "completed" if options(service.spec.labels).schedule is None else "scheduled"
    if looping:
        return "crash loop"
    return "running" if state.running else "starting" if _is_starting(state, now) else "down"


def _is_starting(state: ServiceState, now: int) -> bool:
    """Return whether the missing tasks are on their way, and none has taken too long."""
    missing = [slot for slot in state.slots if slot.running is None and not slot.is_resting]
    is_late = any(slot.fault is not None and slot.fault.is_due(now) for slot in missing)
    return not (state.obstacle or is_late) and all(slot.reason in _STARTS for slot in missing)


def classify_update(service: Service) -> StateReason | None:
    """Return None if there was no update, or if it has completed."""
    status = service.update_status
    if status is not None and status.is_retried:
        return StateReason.UPDATING
    if status is not None and status.is_paused:
        return StateReason.PAUSED if status.cause.code == Cause.REQUESTED else StateReason.UPDATE_FAILED
    return None if status is None else _UPDATES.get(status.state)


def has_rolled_itself_back(service: Service) -> bool:
    """A rollback on request keeps the previous spec."""
    status = service.update_status
    return status is not None and status.state.startswith("rollback") and service.previous_spec is None


def is_serving(view: View, service: Service, state: ServiceState, now: int) -> bool:
    """Return whether every slot rests or has a steady task, of any revision: an update may be paused.

    The first task of a crash loop runs like any other, so a task counts only after ``STEADY``.
    """
    if service.job is not None or service.stopped_at:
        return state.is_settled and state.failure is None
    good = sum(slot.is_resting or _is_steady(view, slot.working, now) for slot in state.slots)
    return 0 < good == len(state.slots) if defaults.is_global(service.spec) else good >= state.desired


def _is_steady(view: View, task: Task | None, now: int) -> bool:
    return task is not None and now - task.status.started_at >= STEADY and not count_failures(view, task, now)


def find_culprit(view: View, service: Service, state: ServiceState) -> Task | None:
    """Return the task whose error and log best explain why the service or its last update does not work."""
    suspects = [slot.exit for slot in state.slots if slot.exit is not None]
    status = service.update_status
    if status is not None and (state.update == StateReason.UPDATE_FAILED or has_rolled_itself_back(service)):
        tasks = list(view.tasks.by("service", service.id))
        suspects += filter(None, [view.tasks.get(status.cause.task_id)])
        if state.update == StateReason.UPDATE_FAILED:
            suspects += (t for t in tasks if has_failed(t) and t.revision_id == service.revision_id)
        elif not get_rollback_reason(status):  # else the cause was no exit
            suspects += (t for t in tasks if has_failed(t) and t.revision_id != service.revision_id)
    waiting = (slot.task for slot in state.slots if slot.task.awaits_port)
    return max(suspects, key=ended_at, default=None) or next(waiting, None)


def _summarize(slots: list[SlotState], unsettled: list[SlotState], *, is_settled: bool) -> StateReason:
    if faults := [(s.fault.grace, s.fault.since, s.reason) for s in unsettled if s.fault is not None]:
        return min(faults)[2]
    if unsettled or not is_settled:
        return unsettled[0].reason if unsettled else StateReason.NO_TASK
    if any(slot.running for slot in slots):
        return StateReason.RUNNING
    return slots[0].reason if slots else StateReason.IDLE
