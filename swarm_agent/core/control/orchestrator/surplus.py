"""Chooses the slots that a replicated service loses when it is scaled down. The first rule that fits applies.

1. If a ``SlotRule`` keeps the slots in order, those without data go first, and then the highest numbers, so
   that the oldest data stays in use.
2. Otherwise slots without a node go first.
3. With spread preferences, the scheduler's choice is reversed: the next slot is in the branch with the most
   slots, on the node with the worst rank.
4. Without them, it is on the node with the most slots, as in Docker (behaviour.md 9.4).

Among equals, a slot that does not run goes before one that does, and a high number before a low one.
In rule 3, the strategy binpack prefers the emptiest node to a high number.
"""

from __future__ import annotations

import bisect
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from swarm_agent.core.control.orchestrator.slot_index import SlotIndex
from swarm_agent.core.control.scheduler.feasibility import Preferences, preferences_of, spread_of
from swarm_agent.core.control.scheduler.node_selection import NodeRank, rank_node
from swarm_agent.core.control.scheduler.spread import Path, path_of
from swarm_agent.core.control.tasks import live
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Service


class _Slot(NamedTuple):
    """Of two slots that are otherwise equal, the greater one is removed first."""

    is_down: bool
    number: int


class _Candidate(NamedTuple):
    """A node and its next slot. The greatest one loses that slot."""

    rank: NodeRank  # without the load and the id, which must not save a task that is down
    is_down: bool
    load: tuple[int, ...]  # only with binpack
    number: int
    node_id: str


def order_slots(
    tx: Transaction, service: Service, index: SlotIndex, open_occupied: Iterable[int | str]
) -> Iterator[int]:
    """Yield the occupied slots in the order of their removal. Remove each before asking for the next."""
    if any(rule.keeps_order(service) for rule in tx.extensions.slot_rules):
        occupied = map(int, (*index.present, *index.older, *open_occupied))
        yield from sorted(occupied, key=lambda slot: (_has_data(tx, service, slot), -slot))
        return
    by_node = _group_by_node(index, open_occupied)
    yield from (slot.number for slot in reversed(by_node.pop("", [])))
    revision = tx.view.revisions.get(service.revision_id)
    if revision is not None and spread_of(revision):
        yield from _order_by_branch(tx, preferences_of(revision, service, tx.view, tx.usage), by_node)
    else:
        ranked = sorted(entry for slots in by_node.values() for entry in enumerate(slots))
        yield from (slot.number for _, slot in reversed(ranked))


def _has_data(tx: Transaction, service: Service, slot: int) -> bool:
    return any(rule.has_data(tx.view, service.spec.name or "", slot) for rule in tx.extensions.slot_rules)


def _order_by_branch(
    tx: Transaction, preferences: Preferences, by_node: dict[str, list[_Slot]]
) -> Iterator[int]:
    def rank_for_removal(node_id: str) -> _Candidate:
        rank = rank_node(tx.usage, preferences, tx.usage.rows[node_id], tx.now)
        slot, load = by_node[node_id][-1], rank.load if preferences.strategy == "binpack" else ()
        return _Candidate(rank._replace(load=(), node_id=""), slot.is_down, load, slot.number, node_id)

    def list_branches(path: Path) -> list[Path]:
        return [path[: depth + 1] for depth in range(len(path))]

    sizes: Counter[Path] = Counter()  # the number of slots in each branch, at all levels
    leaves: defaultdict[Path, list[_Candidate]] = defaultdict(list)  # the worst node is the last
    for node_id, slots in by_node.items():
        if (node := tx.usage.rows.get(node_id)) is None:  # it has left the swarm
            yield from (slot.number for slot in reversed(slots))
            continue
        path = path_of(node, preferences.spread)
        sizes.update(dict.fromkeys(list_branches(path), len(slots)))
        bisect.insort(leaves[path], rank_for_removal(node_id))
    while leaves:
        path = max(
            leaves, key=lambda leaf: ([sizes[branch] for branch in list_branches(leaf)], leaves[leaf][-1])
        )
        node_id = leaves[path].pop().node_id
        yield by_node[node_id].pop().number
        sizes.subtract(list_branches(path))
        if by_node[node_id]:
            bisect.insort(leaves[path], rank_for_removal(node_id))
        elif not leaves[path]:
            del leaves[path]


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
