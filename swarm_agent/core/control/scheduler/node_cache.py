"""The scheduler's only cache. It spares a small service the search through all nodes, and changes no pick.

For each set of requirements, it keeps the nodes filtered and ranked for a *blank* service: one without tasks,
failures or preferences. A real service can only reject further nodes, or rank a node worse. So once the
sorted list has yielded as many nodes with an unchanged rank as there are tasks, no later node can be picked.

``tests/properties/test_placement.py`` compares all results with those of a plain ``NodeSearch``.
"""

from __future__ import annotations

import bisect
from collections import Counter

from swarm_agent.core.control.scheduler.feasibility import Preferences, Requirements, wish_refusal
from swarm_agent.core.control.scheduler.node_selection import NodeRank, NodeSearch, filter_node, rank_node
from swarm_agent.core.control.scheduler.usage import ClusterUsage, NodeUsage

MAX_LISTS = 64  # the least recently used one is dropped
_UNUSED = NodeUsage()


class _NodeList:
    """The results of filtering and ranking all nodes for a blank service."""

    def __init__(self, requirements: Requirements, strategy: str) -> None:
        self.feasible: list[NodeRank] = []  # best first
        self.rejected: dict[str, str] = {}  # node id -> code of the filter
        self._ranks: dict[str, NodeRank] = {}  # the entries of ``feasible``, by node id
        self._requirements = requirements
        self._blank = Preferences(service_id="", revision_id="", strategy=strategy)
        self._position = -1  # in the changelog of the usage

    def update(self, usage: ClusterUsage) -> None:
        """Filter and rank the nodes that have changed since the last call."""
        changed = usage.list_changed_nodes(self._position)
        self._position = usage.written
        for node_id in {*usage.rows, *self._ranks, *self.rejected} if changed is None else changed:
            self.rejected.pop(node_id, None)
            if outdated := self._ranks.pop(node_id, None):
                del self.feasible[bisect.bisect_left(self.feasible, outdated)]
            if (node := usage.rows.get(node_id)) is None:
                continue
            usage.nodes_read += 1
            if code := filter_node(usage, self._requirements, self._blank, node):
                self.rejected[node_id] = code
            else:
                self._ranks[node_id] = rank_node(usage, self._blank, node, now=0)
                bisect.insort(self.feasible, self._ranks[node_id])


class CachedNodeSearch(NodeSearch):
    def __init__(self, usage: ClusterUsage) -> None:
        super().__init__(usage)
        self._lists: dict[tuple[Requirements, str], _NodeList] = {}

    def rank_feasible(
        self, requirements: Requirements, preferences: Preferences, now: int, task_count: int
    ) -> list[NodeRank]:
        ranks, unchanged = [], 0
        for blank_rank in self._load_list(requirements, preferences.strategy).feasible:
            if self._filter_for_service(preferences, blank_rank.node_id):
                continue
            ranks.append(rank_node(self.usage, preferences, self.usage.rows[blank_rank.node_id], now))
            unchanged += ranks[-1] == blank_rank
            if unchanged >= task_count and not preferences.spread:  # any branch may be the next one
                break
        return ranks

    def count_rejections(self, requirements: Requirements, preferences: Preferences) -> Counter[str]:
        nodes = self._load_list(requirements, preferences.strategy)
        codes = (self._filter_for_service(preferences, rank.node_id) for rank in nodes.feasible)
        return Counter([*nodes.rejected.values(), *filter(None, codes)])

    def _filter_for_service(self, preferences: Preferences, node_id: str) -> str:
        usage = self.usage
        usage.nodes_read += 1
        return wish_refusal(preferences, usage.rows[node_id], usage.nodes.get(node_id, _UNUSED), usage)

    def _load_list(self, requirements: Requirements, strategy: str) -> _NodeList:
        key = (requirements, strategy)
        nodes = self._lists.pop(key) if key in self._lists else _NodeList(requirements, strategy)
        self._lists[key] = nodes
        if len(self._lists) > MAX_LISTS:
            del self._lists[next(iter(self._lists))]
        nodes.update(self.usage)
        return nodes
