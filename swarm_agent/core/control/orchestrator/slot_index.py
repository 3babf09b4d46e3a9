"""Classifies all slots of a service in one plain loop, to separate those that need no decision.

A large service has thousands of slots that are as they should be. Without this index, each step of a reconciliation (replacing, scaling, updating,
deleting history) would go through all of them.

- A slot is *settled* if it has one live task, which runs or is about to, on a node where it may stay, and no excess history. Its task is
  ``present`` (current revision, or one that differs only in placement on a suitable node) or ``older``. A prepared task that waits to be started
  is settled, too.
- All other slots are ``open`` and are examined one by one.
- Open slots in which one task waits to take over from another are also ``waiting``; ``service.reconcile_slot`` decides when.
"""

from __future__ import annotations

import bisect
import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from swarm_agent.core.control.controller import Scanned, Steps, StepsTo, run_all
from swarm_agent.core.control.memory import Memory
from swarm_agent.core.control.orchestrator.task_reaper import history_limit
from swarm_agent.core.control.revisions import same_but_placement
from swarm_agent.core.control.tasks import invalid_node
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.stored.records import Node, Service, Task

Slots = dict[int | str, list[Task]]

AGAIN = 8  # approximate cost of examining a slot again, in rows read
KEPT = 200  # tasks; the index of a smaller service is not kept but rebuilt each time
PORTION = 1000  # rows or slots examined in one step
_OPEN, _OLDER, _PRESENT = 0, 1, 2
_RUNNING = TaskState.RUNNING
_SHUTDOWN = TaskState.SHUTDOWN


class SlotIndex:
    """The classified slots of one service."""

    __slots__ = (
        "_fits", "_going", "_in_order", "_left", "_limit", "_rows", "changed", "idle", "moved", "older", "open", "present", "settled", "stamp", "steps", "steps_for", "waiting",
    )  # fmt: skip

    def __init__(self, p: Transaction, service: Service, *, at_once: bool = True) -> None:
        """``at_once``: classify all slots now. Otherwise finish :meth:`scan` before using the index."""
        self.present: dict[int | str, Task] = {}
        self.older: dict[int | str, Task] = {}
        self.idle: set[int | str] = set()  # older slots whose task is not running
        # the sorted keys of ``older``; made when it is first needed
        self._in_order: list[Any] = []
        self.open: Slots = {}
        # open slots in which a task waits to take over from another
        self.waiting: set[int | str] = set()
        self.changed: set[int | str] = set()  # slots that have changed since they were examined
        self.steps: dict[int | str, Any] = {}  # the progress of an update in open slots
        self.steps_for = -1  # the start of the update for which this is valid
        self.settled: Any = None  # the progress in settled slots, and the slots that have changed since
        self.moved: set[int | str] = set()
        self.stamp = stamp_of(p, service)
        _, self._going, self._limit = self.stamp
        self._fits = _NodeFits(p.memory, service.revision_id)
        rows = list(p.view.tasks.by("service", service.id))
        self._rows = len(rows)
        self._left: Iterator[int] | None = self._look(rows)
        if at_once:
            run_all(self.scan())

    def renew(self, p: Transaction, service: Service) -> Steps:
        """Examine changed slots again."""
        done = 0
        while self.changed:
            if done and done % PORTION == 0:
                yield Scanned(AGAIN * PORTION)
            slot_key = self.changed.pop()
            tasks = p.at(service.id, slot_key)
            done += 1
            self._forget(slot_key)
            if len(tasks) == 1:
                self._single(slot_key, tasks[0])
            elif tasks:
                self._several(slot_key, tasks)

    @property
    def unfinished(self) -> bool:
        return self._left is not None

    def outdated(self, part: int) -> bool:
        """Whether more than one slot in ``part`` has changed."""
        slots = self._rows if self.unfinished else len(self.present) + len(self.older) + len(self.open)
        return len(self.changed) * part > slots + KEPT

    def scan(self) -> Steps:
        """Examine the slots that earlier passes have not reached."""
        for cost in self._left or ():
            yield Scanned(cost)
        self._left = None

    def _look(self, rows: list[Task]) -> Iterator[int]:
        """Examine all slots in portions; yields the cost of each. Slots that change meanwhile are in ``changed`` and examined again."""
        single: dict[int | str, Task] = {}
        several: Slots = {}
        for start in range(0, len(rows), PORTION):
            for task in rows[start : start + PORTION]:
                slot_key = task.preset or task.slot
                first = single.setdefault(slot_key, task)
                if first is not task:
                    several.setdefault(slot_key, [first]).append(task)
            yield 1 + min(PORTION, len(rows) - start) // 2
        fits, present = self._fits, self.present
        alone = iter([(slot, task) for slot, task in single.items() if slot not in several])
        while some := list(itertools.islice(alone, PORTION)):
            for slot, task in some:  # as _single(), but inlined
                if (
                    task.desired_state <= _RUNNING >= task.status.state
                    and fits[task.revision_id][task.node_id] == _PRESENT
                ):
                    present[slot] = task
                else:
                    self._single(slot, task)
            yield 1 + len(some) // 2
        crowded = iter(several.items())
        while more := list(itertools.islice(crowded, PORTION)):
            for slot, tasks in more:
                self._several(slot, tasks)
            yield 1 + 2 * len(more)

    def _single(self, slot: int | str, task: Task) -> None:
        standing = self._fits[task.revision_id][task.node_id] if _undisturbed(task) else _OPEN
        if standing == _PRESENT:
            self.present[slot] = task
        elif standing == _OLDER:
            self._is_older(slot, task)
        else:
            self.open[slot] = [task]

    def _several(self, slot: int | str, tasks: list[Task]) -> None:
        fits = self._fits
        live = _settled(tasks, self._limit, fits.current if self._going else "")
        standing = fits[live.revision_id][live.node_id] if live is not None else _OPEN
        if live is not None and standing == _PRESENT:
            self.present[slot] = live
        elif (
            live is not None and standing == _OLDER and not any(t.revision_id == fits.current for t in tasks)
        ):
            self._is_older(slot, live)
        else:
            self.open[slot] = tasks
            if all(_undisturbed(t) and fits[t.revision_id][t.node_id] for t in tasks):
                self.waiting.add(slot)

    def _is_older(self, slot: int | str, task: Task) -> None:
        self.older[slot] = task
        if self._in_order:
            bisect.insort(self._in_order, slot)
        if task.status.state != _RUNNING:
            self.idle.add(slot)

    def list_older(self) -> Sequence[int | str]:
        """The keys of ``older``, in order. Only the first call sorts them."""
        if not self._in_order:
            self._in_order = sorted(self.older)
        return self._in_order

    def is_current(self, task: Task) -> bool:
        """Whether a task matches the current spec; as ``slot.is_current``."""
        fits = self._fits
        return task.revision_id == fits.current or fits[task.revision_id].same_and_fits(task.node_id)

    def look_again(self, p: Transaction, service: Service, slots: Iterable[int | str]) -> None:
        """The pass has written to these slots: treat them as open, with their current tasks."""
        for slot in slots:
            self._forget(slot)
            tasks = p.at(service.id, slot)
            if tasks:
                self.open[slot] = tasks
                self.changed.add(slot)  # examine it again, as it may be settled

    def add(self, slot: int | str, task: Task) -> None:
        """The pass has created a task in an empty slot."""
        self._forget(slot)
        self.present[slot] = task

    def _forget(self, slot: int | str) -> None:
        if self.settled is not None:
            self.moved.add(slot)
        self.waiting.discard(slot)
        self.idle.discard(slot)
        self.present.pop(slot, None)
        if self.older.pop(slot, None) is not None and self._in_order:
            del self._in_order[bisect.bisect_left(self._in_order, slot)]
        self.open.pop(slot, None)
        self.steps.pop(slot, None)


def survey(p: Transaction, service: Service) -> StepsTo[SlotIndex]:
    """The slot index of a service, up to date in this pass. That of a large service is kept between passes."""
    kept = p.memory.slots
    known = kept.pop(service.id, None)
    if not isinstance(known, SlotIndex) or known.stamp != stamp_of(p, service):
        known = None
    if known is not None and (known.unfinished or not known.outdated(4)):
        # it hears from ``usage`` of all writes from now on, also when they are reverted at the end of the pass
        kept[service.id] = known
        yield from known.scan()
        yield from known.renew(p, service)
        return known
    large = p.view.tasks.base.count("service", service.id) >= KEPT
    found = SlotIndex(p, service, at_once=not large)
    if known is not None:
        found.steps = {
            slot_key: step for slot_key, step in known.steps.items() if slot_key not in known.changed
        }
        found.steps_for = known.steps_for
        found.settled = known.settled
        found.moved = known.moved | known.changed
    if large:
        kept[service.id] = found
        yield from found.scan()
    return found


def stamp_of(p: Transaction, service: Service) -> tuple[str, bool, int]:
    """The parts of a service on which the classification depends. If they change, the whole index is invalid."""
    status = service.update_status
    going = status is not None and status.state in ("updating", "rollback_started")
    return (service.revision_id, going, history_limit(p, service))


def _settled(tasks: list[Task], limit: int, watched: str) -> Task | None:
    """The live task of a slot whose other tasks are just history within the limit, else ``None``. ``watched``: a revision whose ended tasks
    matter."""
    if 0 <= limit < len(tasks):
        return None
    live = None
    for task in tasks:
        if task.desired_state > _RUNNING:
            if task.desired_state != _SHUTDOWN or task.revision_id == watched:
                return None
        elif live is not None or task.status.state > _RUNNING:
            return None
        else:
            live = task
    return live


def _undisturbed(task: Task) -> bool:
    return task.desired_state <= _RUNNING and task.status.state <= _RUNNING


class NodeFit(dict[str, int]):
    """How a task of one revision is classified on each node, by node id. Computed on demand and shared by services (``Memory.node_fits``)."""

    def __init__(
        self,
        nodes: Mapping[str, Node],
        own: tuple[str, ...],
        current: tuple[str, ...] | None,
        unplaced: int,
    ) -> None:
        """``own``: the constraints of the revision. ``current``: those of the current revision, if the two differ only in placement."""
        self._nodes = nodes
        self._own = own
        self._current = current
        self[""] = unplaced

    def __missing__(self, node_id: str) -> int:
        node = self._nodes.get(node_id)
        active = node is not None and node.spec.availability == "active"
        if invalid_node(node) or (
            active and self._own and node is not None and not node_matches(self._own, node)
        ):
            standing = _OPEN
        else:
            standing = _PRESENT if self.same_and_fits(node_id) else _OLDER
        self[node_id] = standing
        return standing

    def same_and_fits(self, node_id: str) -> bool:
        if self._current is None or not node_id:
            return False
        node = self._nodes.get(node_id)
        return self._own == self._current or (node is not None and node_matches(self._current, node))


class _NodeFits(dict[str, NodeFit]):
    """``NodeFit`` by revision id; revisions with the same constraints share one."""

    def __init__(self, memory: Memory, current: str) -> None:
        self._memory = memory
        self.current = current

    def __missing__(self, revision_id: str) -> NodeFit:
        memory, usage = self._memory, self._memory.usage
        own, present = usage.known_revision(revision_id), usage.known_revision(self.current)
        same = revision_id == self.current or (
            own is not None and present is not None and same_but_placement(own, present)
        )
        mine = () if own is None else tuple(defaults.constraints(own.template))
        now = () if present is None else tuple(defaults.constraints(present.template))
        unplaced = _PRESENT if revision_id == self.current else _OLDER
        key = (mine, now if same else None, unplaced)
        known = memory.node_fits.get(key)
        if not isinstance(known, NodeFit):
            known = memory.node_fits[key] = NodeFit(usage.rows, *key)
        self[revision_id] = known
        return known
