"""Counts the slots of a service for our own views. Docker's API has its own figures. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from swarm_agent.control.orchestrator import jobs
from swarm_agent.control.orchestrator.restart import ended_at
from swarm_agent.control.orchestrator.retry import has_given_up
from swarm_agent.control.orchestrator.slot import completed as has_completed
from swarm_agent.control.tasks import group_by_slot, live, lost_node
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.stored.records import Service, Task
from swarm_agent.store import View, slot_index_key

TIMER_DELAY = 30 * defaults.SECOND  # a restart delay from which a successful exit counts as intended


class SlotCounts(NamedTuple):
    """``idle``: slots whose task has succeeded, and is restarted much later or never."""

    running: int
    desired: int
    idle: int


class RunSummary(NamedTuple):
    """The current run of a job. ``failure``: once the run has failed for good, its last failed task."""

    completed: int
    total: int
    failure: Task | None


def count_slots(view: View, service: Service) -> SlotCounts:
    """Count the slots of a service that is no job.

    Unlike in Docker, a node counts for a global service while its task waits for a restart or was given up.
    """
    slots = group_by_slot(view.tasks.by("service", service.id))
    running = sum(any(live(t) and _is_running(view, t) for t in tasks) for tasks in slots.values())
    waiting = (t for tasks in slots.values() for t in tasks if t.desired_state == TaskState.READY)
    idle = sum(not task.status.err and is_on_timer(view, task) for task in waiting)
    if not defaults.is_global(service.spec):
        idle += sum(has_completed(service, tasks) for tasks in slots.values())
        return SlotCounts(running, defaults.replicas(service.spec), idle)
    desired = sum(any(map(live, tasks)) or has_given_up(view, service, tasks) for tasks in slots.values())
    return SlotCounts(running, desired, idle)


def is_on_timer(view: View, task: Task) -> bool:
    """Return whether a task follows a successful one in a service that uses its restart delay as a timer."""
    revision = view.revisions.get(task.revision_id)
    if revision is None or defaults.restart(revision.template).delay < TIMER_DELAY:
        return False
    slot = view.tasks.by("slot", slot_index_key(task.service_id, task.slot_key))
    last = max((one for one in slot if one.status.state.terminal), key=ended_at, default=None)
    return last is not None and last.status.state == TaskState.COMPLETE


def summarize_run(service: Service, tasks: Iterable[Task]) -> RunSummary:
    """``tasks``: all tasks of the job."""
    current = list_current_run(service, tasks)
    slots = group_by_slot(current).values()
    incomplete = [slot for slot in slots if all(t.status.state != TaskState.COMPLETE for t in slot)]
    completed = len(slots) - len(incomplete)
    if defaults.is_global(service.spec):  # a node that was lost or drained no longer counts
        incomplete = [slot for slot in incomplete if any(live(t) or _has_failed(t) for t in slot)]
        total = completed + len(incomplete)
    else:
        total = defaults.job(service.spec).total
    failure = None
    if completed < total and jobs.finished(service, current):
        ended = (task for slot in incomplete for task in slot)
        failure = max(ended, key=lambda task: (_has_failed(task), ended_at(task)), default=None)
    return RunSummary(completed, total, failure)


def list_current_run(service: Service, tasks: Iterable[Task]) -> list[Task]:
    """Leave out the tasks of a job's earlier runs."""
    return [task for task in tasks if service.job is None or task.iteration == service.job.iteration]


def _is_running(view: View, task: Task) -> bool:
    return task.status.state == TaskState.RUNNING and not lost_node(view.nodes.get(task.node_id))


def _has_failed(task: Task) -> bool:
    return task.status.state in (TaskState.FAILED, TaskState.REJECTED)
