"""Raises the cluster's feature level once every manager knows a higher one. Leader only.

A manager's level is the one it reported in its current session. A manager that is away may come back with an older release, so the level
is not raised while one is missing; to continue without that manager, demote or remove it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple

import msgspec

from swarm_agent.core.control.loop import Propose
from swarm_agent.core.objects import features
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.stored.records import Cluster, Node
from swarm_agent.core.raft import RaftNode
from swarm_agent.core.store import Change, Group, Put, Store
from swarm_agent.core.system.waiting import wait_for_event

log = logging.getLogger(__name__)

RETRY_S = 1.0


class Outlook(NamedTuple):
    """The highest level that all managers know, and the managers that keep it from being higher."""

    level: int
    held_by: tuple[str, ...]  # node ids: managers that are away, or else those with the lowest level


def outlook(levels: Mapping[str, int | None]) -> Outlook:
    """``levels``: each manager's level, None for a manager that is away."""
    away = tuple(sorted(i for i, level in levels.items() if level is None))
    if away or not levels:
        return Outlook(0, away)
    lowest = min(level for level in levels.values() if level is not None)
    return Outlook(lowest, tuple(sorted(i for i, level in levels.items() if level == lowest)))


class FeatureLevelManager:
    """``levels``: the levels that nodes reported in their open sessions, by node id.

    ``convert`` runs before a rise, because the higher level means that all rows are converted.
    """

    def __init__(
        self,
        store: Store,
        raft: RaftNode,
        propose: Propose,
        levels: Callable[[], Mapping[str, int]],
        convert: Callable[[], Awaitable[None]],
    ) -> None:
        self._store = store
        self._raft = raft
        self._propose = propose
        self._levels = levels
        self._convert = convert
        self._wake = asyncio.Event()
        self._unwatch = store.watch(self._on_commit, Node, Cluster)

    def wake(self) -> None:
        """A node has reported its level."""
        self._wake.set()

    def _on_commit(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        self._wake.set()

    def close(self) -> None:
        """Stop watching the store."""
        self._unwatch()

    async def run(self) -> None:
        """Until cancelled."""
        try:
            while True:
                self._wake.clear()
                again = False
                try:
                    again = not await self._raise()
                except SwarmError as err:
                    log.info("cannot raise the feature level yet: %s", err)
                    again = True
                await wait_for_event(self._wake, RETRY_S if again else None)
        finally:
            self.close()

    def outlook(self) -> Outlook:
        """The outlook for all managers, including nodes that are being promoted or demoted."""
        told = self._levels()
        managers = {n.id for n in self._store.nodes.all() if "manager" in (n.role, n.spec.role)}
        managers |= {m.node_id for m in self._raft.status().members}
        return outlook({i: told.get(i) for i in managers})

    async def _raise(self) -> bool:
        """False if it has to be tried again."""
        cluster = self._store.cluster
        if cluster is None:
            return True
        if cluster.feature_level >= features.CURRENT:  # spares a scan of all nodes for each change
            return True
        level = self.outlook().level
        if level <= cluster.feature_level:
            return True
        await self._convert()
        if self.outlook().level != level:
            return False
        raised = msgspec.structs.replace(cluster, feature_level=level)
        result = await self._propose((Group("feature level", (Put(raised, cluster.version),)),))
        if result.accepted[0]:
            log.info(
                "every manager knows feature level %d: raised the swarm to it from level %d",
                level,
                cluster.feature_level,
            )
        return result.accepted[0]
