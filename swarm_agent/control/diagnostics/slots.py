"""Decides whether a slot's missing task is a fault, and names the cause. Pure.

The first rule that applies to the slot's newest task decides:

1. It runs: no fault, unless it is in a crash loop and has not yet outlived its predecessor twice.
2. An operation on its volume holds it, or it waits out a long restart delay after a success: no fault.
3. Its node is lost, no node accepts it, it has an error, or its predecessor failed: a fault after ``GRACE``.
4. It is pulled or started, or waits for another task: a fault after ``START_GRACE``.

All times come from the tasks, so an unchanged deployment or a new leader hides nothing.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.control.diagnostics.redaction import redact
from swarm_agent.control.orchestrator import dependencies
from swarm_agent.control.orchestrator.restart import ended_at, ran_long
from swarm_agent.control.slot_counts import TIMER_DELAY
from swarm_agent.control.tasks import live, lost_node
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.examination import PULL_STALLED
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.defaults import MINUTE
from swarm_agent.objects.stored.records import ENFORCED, Service, Task
from swarm_agent.store import View

GRACE = 30 * defaults.SECOND
START_GRACE = 5 * MINUTE
CRASH_LOOP = 2  # early exits in a row
_RECOVERY = 10 * defaults.SECOND
_HELD = "is held for an operation"
_STARTING_CHECK = "the health check fails"  # normal while a program starts; the engine ends it in time

Slots = dict[int | str, list[Task]]


class SlotFault(NamedTuple):
    since: int
    cause: str
    host: str = ""  # the lost or impaired host that the slot's task was on
    grace: int = GRACE

    def is_due(self, now: int) -> bool:
        return now - self.since >= self.grace


def has_failed(task: Task) -> bool:
    return task.status.state in (TaskState.FAILED, TaskState.REJECTED) and task.status.message != ENFORCED


def is_working(view: View, task: Task, slot: list[Task], now: int) -> bool:
    if not live(task) or task.status.state != TaskState.RUNNING or lost_node(view.nodes.get(task.node_id)):
        return False
    if task.failures < CRASH_LOOP or ran_long(task, now) or not (exits := _list_exits(task, slot)):
        return True
    last = exits[-1]
    if _is_periodic(view, last):
        return True
    lived = ended_at(last) - last.status.started_at if last.status.started_at else 0
    return not lived or now - task.status.started_at >= 2 * lived + _RECOVERY


def find_fault(view: View, service: Service, slot: list[Task], now: int) -> SlotFault | None:
    """Judge the newest live task of a slot. The fault may not be due yet."""
    task = max(filter(live, slot), key=lambda one: one.created_at, default=None)
    if task is None or is_working(view, task, slot, now):
        return None
    if any(_HELD in reason.text for reason in task.reasons):
        return None
    exits = _list_exits(task, slot)
    began = max(task.created_at, task.start_after)
    if exits and _is_periodic(view, exits[-1]):
        if now < task.start_after:
            return None
        exits = []
    host = _find_faulty_host(view, task, slot)
    node = view.nodes.get(task.node_id)
    if task.node_id and lost_node(node):
        return SlotFault((node and node.status.since) or task.updated_at, f"node {host} is down", host)
    if not task.node_id and task.reasons and not _is_stopping(view, slot):
        # Messages are cut, so what excludes the nodes that the task could use comes first.
        ordered = sorted(task.reasons, key=lambda one: (one.code == "constraints", one.code == "ready"))
        reasons = (f"{one.text} (nearest: {one.best})" if one.best else one.text for one in ordered)
        return SlotFault(task.created_at, f"no suitable node: {'; '.join(reasons)}", host)
    if exits:
        first = exits[0]
        since = ended_at(first) if first.status.started_at else first.created_at
        return SlotFault(since, describe_exit(view, exits[-1], task.failures), host)
    if node is not None and (condition := node.blocking_condition):
        return SlotFault(began, f"on {host}, {condition.message}", host)
    if task.status.err and not task.status.err.startswith(_STARTING_CHECK):
        return SlotFault(began, describe_exit(view, task), host)
    if PULL_STALLED in task.status.message:
        return SlotFault(began, f"on {get_host(view, task)}, {task.status.message.partition('; ')[2]}")
    if task.desired_state == TaskState.READY and (waits := dependencies.unmet(view, service)):
        failure = dependencies.describe_failure(view, service)
        grace = GRACE if failure or waits.endswith("does not exist") else START_GRACE
        return SlotFault(began, failure or f"it {waits}", grace=grace)
    if _is_stopping(view, slot):
        grace = START_GRACE + (defaults.container(service.spec.task_template).stop_grace_period or 0)
        return SlotFault(began, "the previous task has not stopped", host, grace)
    detail = task.status.err or task.status.message.partition("; ")[2]
    place = f" on {get_host(view, task)}" if task.node_id else ""
    cause = f"a task{place} is still {task.status.state.word}{detail and ': '}{detail}"
    return SlotFault(began, cause, grace=START_GRACE)


def describe_exit(view: View, task: Task, failures: int = 0) -> str:
    """Return such as ``a task failed 3 times in a row: task: non-zero exit (1) (on host1)``."""
    verb = "ended" if task.status.state == TaskState.COMPLETE else "failed"
    often = f" {failures} times in a row" if failures > 1 else ""
    error = task.status.err or ("exited with code 0" if verb == "ended" else task.status.message)
    return f"a task {verb}{often}: {redact(error)} (on {get_host(view, task)})"


def get_host(view: View, task: Task) -> str:
    node = view.nodes.get(task.node_id or task.preset)
    return (node and node.description.hostname) or task.node_id or "no node"


def _list_exits(task: Task, slot: list[Task]) -> list[Task]:
    """Return the predecessors that make up the task's count of failures, oldest first."""
    if not task.failures:
        return []
    ended = (t for t in slot if t.id != task.id and (has_failed(t) or t.status.state == TaskState.COMPLETE))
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
    return next((get_host(view, one) for one in (task, placed) if _is_faulty(view, one)), "")
