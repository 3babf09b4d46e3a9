"""Ends the run of a job that exceeds its label ``swarm-agent.job.timeout``.

1. The time counts from the start of the run, and includes waits and restarts. In a global job, it counts for
   each node from its first task, because a node can join long after the run began.
2. At the deadline, each unfinished task is asked to stop, and gets a reason that marks it as timed out.
3. Once it has stopped, it fails with that cause. Until then the run is active, so no other run overlaps it.
   A task whose program had exited with 0 before the stop signal is complete instead.
4. A task that has timed out is not restarted, and a replicated job starts no further task in this run.
5. A one-time service that is no job has no runs, so the time counts for each task from when it is due.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.controller import Steps
from swarm_agent.core.control.tasks import aim, at_work, live, observe, stopped
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.records import Reason, Service, Task
from swarm_agent.shared.durations import duration_text

REASON = "timeout"


def has_timed_out(task: Task) -> bool:
    """Return whether a task was stopped at the deadline. One that completed just in time was not."""
    return any(reason.code == REASON for reason in task.reasons) and task.status.state != TaskState.COMPLETE


def is_stopping(task: Task) -> bool:
    """Return whether a task has timed out, and is not yet marked as failed."""
    return has_timed_out(task) and task.status.message_code != Cause.JOB_TIMEOUT


def stop_overdue(tx: Transaction, service: Service) -> Steps:
    """Stop the tasks of the current run that are past their deadline, and set a timer for the others."""
    limit, job = options(service.spec.labels).job_timeout, service.job
    if not limit or job is None:
        return
    key = Key(KeyKind.SERVICE, service.id)
    began = max(job.last_execution, service.created_at, service.started_at)
    if tx.now < began + limit:
        tx.wake(key, began + limit)
        return
    for task in tx.view.tasks.by("service", service.id):
        if task.iteration != job.iteration or not live(task) or task.status.state == TaskState.COMPLETE:
            continue
        first = find_first_attempt(service, tx.at(service.id, task.preset)) if task.preset else None
        if first is not None and tx.now < (deadline := (first.created_at or tx.now) + limit):
            tx.wake(key, deadline)
            continue
        _stop(tx, task, limit)
        yield None


def stop_overdue_tasks(tx: Transaction, service: Service) -> Steps:
    """Apply rule 5: stop the tasks that are past their deadline, and set a timer for the others."""
    limit = options(service.spec.labels).job_timeout
    for task in filter(at_work, list(tx.view.tasks.by("service", service.id)) if limit else ()):
        deadline = max(task.created_at or tx.now, task.start_after) + limit
        if tx.now < deadline:
            tx.wake(Key(KeyKind.SERVICE, service.id), deadline)
        else:
            _stop(tx, task, limit)
            yield None


def _stop(tx: Transaction, task: Task, limit: int) -> None:
    reason = Reason(code=REASON, nodes=0, text=f"the run exceeded its time limit of {duration_text(limit)}")
    fail_if_stopped(tx, aim(tx, replace(task, reasons=(reason,)), TaskState.SHUTDOWN))


def find_first_attempt(service: Service, slot: list[Task]) -> Task | None:
    """Return the task from which a global job's limit counts on its node. It must not be reaped."""
    if service.job is None or not options(service.spec.labels).job_timeout:
        return None
    attempts = (task for task in slot if task.preset and task.iteration == service.job.iteration)
    return min(attempts, key=lambda task: (not task.created_at, task.created_at), default=None)


def fail_if_stopped(tx: Transaction, task: Task) -> None:
    """Mark a task that has timed out as failed, once it has stopped or its node is lost.

    One that has completed after all loses the reason.
    """
    if task.status.state == TaskState.COMPLETE and any(reason.code == REASON for reason in task.reasons):
        tx.put(replace(task, reasons=()))
    elif is_stopping(task) and stopped(tx.view, task):
        cause = next(reason.text for reason in task.reasons if reason.code == REASON)
        error = f"{cause}: {task.status.err}" if task.status.err else cause
        observe(
            tx, task, max(task.status.state, TaskState.FAILED), "timed out", error, cause=Cause.JOB_TIMEOUT
        )
