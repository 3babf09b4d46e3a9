"""Chooses the node for each task of a group with equal needs: filter, rank and pick.

1. Filter: drop the nodes that cannot run the task (``filter_node``).
2. Rank: order the others, best first (``rank_node``).
3. Pick: take the best node (``NodePicker``). With spread preferences, first descend into the branch with the
   fewest tasks of the service, at each level. Of equal branches, the one whose pick has the best rank wins.

A placement changes only the chosen node, so only that node is filtered and ranked again for the next task.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from typing import NamedTuple

from swarm_agent.core.control.scheduler.feasibility import Preferences, Requirements, unmet
from swarm_agent.core.control.scheduler.rejections import refusal_of
from swarm_agent.core.control.scheduler.spread import Path, path_of
from swarm_agent.core.control.scheduler.usage import ClusterUsage, NodeUsage
from swarm_agent.core.objects.stored.records import Node

_UNUSED = NodeUsage()


def filter_node(usage: ClusterUsage, requirements: Requirements, preferences: Preferences, node: Node) -> str:
    """Return the code of the first filter that rejects the node, or "" if the node is feasible."""
    return refusal_of(usage, requirements, preferences, node) if node.id in usage.up else "ready"


class NodeRank(NamedTuple):
    """How well a node suits a task. The lowest rank is the best, and earlier fields weigh more."""

    recent_failures: int  # of the task's revision
    unmet_preferences: int
    service_tasks: int
    load: tuple[int, ...]
    node_id: str


def rank_node(usage: ClusterUsage, preferences: Preferences, node: Node, now: int) -> NodeRank:
    """Return the node's rank for the next task of a service."""
    use = usage.nodes.get(node.id, _UNUSED)
    failures = usage.failures(node.id, preferences.revision_id, now)
    missed = unmet(preferences, node.id, usage)
    if preferences.strategy == "binpack":  # the fullest node is the best
        return NodeRank(failures, missed, 0, (-_measure_reserved_share(node, use), -use.active), node.id)
    return NodeRank(failures, missed, use.by_service.get(preferences.service_id, 0), (use.active,), node.id)


def _measure_reserved_share(node: Node, use: NodeUsage) -> int:
    """Return the sum of the reserved shares of CPU and memory, in millionths."""
    total = node.description
    cpu = use.cpu * 1_000_000 // total.nano_cpus if total.nano_cpus else 0
    memory = use.memory * 1_000_000 // total.memory_bytes if total.memory_bytes else 0
    return cpu + memory


class NodeSearch:
    """Filters and ranks every node. ``node_cache`` has a faster subclass that leads to the same picks."""

    def __init__(self, usage: ClusterUsage) -> None:
        self.usage = usage

    def rank_feasible(
        self,
        requirements: Requirements,
        preferences: Preferences,
        now: int,
        task_count: int,  # noqa: ARG002 - a subclass may omit nodes that so few tasks cannot reach
    ) -> list[NodeRank]:
        """Return the ranks of the nodes that pass all filters."""
        return [
            rank_node(self.usage, preferences, node, now)
            for node in self.usage.list_nodes()
            if not filter_node(self.usage, requirements, preferences, node)
        ]

    def count_rejections(self, requirements: Requirements, preferences: Preferences) -> Counter[str]:
        """Return how many nodes each filter rejects, by its code."""
        codes = (filter_node(self.usage, requirements, preferences, node) for node in self.usage.list_nodes())
        return Counter(filter(None, codes))


class _Branch:
    """The nodes that share their values for the first spread preferences. The root has all nodes."""

    def __init__(self) -> None:
        self.service_tasks = 0  # on all its nodes, feasible or not
        self.children: defaultdict[str, _Branch] = defaultdict(_Branch)  # by the next preference's value
        self.ranks: list[NodeRank] = []  # a heap of the feasible nodes; only a leaf has any
        self._offers: list[tuple[int, NodeRank]] = []  # a heap: each child's tasks and pick, if it has one

    def pick(self) -> NodeRank | None:
        if self._offers:
            return self._offers[0][1]
        return self.ranks[0] if self.ranks else None

    def sort(self) -> None:
        """Order the nodes and the branches at all levels. Call it once, before the first pick."""
        self.ranks.sort()
        for child in self.children.values():
            child.sort()
            self._offer(child)

    def replace_pick(self, path: Path, rank: NodeRank | None) -> None:
        """Count a task on the picked node, and give it its new rank, or drop it if it has none."""
        self.service_tasks += 1
        if path:
            child = self.children[path[0]]
            child.replace_pick(path[1:], rank)
            heapq.heappop(self._offers)
            self._offer(child)
        elif rank is None:
            heapq.heappop(self.ranks)
        else:
            heapq.heapreplace(self.ranks, rank)

    def _offer(self, child: _Branch) -> None:
        if (rank := child.pick()) is not None:
            heapq.heappush(self._offers, (child.service_tasks, rank))

    def descend(self, path: Path, added_tasks: int = 0) -> _Branch:
        """Return the leaf at the end of a path, and count further tasks in each branch on the way."""
        branch = self
        for value in path:
            branch = branch.children[value]
            branch.service_tasks += added_tasks
        return branch


class NodePicker:
    """Picks the nodes for up to ``task_count`` tasks, one after another."""

    def __init__(
        self,
        search: NodeSearch,
        requirements: Requirements,
        preferences: Preferences,
        now: int,
        task_count: int,
    ) -> None:
        self._usage = usage = search.usage
        self._requirements = requirements
        self._preferences = preferences
        self._now = now
        self._root = _Branch()
        ranks = search.rank_feasible(requirements, preferences, now, task_count)
        if not preferences.spread:
            self._root.ranks = sorted(ranks)
            return
        for rank in ranks:
            self._root.descend(path_of(usage.rows[rank.node_id], preferences.spread)).ranks.append(rank)
        for node in filter(None, map(usage.rows.get, usage.hosting.get(preferences.service_id, ()))):
            tasks = usage.nodes[node.id].by_service[preferences.service_id]
            self._root.descend(path_of(node, preferences.spread), tasks)
        self._root.sort()

    def pick(self) -> Node | None:
        """Return the best node for the next task, or None if no node is feasible."""
        rank = self._root.pick()
        return None if rank is None else self._usage.rows[rank.node_id]

    def record_placement(self, node: Node) -> None:
        """Filter and rank the picked node again, after it got a task."""
        is_rejected = filter_node(self._usage, self._requirements, self._preferences, node)
        rank = None if is_rejected else rank_node(self._usage, self._preferences, node, self._now)
        self._root.replace_pick(path_of(node, self._preferences.spread), rank)
