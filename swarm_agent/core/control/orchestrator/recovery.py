"""When a slot's crash loop is over. Pure.

A slot has recovered once a task has run for twice as long as the last one that crashed, plus ``MARGIN``.
If that task is then moved, or loses its node or engine, its successor gets the time in ``Task.recovered_at``.
The count of failures stays, because the restart delay and the verdict on a deployment depend on it.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.restart import ended_at, has_exited
from swarm_agent.core.control.tasks import live, moved_from
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.store import View

MARGIN = 10 * SECOND


def find_recovery(view: View, task: Task, slot: list[Task], now: int) -> int:
    """Return when the slot recovered from the failures that a task counts; 0 if it has not."""
    found = task.recovered_at or _find_own_recovery(task, slot, now)
    if not found and (old := moved_from(view, task)) and not _has_failed_replacement(old, slot):
        return old.recovered_at or _find_own_recovery(old, slot, now)
    return found


def carry_recovery(p: Transaction, task: Task) -> int:
    """Return ``recovered_at`` for the successor of a task that is replaced now."""
    if not task.failures or _has_crashed(task):
        return 0
    return find_recovery(p.view, task, p.at(task.service_id, task.slot_key), p.now)


def pass_to_replacement(p: Transaction, old: Task) -> None:
    """Store the recovery of a task that is about to stop with the task that was prepared to replace it."""
    if not (recovered_at := carry_recovery(p, old)):
        return
    slot = p.at(old.service_id, old.slot_key)
    for task in () if _has_failed_replacement(old, slot) else slot:
        if task.replaces == old.id and live(task) and task.failures:
            p.put(replace(task, recovered_at=recovered_at))


def _has_failed_replacement(old: Task, slot: list[Task]) -> bool:
    """Whether the next replacement counts failures of its own, which the old task's run does not undo."""
    return any(task.replaces == old.id and _has_crashed(task) for task in slot)


def _find_own_recovery(task: Task, slot: list[Task], now: int) -> int:
    if task.status.state < TaskState.RUNNING or not task.status.started_at or _has_crashed(task):
        return 0
    exits = (one for one in slot if task.id not in (one.id, one.replaces) and has_exited(one))
    last = max(exits, key=lambda one: (_has_crashed(one), ended_at(one)), default=None)
    if last is None:
        return 0
    lived = ended_at(last) - last.status.started_at if last.status.started_at else 0
    at = task.status.started_at + (2 * lived + MARGIN if lived else 0)
    until = ended_at(task) if task.status.state.terminal else now
    return at if not lived or at <= until else 0


def _has_crashed(task: Task) -> bool:
    return has_exited(task) and task.status.cause != Cause.NODE_FAULT
