"""Whether and when an ended task is restarted, that is, followed by another.

Docker's restart policy decides whether: condition, attempts, window. Its delay is doubled with each consecutive early failure of the slot, up to a
maximum, with a jitter so that tasks that failed together do not restart together. All counts are stored in the tasks, so a new leader continues them.
"""

from __future__ import annotations

import zlib
from typing import NamedTuple

from swarm_agent.core.control.orchestrator.abandonment import is_abandoned
from swarm_agent.core.control.orchestrator.job_timeout import has_timed_out
from swarm_agent.core.control.tasks import is_ended_by_node
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.finishing import can_finish
from swarm_agent.core.objects.labels.options import RESTART_MAX_DELAY, options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.system.backoff import compute_backoff

STABLE = 60 * defaults.SECOND  # a task that ran this long is not in a crash loop
FIRST_DOUBLED = defaults.SECOND // 2  # the delay to double if the policy has none
NODE_FAULT_DELAY = defaults.SECOND  # at least, so that a failing node cannot cause a busy loop
JITTER = 0.1  # share of the delay that is subtracted at most


class PlannedRestart(NamedTuple):
    """The restart of a task."""

    at: int  # nanoseconds
    attempt: int
    failures: int


def restart(service: Service, task: Task, tasks: list[Task], now: int) -> PlannedRestart | None:
    """The restart of ``task``, which has ended; ``None`` if there is none. ``tasks``: all tasks of its slot; ``now``: nanoseconds."""
    if has_timed_out(task) or is_abandoned(service) or not _may(service, task, tasks):
        return None
    if not _is_of_this_run(service, task):
        failures = 0  # what changed may have been the reason
    elif is_ended_by_node(task):
        failures = carry_failures(task, now)  # its node changed, which is not a failure of the task
    else:
        failures = 1 if ran_long(task, ended_at(task)) else task.failures + 1
    ended = min(max(ended_at(task), task.start_after), now)
    if task.status.cause == Cause.NODE_FAULT:
        crashed = task.status.started_at and task.status.state != TaskState.SHUTDOWN
        rest = delay(service, task.slot_key, 0) if crashed and not _has_lost_lease(task) else 0
        return PlannedRestart(ended + max(rest, NODE_FAULT_DELAY), attempt_of(service, task, 0), failures)
    return PlannedRestart(
        ended + delay(service, task.slot_key, failures), attempt_of(service, task, 1), failures
    )


def _has_lost_lease(task: Task) -> bool:
    return task.status.err_code == Cause.LEASE_EXPIRED


def has_failed(task: Task) -> bool:
    return (
        task.status.state in (TaskState.FAILED, TaskState.REJECTED) and task.status.cause != Cause.CONSTRAINT
    )


def has_finished(service: Service, task: Task) -> bool:
    """Whether a task has exited with 0 by itself, in a service that is not restarted after that."""
    is_unprompted = task.status.state == TaskState.COMPLETE and task.status.message_code == Cause.FINISHED
    return is_unprompted and can_finish(service.spec.labels, service.spec.task_template)


def has_exited(task: Task) -> bool:
    return has_failed(task) or task.status.state == TaskState.COMPLETE


def ran_long(task: Task, until: int) -> bool:
    """Whether a task ran so long that earlier failures no longer count. ``until``: its end, or now, nanoseconds."""
    return bool(task.status.started_at) and until - task.status.started_at >= STABLE


def has_worked(task: Task, now: int) -> bool:
    """Whether a task or a predecessor of the same revision ran long, which resets the count of early exits."""
    until = ended_at(task) if task.status.state.terminal else now
    return task.attempt > task.failures or ran_long(task, until)


def carry_failures(task: Task, now: int) -> int:
    """Return the count of failures that a task leaves to its successor, not counting its own end."""
    return 0 if ran_long(task, ended_at(task) if task.status.state.terminal else now) else task.failures


def delay(service: Service, slot_key: int | str, failures: int) -> int:
    """The restart delay in nanoseconds after this many consecutive failures.

    It does not grow if the policy limits the attempts within a window, because with growing delays that limit would never be reached; unless a
    label sets a maximum delay.
    """
    policy = defaults.restart(service.spec.task_template)
    rest = policy.delay
    most = options(service.spec.labels).restart_max_delay
    if failures < 2 or (policy.max_attempts and policy.window and most is None):
        return rest
    longest = max(rest, RESTART_MAX_DELAY if most is None else most)
    grown = compute_backoff(failures - 1, max(rest, FIRST_DOUBLED), longest)
    # deterministic, so that every leader computes the same delay
    spread = zlib.crc32(f"{service.id}/{slot_key}/{failures}".encode()) / 0xFFFFFFFF
    return int(grown * (1 - JITTER * spread))


def ended_at(task: Task) -> int:
    return task.status.finished_at or task.status.timestamp


def attempt_of(service: Service, task: Task, step: int) -> int:
    """The number of restarts so far plus ``step``; 0 for a new revision or run."""
    return task.attempt + step if _is_of_this_run(service, task) else 0


def _is_of_this_run(service: Service, task: Task) -> bool:
    run = service.job.iteration if service.job is not None else 0
    return task.revision_id == service.revision_id and task.iteration == run


def _may(service: Service, task: Task, tasks: list[Task]) -> bool:
    policy = defaults.restart(service.spec.task_template)
    node_fault = task.status.cause == Cause.NODE_FAULT
    if node_fault and not task.status.started_at:
        return service.one_off is None  # it never ran, so the next task is no restart
    if _has_lost_lease(task):
        return service.one_off is None  # as if its node had been marked down
    on_failure = policy.condition == "on-failure" or defaults.is_job(service.spec)
    if policy.condition == "none" or (on_failure and task.status.state == TaskState.COMPLETE):
        return False
    if has_finished(service, task):
        return False
    if node_fault or not policy.max_attempts:
        return True
    if task.revision_id != service.revision_id:
        # An update does not run a scheduled job, so it gives no new attempts to a run that has ended.
        ended_run = task.desired_state == TaskState.SHUTDOWN and task.attempt >= policy.max_attempts
        return not (ended_run and options(service.spec.labels).schedule is not None)
    if not policy.window:
        return task.attempt < policy.max_attempts
    ended = ended_at(task)
    recent = {  # tasks that lost their node share an attempt with their successors
        t.attempt
        for t in tasks
        if t.revision_id == task.revision_id and t.attempt and ended - policy.window < t.created_at <= ended
    }
    return len(recent) < policy.max_attempts
