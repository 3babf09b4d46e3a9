"""What this manager remembers of the last day: how tasks and nodes changed, so that it can tell how the swarm was at any moment.

It is kept in memory. After a restart it has only what Raft then applies again.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from swarm_agent.core.control.tasks import live
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.limits import PAST_CHANGES
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import Node, Task
from swarm_agent.core.store import Change, Store
from swarm_agent.core.system import supervision

DAY: Final = 86_400 * SECOND


class PastTask(NamedTuple):
    """``state``: starting, running, or how it ended. ``why``: its error.
    ``failures``: while it is starting, the early exits in a row before it."""

    service: str
    slot: int
    node_id: str
    state: str
    why: str
    failures: int = 0


class PastNode(NamedTuple):
    name: str
    role: str
    state: str
    availability: str


class PastChange(NamedTuple):
    """``before`` is None for what was new, ``after`` for what was gone."""

    at: int
    id: str
    before: PastTask | PastNode | None
    after: PastTask | PastNode | None


class Past:
    """``since``: from when on everything is known, nanoseconds since the epoch; 0: nothing is known yet."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._changes: deque[PastChange] = deque()
        self.since = 0
        store.watch(supervision.guard(self._committed), Task, Node)

    def _committed(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        now = self._store.now
        if self._store.jumped:  # nobody knows what led to this state
            self._changes.clear()
            self.since = now
            return
        self.since = self.since or now
        for change in changes:
            if not isinstance(change.row, Task | Node):
                continue
            before, after = _seen(change.old), _seen(change.new)
            if before != after:
                self._changes.append(PastChange(now, change.row.id, before, after))
        while self._changes and (len(self._changes) > PAST_CHANGES or self._changes[0].at < now - DAY):
            self.since = self._changes.popleft().at

    def view(self) -> PastView:
        """All that is remembered now, for any thread."""
        rows: tuple[Task | Node, ...] = (*self._store.nodes.all(), *self._store.tasks.all())
        return PastView(self.since, rows, tuple(self._changes))


class PastView(NamedTuple):
    """``rows``: nodes and tasks as they are after the last of ``changes``, which are in order."""

    since: int
    rows: tuple[Task | Node, ...]
    changes: tuple[PastChange, ...]

    def at(self, moment: int) -> tuple[dict[str, PastNode], dict[str, PastTask]]:
        """Nodes and tasks by id as they were then. Before ``since``, as they were at that time."""
        found: dict[str, Any] = {}
        for row in self.rows:
            if seen := _seen(row):
                found[row.id] = seen
        for change in reversed(self.changes):
            if change.at <= moment:
                break
            if change.before is None:
                found.pop(change.id, None)
            else:
                found[change.id] = change.before
        return (
            {id_: one for id_, one in found.items() if isinstance(one, PastNode)},
            {id_: one for id_, one in found.items() if isinstance(one, PastTask)},
        )

    def course(self, now: int, samples: int) -> list[tuple[int, Counter[str]]]:
        """How many tasks were in each state at so many moments since ``since``, oldest first. "lost": on a node that was down."""
        counts = _Counts(*self.at(now))
        found, step = [], (now - self.since) // max(1, samples - 1)
        changes = [change for change in self.changes if change.at <= now]
        for number in range(samples):
            moment = now - number * step
            while changes and changes[-1].at > moment:
                counts.undo(changes.pop())
            found.append((moment, +counts.total))
        return found[::-1]

    def until(self, moment: int, most: int) -> list[PastChange]:
        """The last ``most`` changes up to then, newest first."""
        found: list[PastChange] = []
        for change in reversed(self.changes):
            if len(found) == most:
                break
            if change.at <= moment:
                found.append(change)
        return found


class _Counts:
    """Tasks by state, while changes are taken back one by one."""

    def __init__(self, nodes: dict[str, PastNode], tasks: dict[str, PastTask]) -> None:
        self.total: Counter[str] = Counter()
        self._on: defaultdict[str, Counter[str]] = defaultdict(Counter)  # node id -> its tasks by state
        self._down = {id_ for id_, node in nodes.items() if node.state == "down"}
        for task in tasks.values():
            self._count(task, +1)

    def _count(self, task: PastTask, by: int) -> None:
        self._on[task.node_id][task.state] += by
        self.total["lost" if task.node_id in self._down else task.state] += by

    def undo(self, change: PastChange) -> None:
        if isinstance(change.after, PastTask):
            self._count(change.after, -1)
        if isinstance(change.before, PastTask):
            self._count(change.before, +1)
        if isinstance(change.before, PastNode) and (change.before.state == "down") != (
            change.id in self._down
        ):
            its = self._on[change.id]
            if change.id in self._down:
                self._down.remove(change.id)
                self.total["lost"] -= its.total()
                self.total.update(its)
            else:
                self._down.add(change.id)
                self.total.subtract(its)
                self.total["lost"] += its.total()


def _seen(row: Any) -> PastTask | PastNode | None:
    if isinstance(row, Node):
        return PastNode(
            row.description.hostname or row.id,
            row.role,
            row.status.state.word,
            row.spec.availability or "active",
        )
    if row is None or not live(row):
        return None
    state = row.status.state
    word = state.word if state >= TaskState.RUNNING else "starting" if row.node_id else "pending"
    failures = row.failures if word == "starting" else 0
    return PastTask(row.service_name, row.slot, row.node_id, word, row.status.err, failures)
