"""One pass of the controllers: a view to read and write, the time, new ids, and requests to reconcile keys again."""

from __future__ import annotations

from collections.abc import Callable, Collection
from enum import StrEnum
from typing import NamedTuple

import msgspec

from swarm_agent.core.control.memory import Memory
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.store import Group, PendingView, Store, slot_index_key


class KeyKind(StrEnum):
    """The kind of a key, which determines its controller. The comments describe the key's id."""

    NETWORK = "network"  # a network
    ATTACHMENT = "attachment"  # a container on attachable networks
    NODE = "node"  # a node
    TRACK = "track"  # a service whose secrets or configs may have new versions
    CONTENTS = "contents"  # a secret or config
    SERVICE = "service"  # a service
    SLOT = "slot"  # a service; ``slot_key`` is the slot
    PREPARED = "prepared"  # a service with prepared tasks that wait to be started
    RETRY = "retry"  # a service; ``slot_key`` is the id of a task whose back-off ends early
    REBALANCE = "rebalance"  # a service that is being rebalanced
    EVEN = "even"  # a service whose policy starts rebalancing
    DRAIN = "drain"  # a draining node
    DEPARTURE = "departure"  # "": all leaving nodes
    REPLICA_DATA = "replica-data"  # a service whose tasks may have other data than it records
    KEPT_PATHS = "kept-paths"  # a service whose nodes may keep volumes at other paths than it records
    REMOVED_VOLUMES = "removed-volumes"  # a node that sets the volumes of removed services aside
    CLAIM = "claim"  # a service with named volumes; ``slot_key`` is the slot
    HOST_NAME = "host-name"  # likewise; or "": the names that nothing uses
    VOLUME = "volume"  # the name of a volume
    MANAGED_VOLUME = "managed-volume"  # likewise
    PENDING = "pending"  # "": all tasks that wait for a node; or what may help some of them (``scheduler.placement``)


class Key(NamedTuple):
    """The object of one reconciliation."""

    kind: KeyKind
    id: str
    slot_key: int | str = 0


RESCHEDULE = Key(KeyKind.PENDING, "")


class Health(NamedTuple):
    """Of a service: the number of live running tasks, and of slots between a stopped task and the start of its replacement."""

    healthy: int
    between: int


class Transaction:
    """The interface through which controllers read and write during one pass. Does no I/O."""

    def __init__(self, store: Store, memory: Memory, now: int, new_id: Callable[[], str]) -> None:
        self.view = PendingView(store)
        self.memory = memory
        self.usage = memory.usage
        self.extensions = memory.extensions
        self.now = now
        self.new_id = new_id
        self.wakes: dict[Key, int] = {}
        self.latest: dict[Key, int] = {}  # by ``wake_by``
        self.again: list[Key] = []
        self.puts = 0  # number of writes and deletes so far
        self.changes = 0  # likewise, without writes of unchanged rows
        # ids of services that must not be changed (``work_queue.Quarantine``)
        self.quarantined: Collection[str] = ()
        self.unplaced: dict[str, None] = {}  # ids of tasks written by this pass that need a node
        self.unplaced_revisions: set[str] = set()  # ids of their revisions
        self.nodes_to_rank = 0  # for placing them, approximately
        self.health: dict[str, Health] = {}  # by service id, computed once per pass
        self.updating: dict[str, set[int | str]] = {}  # by service id, a cache of ``update_takeover``
        # likewise: the slots with a ready task of an earlier revision, and the oldest new task
        self.serving: dict[str, tuple[set[int | str], Task]] = {}
        self.unmet: dict[str, str] = {}  # by revision id, the unmet dependency, computed once per pass
        self.fallbacks: dict[str, str] = {}  # by revision id, the one that runs in its place; likewise
        self.last_join: int | None = None  # the latest ``Node.active_since``, computed once per pass
        self.for_health: list[Key] = []  # keys that wait until more tasks of their service run
        self.written: set[tuple[type[Record], str]] = set()  # kinds and ids of rows
        # index key of a slot -> ids of its tasks that this pass has written, in order
        self._written_at: dict[tuple[str, int, str], dict[str, None]] = {}
        self._journal: list[tuple[Record | None, Record | None]] = []
        self._discounted: dict[str, Task] = {}  # task id -> the row with which ``usage`` counts it instead

    def at(self, service_id: str, slot_key: int | str) -> list[Task]:
        """The tasks in a slot. The same as asking the view, but faster, because nearly all slots are as they are stored."""
        key = slot_index_key(service_id, slot_key)
        stored = self.view.base.tasks.by("slot", key)
        written = self._written_at.get(key)
        if written is None:
            return list(stored)
        now = map(self.view.tasks.get, written)
        return [task for task in stored if task.id not in written] + [
            task for task in now if task is not None
        ]

    def put(self, row: Record) -> None:
        """Write a row; ``usage`` reflects it at once."""
        self.puts += 1
        kind = type(row)
        self.written.add((kind, row.id))
        old = self.view.row(kind, row.id)
        self.changes += row != old
        self._book(old, row)
        self.view.put(row)
        if isinstance(row, Task):
            self._note_slot(row)
            if not row.node_id:
                self._is_to_be_placed(row)

    def _note_slot(self, task: Task) -> None:
        key = slot_index_key(task.service_id, task.slot_key)
        self._written_at.setdefault(key, {})[task.id] = None

    def _is_to_be_placed(self, task: Task) -> None:
        self.unplaced[task.id] = None
        if task.revision_id not in self.unplaced_revisions:
            self.unplaced_revisions.add(task.revision_id)
            # the nodes with tasks of the service may have to be ranked again
            self.nodes_to_rank += len(self.usage.hosting.get(task.service_id, ()))

    def delete(self, row: Record) -> None:
        self.puts += 1
        self.written.add((type(row), row.id))
        self.changes += 1
        self._book(self.view.row(type(row), row.id), None)
        self.view.delete(row)
        if isinstance(row, Task):
            self._note_slot(row)

    def write_unbooked(self, old: Record, new: Record | None) -> None:
        """Replace or delete a row. What this frees stays taken in ``usage`` until the write is committed."""
        self.puts += 1
        self.written.add((type(old), old.id))
        self.changes += 1
        if new is None:
            self.view.delete(old)
        else:
            self.view.put(new)

    def discount(self, task: Task) -> bool:
        """Ignore ``task`` when spreading for the rest of this pass; its reservations, ports and addresses stay. Returns False if it was already
        ignored."""
        row = self.view.tasks.get(task.id)  # as it is now
        if row is not None and row.id not in self._discounted and row.desired_state < TaskState.SHUTDOWN:
            booked = msgspec.structs.replace(row, desired_state=TaskState.SHUTDOWN)
            self._book(row, booked)
            self._discounted[row.id] = booked
            return True
        return False

    def recount(self, task: Task) -> None:
        """Undo :meth:`discount`, because the task is not replaced after all."""
        row = self.view.tasks.get(task.id)
        if row is not None and row.id in self._discounted:
            self._book(row, row)

    def wake(self, key: Key, at: int) -> None:
        """Reconcile ``key`` again at ``at`` (nanoseconds). Overrides requests of earlier passes; within a pass, the earliest counts."""
        self.wakes[key] = min(at, self.wakes.get(key, at))

    def wake_by(self, key: Key, at: int) -> None:
        """As :meth:`wake`, but keeps an earlier time that was already requested."""
        self.latest[key] = min(at, self.latest.get(key, at))

    def changed_at(self, task: Task) -> int:
        """When the task was last written, including by this pass."""
        return self.now if (Task, task.id) in self.written else task.updated_at

    def wait_for_health(self, key: Key) -> None:
        """Reconcile ``key`` again when another task of its service runs."""
        self.for_health.append(key)

    def more(self, key: Key) -> None:
        """Reconcile ``key`` in the next pass."""
        self.again.append(key)

    def finish(self) -> tuple[Group, ...]:
        """Undo the tentative changes of ``usage``, and return the writes to propose."""
        for old, new in reversed(self._journal):
            self.usage.book_change(new, old)
        self._journal.clear()
        return self.view.groups()

    def _book(self, old: Record | None, new: Record | None) -> None:
        if isinstance(old, Task):
            old = self._discounted.pop(old.id, old)
        self.usage.book_change(old, new)
        self._journal.append((old, new))
