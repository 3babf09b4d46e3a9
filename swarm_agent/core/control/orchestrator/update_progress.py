"""Summarizes how far an update has come in each slot. It decides nothing: ``verdict`` and ``update`` do.

A large service has thousands of slots, so the summaries are kept in its ``SlotIndex`` until a slot changes.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from swarm_agent.core.control.orchestrator import global_
from swarm_agent.core.control.orchestrator.restart import ended_at
from swarm_agent.core.control.orchestrator.slot import decisive, given_up, newest
from swarm_agent.core.control.orchestrator.slot_index import SlotIndex
from swarm_agent.core.control.tasks import is_ended_by_node, live
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task

_FAILED = (TaskState.FAILED, TaskState.REJECTED)


class SlotProgress(NamedTuple):
    """A slot that takes part in the update. Tasks that the leader has stopped itself do not count."""

    key: int | str
    old: list[Task]  # the live tasks of earlier revisions
    task: Task | None  # the live task of the current revision
    is_tried: bool  # the update has given it a task, or awaits that of an earlier one
    exits: list[Task]  # the update's failed tasks, in the order of their ends
    reached_at: int  # when the first of the update's tasks ran or ended; 0 while it waits for that
    is_unplaceable: bool = False  # set by ``update_placement``

    @property
    def needs_task(self) -> bool:
        return self.task is None and not self.is_tried


class UpdateProgress(NamedTuple):
    """Each slot is in one of the first three."""

    older: Mapping[int | str, Task]  # slots that only have their old task
    running: Mapping[int | str, int]  # slots that only have a new task that runs, with the time of its start
    slots: list[SlotProgress]
    recent: dict[int | str, int]  # the part of ``running`` that may still delay the next slot

    @property
    def has_slots_left(self) -> bool:
        return bool(self.older) or any(slot.needs_task for slot in self.slots)

    @property
    def total(self) -> int:
        others = sum(slot.is_tried or slot.needs_task for slot in self.slots)
        return len(self.older) + len(self.running) + others

    def list_delay_ends(self, delay: int, now: int) -> list[int]:
        """Return when the delay ends for each of ``running`` that started less than ``delay`` ago."""
        for key in [key for key, at in self.recent.items() if at + delay <= now]:
            del self.recent[key]
        return [at + delay for at in self.recent.values()]


def measure_progress(tx: Transaction, service: Service, index: SlotIndex) -> UpdateProgress:
    """A completed update keeps its start, so that the slots which it gave up are not tried again."""
    status = service.update_status
    since = status.started_at if status is not None else tx.now
    if index.steps_for != since:
        index.steps_for, index.settled = since, None
        index.steps.clear()
    if len(index.steps) < len(index.open):
        for key, tasks in index.open.items():
            if key not in index.steps:
                takes_part = _takes_part(service, tasks, index, since) and _may_get_task(tx, service, key)
                index.steps[key] = _summarize(key, tasks, index, since) if takes_part else None
    settled = _update_settled(index, since)
    older: Mapping[int | str, Task] = index.older
    if defaults.is_global(service.spec):
        older = {key: task for key, task in older.items() if _may_get_task(tx, service, key)}
    slots = [*filter(None, index.steps.values()), *settled.starting.values()]
    return UpdateProgress(older, settled.running, slots, settled.recent)


def _takes_part(service: Service, tasks: list[Task], index: SlotIndex, since: int) -> bool:
    """Return whether a slot has a live task, was already updated, or has ended with an old revision."""
    if any(map(live, tasks)):
        return True
    last = decisive(service, tasks)
    if index.is_current(last):
        return last.created_at >= since and _has_ended_by_itself(last)
    return given_up(service, tasks)


def _may_get_task(tx: Transaction, service: Service, key: int | str) -> bool:
    """In global modes, the slot's node must be eligible and take new tasks."""
    if not isinstance(key, str):
        return True
    node = tx.view.nodes.get(key)
    return node is not None and global_.gets(service, node) and node.blocking_condition is None


def _summarize(key: int | str, tasks: list[Task], index: SlotIndex, since: int) -> SlotProgress:
    current = [task for task in tasks if index.is_current(task)]
    alive = [task for task in current if live(task)]
    task = newest(alive) if alive else None
    own = [one for one in current if _is_made_since(one, since) and (live(one) or _has_ended_by_itself(one))]
    exits = [one for one in own if one.status.state in _FAILED and not is_ended_by_node(one)]
    exits.sort(key=lambda one: (ended_at(one), one.id))
    is_taking_over = task is not None and task.cause == "update" and task.status.state < TaskState.RUNNING
    reached_at = 0 if is_taking_over else min(filter(None, map(_get_reached_time, own)), default=0)
    old = [one for one in tasks if live(one) and one not in current]
    is_tried = bool(own) or (task is not None and _is_on_its_way(task))
    return SlotProgress(key, old, task, is_tried, exits, reached_at)


def _get_reached_time(task: Task) -> int:
    status = task.status
    if status.state < TaskState.RUNNING or (status.cause == Cause.NODE_FAULT and not status.started_at):
        return 0
    return status.started_at or ended_at(task)


def _is_made_since(task: Task, since: int) -> bool:
    return not task.created_at or task.created_at >= since  # tasks of this pass have no time yet


def _is_on_its_way(task: Task) -> bool:
    return bool(task.node_id) and task.status.state < TaskState.RUNNING and not task.failures


def _has_ended_by_itself(task: Task) -> bool:
    return task.status.state == TaskState.COMPLETE or task.status.state in _FAILED


class _Settled(NamedTuple):
    """The slots of ``SlotIndex.present`` that take part in the update."""

    running: dict[int | str, int]
    recent: dict[int | str, int]
    starting: dict[int | str, SlotProgress]


def _update_settled(index: SlotIndex, since: int) -> _Settled:
    moved: Collection[int | str] = index.moved
    if index.settled is None:
        index.settled, moved = _Settled({}, {}, {}), index.present
    settled: _Settled = index.settled
    running, recent, starting = settled
    for key in moved:
        if running.pop(key, None):
            recent.pop(key, None)
        else:
            starting.pop(key, None)
        task = index.present.get(key)
        if task is None or not (_is_made_since(task, since) or _is_on_its_way(task)):
            continue
        if started_at := _get_reached_time(task):
            running[key] = recent[key] = started_at
        else:
            starting[key] = SlotProgress(key, [], task, is_tried=True, exits=[], reached_at=0)
    index.moved.clear()
    return settled
