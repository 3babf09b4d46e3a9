"""Caches that the controllers keep between passes: the order of nodes, and the state of slots when they were last examined.

Everything here can be dropped at any time without changing a decision; it only makes the next one cheaper. ``usage`` reports every task whose row
changes, tentatively or committed, so that the caches can be updated.
"""

from __future__ import annotations

from typing import Protocol

from swarm_agent.core.control.extensions import ControlExtensions
from swarm_agent.core.control.scheduler.node_cache import CachedNodeSearch
from swarm_agent.core.control.scheduler.node_selection import NodeSearch
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.objects.stored.records import Revision, Service, Task
from swarm_agent.core.store import Change, Store

MAX_NODE_FITS = 1000  # entries; most belong to deleted services
MANY_CHANGED = 100  # slots; above this number, check whether the cached state is still worth keeping

NodeFitKey = tuple[tuple[str, ...], tuple[str, ...] | None, int]
"""The constraints of a revision; its service's current constraints, if the revisions differ only in placement; the value for a task without a
node."""


class KeptSlots(Protocol):
    """The cached state of a service's slots (``orchestrator.slot_index.SlotIndex``, ``orchestrator.jobs.Run``)."""

    changed: set[int | str]  # keys of the slots to examine again

    def outdated(self, part: int) -> bool:
        """Whether more than one slot in ``part`` has changed, so that examining all of them is cheaper."""
        ...


class Memory:
    """All caches of one term of leadership, and the extensions for which they are valid."""

    def __init__(self, store: Store, extensions: ControlExtensions, *, at_once: bool = True) -> None:
        """``at_once``: see ``ClusterUsage``."""
        self.extensions = extensions
        self.usage = usage = ClusterUsage(store, extensions.filters, at_once=at_once)
        self.node_search: NodeSearch = CachedNodeSearch(usage)
        self.awaited_services: set[str] = set()  # ids of those beside which pending tasks must be placed
        self.slots: dict[str, KeptSlots] = {}  # by service id
        # by node id; a node's entries are dropped when it changes
        self.node_fits: dict[NodeFitKey, dict[str, int]] = {}
        self.unrenewed: dict[
            str, tuple[int, int]
        ] = {}  # one-off jobs: missed checks, and the next one's time
        self.verdict_times: dict[str, int] = {}  # when each large service may be judged again
        self._forgotten: list[str] = []  # ids of deleted revisions
        usage.on_task = self._task_changed

    def book(self, change: Change) -> None:
        """Apply a committed change to ``usage`` and the caches."""
        self.usage.apply(change)
        row = change.row
        if isinstance(row, Task):
            self.usage.note_failure(change.old, change.new)
        elif isinstance(row, Service):
            if change.old is None or change.new is None:
                self.slots.pop(row.id, None)
                self.unrenewed.pop(row.id, None)
                self.verdict_times.pop(row.id, None)
            self._make_room()
        elif isinstance(row, Revision) and change.new is None:
            self._forgotten.append(row.id)

    def forget_revisions(self) -> None:
        """Drop deleted revisions. Call this after the deletions of their tasks were applied, which still need them."""
        for id_ in self._forgotten:
            self.usage.forget_revision(id_)
        self._forgotten.clear()

    def _task_changed(self, task: Task) -> None:
        kept = self.slots.get(task.service_id)
        if kept is None:
            return
        kept.changed.add(task.slot_key)
        if len(kept.changed) > MANY_CHANGED and kept.outdated(2):  # it keeps outdated rows in memory
            del self.slots[task.service_id]

    def look_again(self, service_id: str, slot_key: int | str) -> None:
        """Examine a slot again: something other than its tasks has changed."""
        kept = self.slots.get(service_id)
        if kept is not None:
            kept.changed.add(slot_key)

    def node_changed(self, node_id: str) -> None:
        """Drop what is cached about a node."""
        for fit in self.node_fits.values():
            fit.pop(node_id, None)

    def _make_room(self) -> None:
        """Limit the size of ``node_fits``. Do not call this during a pass, which may be using it."""
        if len(self.node_fits) > MAX_NODE_FITS:
            self.node_fits.clear()
            self.slots.clear()  # they refer to entries of ``node_fits``, which would no longer be updated
