"""Runs all controllers for one term of leadership: takes committed changes and the time, returns groups of writes and the next wake-up time.

Each controller knows which changes concern it (``control.controller``); the queue knows what is due (``control.work_queue``). Pure: ``loop`` feeds in
changes and time, and proposes the writes.

To add a controller:

1. Write a function of a ``Transaction`` and an id in ``core/control/orchestrator`` or in a feature. If it
   loops over many slots or rows, make it a generator that yields after each, so that a pass can stop there.
   Set timers with ``wake``. Keep all state in the store.
2. Add a ``KeyKind``, and a ``Controller`` to ``CONTROLLERS`` or, in a feature, to ``wiring/control.py``. Use
   ``PerServiceController`` for service keys, so that an error quarantines only that service.
3. Write a new field of a record only once the upgrade is complete.
4. Add a trace to ``tests/scenarios/control`` and rows to ``tests/unit/core/control/test_interests.py``. If it
   stops or moves tasks, extend ``tests/lib/invariants.py``.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping

from swarm_agent.core.control.allocator import NetworkController
from swarm_agent.core.control.attachments import AttachmentController
from swarm_agent.core.control.budget import MAX_WRITES, PassBudget
from swarm_agent.core.control.controller import Controller, Wanted
from swarm_agent.core.control.extensions import ControlExtensions
from swarm_agent.core.control.memory import Memory
from swarm_agent.core.control.orchestrator.content_rollout import (
    ContentRolloutController,
    ContentVersionController,
)
from swarm_agent.core.control.orchestrator.data_hold import ReplicaDataController
from swarm_agent.core.control.orchestrator.drain import DrainController
from swarm_agent.core.control.orchestrator.node import NodeController
from swarm_agent.core.control.orchestrator.rebalance import RebalanceController, RebalancePolicyController
from swarm_agent.core.control.orchestrator.retry import RetryController
from swarm_agent.core.control.orchestrator.service import (
    PreparedTaskController,
    ServiceController,
    SlotController,
)
from swarm_agent.core.control.scheduler.placement import PlacementController
from swarm_agent.core.control.tasks import runs_on
from swarm_agent.core.control.transaction import RESCHEDULE, Key, KeyKind, Transaction
from swarm_agent.core.control.work_queue import Quarantine, WorkQueue
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import Change, Group, Store, slot_index_key

MAX_KEYS = 200  # keys per pass; the rest waits for the next one
MAX_BOOKED = 5000  # tasks per call while a new leader computes the usage

CONTROLLERS: tuple[type[Controller], ...] = (
    ReplicaDataController,
    ServiceController,
    SlotController,
    RebalanceController,
    RebalancePolicyController,
    PreparedTaskController,
    RetryController,
    NodeController,
    DrainController,
    NetworkController,
    AttachmentController,
    ContentRolloutController,
    ContentVersionController,
)
"""In the order in which their ``interests`` are called. ``PlacementController`` comes last."""


def _list_controllers(extensions: ControlExtensions) -> list[type[Controller]]:
    ordered = list(CONTROLLERS)
    for added in extensions.controllers:
        ordered.insert([one.kind for one in ordered].index(added.precedes), added)
    return ordered


class Controllers:
    """All controllers, with their queue. ``run`` makes one pass."""

    def __init__(
        self,
        store: Store,
        new_id: Callable[[], str],
        extensions: ControlExtensions,
        quarantined: Mapping[Key, Quarantine] | None = None,
    ) -> None:
        """``quarantined``: services and other keys that are not reconciled for now."""
        self.store = store
        self.extensions = extensions
        self.memory = Memory(store, extensions, at_once=False)
        self.usage = self.memory.usage
        self.most = MAX_WRITES  # approximate number of rows per pass; less while rows are large
        self.cost = 0  # of the last pass: approximate number of rows read
        self.failed_key: Key | None = None  # what the failed pass was reconciling; None: unknown
        self._at = RESCHEDULE  # the key being reconciled; RESCHEDULE while tasks are placed
        self._new_id = new_id
        self._placement = PlacementController(store, self.memory)
        self._all: tuple[Controller, ...] = (
            *(made(store, self.memory) for made in _list_controllers(extensions)),
            self._placement,
        )
        self._by_kind: dict[KeyKind, Controller] = {c.kind: c for c in self._all}
        self._following = self._list_overriding("of_task")
        self._beginning, self._finishing = self._list_overriding("begin"), self._list_overriding("finish")
        self._concerned: dict[type[Record], list[Callable[[Change], Iterable[Wanted]]]] = defaultdict(list)
        for controller in self._all:
            for kind in controller.watches:
                self._concerned[kind].append(controller.interests)
        self.queue: WorkQueue[Key] = WorkQueue(self._subject, quarantined)
        self._look_at_everything()

    @property
    def quarantined(self) -> Mapping[Key, Quarantine]:
        """What is not reconciled for now, and until when."""
        return self.queue.quarantined

    def _list_overriding(self, method: str) -> list[Controller]:
        return [one for one in self._all if getattr(type(one), method) is not getattr(Controller, method)]

    def _subject(self, key: Key) -> Key:
        return self._by_kind[key.kind].subject(key)

    # --- what is due -------------------------------------------------------------------------------------------
    def changed(self, changes: Iterable[Change]) -> None:
        """Apply committed changes to ``usage``, and queue the keys that they concern."""
        services = self.store.services
        heeding = None
        for change in changes:
            self.memory.book(change)
            row = change.row
            if isinstance(row, Task):
                if runs_on(change) and self._is_alone(row):
                    continue
                service = services.get(row.service_id)
                heeding = heeding or self._heeding()
                for of_task in heeding:
                    if wanted := of_task(change, service):
                        self._want(wanted)
            else:
                for interests in self._concerned.get(type(row), ()):
                    if wanted := interests(change):
                        self._want(wanted)
                heeding = None
        self.memory.forget_revisions()

    def _is_alone(self, task: Task) -> bool:
        """Whether it is the only task in its slot. Of two, one may wait for the other, whose change then has to be seen."""
        return self.store.tasks.count("slot", slot_index_key(task.service_id, task.slot_key)) == 1

    def _heeding(self) -> list[Callable[[Change, Service | None], Iterable[Wanted]]]:
        return [controller.of_task for controller in self._following if controller.heeds_tasks]

    def _look_at_everything(self) -> None:
        """Queue all keys of a new leader, grouped by service or node. Sorted by kind, the first passes would spend their budget on a single kind."""
        about: defaultdict[str, list[Wanted]] = defaultdict(list)
        for controller in self._all:
            for wanted in controller.everything():
                about[wanted.id if isinstance(wanted, Key) else wanted.key.id].append(wanted)
        for found in about.values():
            self._want(found)

    def _want(self, wanted: Iterable[Wanted]) -> None:
        queue = self.queue
        for one in wanted:
            if isinstance(one, Key):
                queue.add(one)
            elif not (one.unless_due and one.key in queue):
                queue.by(one.key, one.at)

    def retry(self, groups: Iterable[str]) -> None:
        """Reconcile again what belongs to rejected groups, given by their keys."""
        for group in groups:
            kind, slash, id_ = group.rpartition("/")
            self._look_again(Key(KeyKind(kind) if slash else KeyKind.SERVICE, id_))

    def _look_again(self, subject: Key) -> None:
        for controller in self._all:
            self.queue.add_all(controller.again(subject))

    def next_wake(self) -> int | None:
        """When the next pass is due if nothing changes, nanoseconds; 0 while keys are due, ``None`` for never."""
        return 0 if self._placement.waiting else self.queue.next_due()

    # --- one pass ------------------------------------------------------------------------------------------------
    def run(self, now: int) -> tuple[Group, ...]:
        """Make one pass over the keys that are due. Returns groups of writes, to be proposed as one entry. After an exception, this object is
        unusable: create a new one, with ``failed_key`` quarantined."""
        queue = self.queue
        queue.advance(now)
        for subject in queue.released(now):
            self._look_again(subject)
        queue.hold_back()
        if not self.usage.complete:
            self.usage.book(MAX_BOOKED)
            return ()
        keys = queue.take(MAX_KEYS)
        for controller in self._beginning:
            controller.begin()
        p = Transaction(self.store, self.memory, now, self._new_id)
        budget = PassBudget(p, self.most)
        p.quarantined = {key.id for key in queue.quarantined if key.kind == KeyKind.SERVICE}
        try:
            self._reconcile(p, budget, keys)
        except Exception:
            self.failed_key = self._key_at_fault(p.view.key)
            raise
        finally:
            groups = p.finish()
        self.cost = budget.read_cost
        queue.add_all(p.again)
        for key, at in p.wakes.items():
            queue.at(key, at)
        for key, at in p.latest.items():
            queue.by(key, at)
        return groups

    def _reconcile(self, p: Transaction, budget: PassBudget, keys: list[Key]) -> None:
        """Reconcile keys until the budget is spent, then place tasks. Unfinished keys are due again."""
        for key in sorted(keys, key=lambda key: not self._by_kind[key.kind].early):
            controller = self._by_kind[key.kind]
            self._at = key
            may_start = controller.early or not budget.is_spent
            if not (may_start and budget.run(controller.reconcile(p, key))):
                p.more(key)
        self._at = RESCHEDULE
        for controller in self._finishing:
            controller.finish(p)
        self._placement.place_tasks(p, budget)

    def _key_at_fault(self, group: str) -> Key | None:
        """What to quarantine after an exception: the subject of the current key, or the service whose writes were being collected."""
        subject = self._subject(self._at)
        if subject.kind == KeyKind.SERVICE:
            return subject
        service = Key(KeyKind.SERVICE, group)
        if self.store.services.get(group) is not None and service not in self.quarantined:
            return service
        return None if self._at == RESCHEDULE else self._at
