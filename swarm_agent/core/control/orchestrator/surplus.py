"""Chooses the slots that a replicated service loses when it is scaled down. The first rule that fits applies.

1. If a ``SlotRule`` keeps the slots in order, the highest numbers go, so that the oldest data stays in use.
2. Otherwise slots without a node go first, and then those on the node with the most. Among equals, a slot
   that does not run goes before one that does, and a high number before a low one (behaviour.md 9.4).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from swarm_agent.core.control.orchestrator.slot_index import SlotIndex
from swarm_agent.core.control.tasks import live
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Service


class _Slot(NamedTuple):
    """Of two slots that are otherwise equal, the greater one is removed first."""

    is_down: bool
    number: int


def order_slots(
    tx: Transaction, service: Service, index: SlotIndex, open_occupied: Iterable[int | str]
) -> Iterator[int]:
    """Yield the occupied slots in the order of their removal."""
    if any(rule.keeps_order(service) for rule in tx.extensions.slot_rules):
        yield from sorted(map(int, (*index.present, *index.older, *open_occupied)), reverse=True)
        return
    by_node = _group_by_node(index, open_occupied)
    yield from (slot.number for slot in reversed(by_node.pop("", [])))
    ranked = sorted(entry for slots in by_node.values() for entry in enumerate(slots))
    yield from (slot.number for _, slot in reversed(ranked))


def _group_by_node(index: SlotIndex, open_occupied: Iterable[int | str]) -> dict[str, list[_Slot]]:
    """Return the sorted slots of each node. The node is "" for a slot with live tasks on none or several."""
    by_node: defaultdict[str, list[_Slot]] = defaultdict(list)
    for settled in (index.present, index.older):
        for task in settled.values():
            by_node[task.node_id].append(_Slot(task.status.state != TaskState.RUNNING, task.slot))
    for number in open_occupied:
        tasks = [task for task in index.open[number] if live(task)]
        node_ids = {task.node_id for task in tasks}
        is_down = all(task.status.state != TaskState.RUNNING for task in tasks)
        by_node[node_ids.pop() if len(node_ids) == 1 else ""].append(_Slot(is_down, int(number)))
    return {node_id: sorted(slots) for node_id, slots in by_node.items()}
