"""Starts no further task in the run of a job that a client has reported as failed.

1. A task that has started goes on, because it may be halfway through a migration. It is not restarted.
2. A restart that is still waiting is removed, so that the slot shows the failure before it.
3. Any other task fails without starting, like one that has timed out.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import job_timeout
from swarm_agent.core.control.tasks import aim, at_work
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Reason, Service, Task
from swarm_agent.core.store import View

_REASON = Reason(code=job_timeout.REASON, nodes=0, text="the run was abandoned before this task started")


def is_abandoned(service: Service) -> bool:
    return service.job is not None and service.job.is_abandoned


def has_started(task: Task) -> bool:
    """Return whether a task runs, or its node is starting it."""
    is_released = task.status.state == TaskState.READY and task.desired_state > TaskState.READY
    return at_work(task) and (is_released or task.status.state > TaskState.READY)


def is_still_running(view: View, service: Service) -> bool:
    """Return whether an abandoned run has a task that goes on."""
    job, tasks = service.job, view.tasks.by("service", service.id)
    return (
        job is not None
        and job.is_abandoned
        and any(has_started(t) for t in tasks if t.iteration == job.iteration)
    )


def must_withdraw(service: Service, task: Task) -> bool:
    return is_abandoned(service) and at_work(task) and not has_started(task)


def withdraw(tx: Transaction, task: Task) -> None:
    """Apply rules 2 and 3."""
    slot = (one for one in tx.at(task.service_id, task.slot_key) if one.iteration == task.iteration)
    earlier = (one for one in slot if one.id != task.id and one.desired_state != TaskState.REMOVE)
    last = max(earlier, key=lambda one: (one.created_at, one.attempt), default=None)
    if last is not None and last.status.state in (TaskState.FAILED, TaskState.REJECTED):
        aim(tx, task, TaskState.REMOVE)
    else:
        job_timeout.fail_if_stopped(tx, aim(tx, replace(task, reasons=(_REASON,)), TaskState.SHUTDOWN))
