"""Judges a running deployment by the services that it changed. Pure.

It has failed as soon as one of them has, and has succeeded once all have. For each, the first rule decides:

1. A client has changed its containers or removed it since, or it is a job with a schedule: it does not count.
2. Its update was paused because of failures, or rolled itself back: failed.
3. Its update is in progress, or was paused on request: pending.
4. A job that it waits for has failed: failed.
5. More slots than its ``max_failure_ratio`` allows have failed: failed. A slot fails when its restart policy
   gives up, after ``MAX_FAILURES`` early exits in a row, or if it does not run by the progress deadline.
6. Its new tasks have run for its ``monitor`` period or, in a job, have completed: succeeded.

All times come from the store, so a new leader reaches the same verdict.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.control.deployments import history
from swarm_agent.control.deployments.restoration import (
    has_rolled_itself_back,
    list_awaited,
    runs_once,
    was_changed_since,
)
from swarm_agent.control.diagnostics import slots
from swarm_agent.control.orchestrator import dependencies, jobs
from swarm_agent.control.orchestrator.slot import newest
from swarm_agent.control.orchestrator.update import is_unfinished
from swarm_agent.control.orchestrator.update_placement import UNPLACED
from swarm_agent.control.orchestrator.update_progress import PAUSED
from swarm_agent.control.revisions import up_to_date
from swarm_agent.control.slot_counts import TIMER_DELAY, list_current_run
from swarm_agent.control.tasks import at_work, group_by_slot, live
from swarm_agent.objects.durations import duration_text
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.labels.options import options
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.stored.records import Service, Stack, Task
from swarm_agent.store import View

MAX_FAILURES = 3  # unless the restart policy has a limit; new programs often exit until their database is up
MIN_MONITOR = 5 * defaults.SECOND


class DeploymentVerdict(NamedTuple):
    """``failure``: its cause; "" if there is none."""

    pending: bool = False
    failure: str = ""


_PENDING = DeploymentVerdict(pending=True)
_SUCCEEDED = DeploymentVerdict()


def judge(view: View, stack: Stack, now: int) -> DeploymentVerdict:
    """Judge the latest deployment of a stack, which must be running."""
    deployment = stack.deployments[-1]
    services = history.list_services(view, stack.id)
    awaited = list_awaited(stack.id, (service.spec for service in services))
    pending = now < deployment.at + MIN_MONITOR
    # Jobs come first, because other services may have failed because of them.
    for service in sorted(services, key=lambda s: (not runs_once(s.spec, awaited), s.spec.name)):
        name = service.spec.name or ""
        if name not in deployment.before or was_changed_since(deployment, name, service):
            continue
        if options(service.spec.labels).schedule is not None:
            continue
        once = runs_once(service.spec, awaited)
        verdict = _judge_update(view, service) or _judge_tasks(view, service, deployment.at, now, once=once)
        if verdict.failure:
            return DeploymentVerdict(failure=f"{'job' if once else 'service'} {name}: {verdict.failure}")
        pending = pending or verdict.pending
    return DeploymentVerdict(pending)


def _judge_update(view: View, service: Service) -> DeploymentVerdict | None:
    status = service.update_status
    if status is None:
        return None
    paused = status.state in PAUSED and status.message != "paused on request"
    if paused or has_rolled_itself_back(service):
        tasks = view.tasks.by("service", service.id)
        failed = [task for task in tasks if task.id in status.message and slots.has_failed(task)]
        return DeploymentVerdict(failure=slots.describe_exit(view, failed[0]) if failed else status.message)
    return _PENDING if is_unfinished(service) else None


def _judge_tasks(view: View, service: Service, since: int, now: int, *, once: bool) -> DeploymentVerdict:
    if failure := dependencies.describe_failure(view, service):
        return DeploymentVerdict(failure=failure)
    tasks = list_current_run(service, view.tasks.by("service", service.id))
    tasks = [task for task in tasks if task.desired_state != TaskState.REMOVE]
    by_slot = group_by_slot(tasks).values()
    verdicts = [_judge_slot(view, service, slot, since, now, once=once) for slot in by_slot]
    failures = [verdict.failure for verdict in verdicts if verdict.failure]
    tolerated = 0 if once else defaults.update(service.spec.update_config).max_failure_ratio
    if len(failures) > tolerated * len(verdicts):
        return DeploymentVerdict(failure=failures[0])
    if service.job is not None:
        unfinished = not jobs.finished(service, tasks)
    else:
        unfinished = not defaults.is_global(service.spec) and len(by_slot) < defaults.replicas(service.spec)
    return DeploymentVerdict(unfinished or any(verdict.pending for verdict in verdicts))


def _judge_slot(
    view: View, service: Service, slot: list[Task], since: int, now: int, *, once: bool
) -> DeploymentVerdict:
    task = newest([one for one in slot if live(one)] or slot)
    if not up_to_date(view, task):  # the update has not begun, or has left the slot out
        return DeploymentVerdict(
            service.update_status is None and at_work(task) and now < since + MIN_MONITOR
        )
    if task.status.state == TaskState.COMPLETE or task.cause == UNPLACED:
        return _SUCCEEDED
    if task.created_at < since and task.status.state >= TaskState.RUNNING and not (once and at_work(task)):
        return _SUCCEEDED  # the deployment did not replace it
    if task.status.state.terminal:
        # A rejected task stays live until its restart is due.
        if live(task) and not _is_in_crash_loop(service, task.failures + 1):
            return _PENDING
        failure = slots.describe_exit(view, task, task.failures + 1) if slots.has_failed(task) else ""
        return DeploymentVerdict(failure=failure)
    if task.status.state == TaskState.RUNNING:
        monitor = max(MIN_MONITOR, defaults.update(service.spec.update_config).monitor)
        # A task that has failed before must outlive its predecessors.
        steady = now - task.status.started_at >= monitor and slots.is_working(view, task, slot, now)
        return DeploymentVerdict(once or not steady)
    return _judge_waiting(view, service, task, slot, since, now)


def _is_in_crash_loop(service: Service, failures: int) -> bool:
    return failures >= MAX_FAILURES and not defaults.restart(service.spec.task_template).max_attempts


def _judge_waiting(
    view: View, service: Service, task: Task, slot: list[Task], since: int, now: int
) -> DeploymentVerdict:
    policy = defaults.restart(service.spec.task_template)
    ended = [one for one in slot if one.status.state.terminal and one.revision_id == task.revision_id]
    last = newest(ended) if ended else None
    if last is not None and last.status.state == TaskState.COMPLETE and policy.delay >= TIMER_DELAY:
        return _SUCCEEDED  # the restart delay serves as a timer
    if last is not None and _is_in_crash_loop(service, task.failures):
        return DeploymentVerdict(failure=slots.describe_exit(view, last, task.failures))
    if task.created_at < since and not dependencies.unmet(view, service) and not task.failures:
        return _SUCCEEDED if not task.node_id else _PENDING  # it had no node before the deployment either
    deadline = options(service.spec.labels).progress_deadline
    if not deadline or now < max(since, task.created_at, task.start_after) + deadline:
        return _PENDING
    fault = slots.find_fault(view, service, slot, now)
    cause = f": {fault.cause}" if fault is not None else ""
    return DeploymentVerdict(failure=f"a task did not start within {duration_text(deadline)}{cause}")
