"""Gives a replicated service as many numbered slots as it has replicas.

A new slot gets the first of these numbers that is free:

1. Those of idle slots, whose tasks had ended when a client started the service.
2. Those whose data was still in use when the service was removed or scaled to 0 (``SlotRule``).
3. The lowest number, or the next one above all others if a ``SlotRule`` keeps the slots in order.

``surplus`` chooses the slots to remove. Each stays until its task has finished any protected work.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator

from swarm_agent.core.control.controller import Steps
from swarm_agent.core.control.impairment import list_writable_mounts
from swarm_agent.core.control.orchestrator import protection, surplus
from swarm_agent.core.control.orchestrator.slot import taken
from swarm_agent.core.control.orchestrator.slot_index import SlotIndex
from swarm_agent.core.control.tasks import aim, make, stopped
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service


def scale(tx: Transaction, service: Service, index: SlotIndex) -> Steps:
    """Create the missing slots, or remove the surplus ones.

    A pass may end at any ``yield``. A later pass then calls this function again, from its beginning.
    """
    slots = _SlotNumbers(service, index)
    missing = defaults.replicas(service.spec) - slots.count
    if missing > 0:
        yield from _add_slots(tx, service, index, slots, missing)
    elif missing < 0:
        chosen = surplus.order_slots(tx, service, index, slots.open_occupied)
        yield from _remove_slots(tx, service, index, itertools.islice(chosen, -missing))
    else:
        yield from _remove_slots(tx, service, index, slots.idle)


class _SlotNumbers:
    """The occupied and the idle slots of a service. Creating this does not visit the settled slots."""

    def __init__(self, service: Service, index: SlotIndex) -> None:
        self._index = index
        undecided = index.open.keys() - index.waiting  # a waiting slot has a live task
        self.open_occupied = index.waiting | {slot for slot in undecided if taken(service, index.open[slot])}
        self.count = len(index.present) + len(index.older) + len(self.open_occupied)
        self.idle = {
            int(slot): None
            for slot in (sorted(undecided - self.open_occupied) if service.started_at else ())
            if all(
                task.desired_state == TaskState.SHUTDOWN and 0 < task.created_at < service.started_at
                for task in index.open[slot]
            )
        }

    def is_free(self, slot: int) -> bool:
        return not (slot in self._index.present or slot in self._index.older or slot in self.open_occupied)

    def find_highest(self) -> int:
        return max(map(int, (0, *self._index.present, *self._index.older, *self.open_occupied)))


def _add_slots(tx: Transaction, service: Service, index: SlotIndex, slots: _SlotNumbers, count: int) -> Steps:
    is_singleton = options(service.spec.labels).singleton
    unused = dict(slots.idle)
    for slot in itertools.islice(_list_free_numbers(tx, service, slots), count):
        for rule in tx.extensions.slot_rules:
            rule.record_scaling(tx, service, slot, is_retired=False)
        # A task that is only prepared starts once the earlier ones have ended.
        must_wait = is_singleton or slot in slots.idle or _has_stopping_writer(tx, service, slot)
        task = make(tx, service, slot, ready=must_wait, cause="scale" if slots.count else "create")
        if slot in index.open:
            index.look_again(tx, service, [slot])
        else:
            index.add(slot, task)
        unused.pop(slot, None)
        yield None
    yield from _remove_slots(tx, service, index, unused)


def _list_free_numbers(tx: Transaction, service: Service, slots: _SlotNumbers) -> Iterator[int]:
    rules = tx.extensions.slot_rules
    with_data = (slot for rule in rules for slot in rule.list_used(tx.view, service))
    reused = dict.fromkeys([*slots.idle, *with_data])
    first = slots.find_highest() + 1 if any(rule.keeps_order(service) for rule in rules) else 1
    others = itertools.filterfalse(reused.__contains__, itertools.count(first))
    return filter(slots.is_free, itertools.chain(reused, others))


def _has_stopping_writer(tx: Transaction, service: Service, slot: int) -> bool:
    """Return whether a removed task may still write to its mounts. The scheduler guards a slot's own data."""
    if any(rule.has_data(tx.view, service.spec.name or "", slot) for rule in tx.extensions.slot_rules):
        return False
    tasks = tx.at(service.id, slot)
    return any(not stopped(tx.view, task) and list_writable_mounts(tx.view, task) for task in tasks)


def _remove_slots(tx: Transaction, service: Service, index: SlotIndex, slots: Iterable[int]) -> Steps:
    key = Key(KeyKind.SERVICE, service.id)
    is_needed = not defaults.replicas(service.spec) and protection.is_needed(tx, service, key)
    for slot in () if is_needed else slots:
        tasks = tx.at(service.id, slot)
        if any(protection.must_wait(tx, service, task, key) for task in tasks):
            continue
        for task in tasks:
            aim(tx, task, TaskState.REMOVE)
        if defaults.replicas(service.spec):  # after a scaling to 0, the same slots return
            for rule in tx.extensions.slot_rules:
                rule.record_scaling(tx, service, slot, is_retired=True)
        index.look_again(tx, service, [slot])
        yield None
