"""Begins to encrypt a pending swarm once no node would be cut off. Leader only.

Each host then replaces its VXLAN devices. Bridges and tracked connections stay, and ``ov-node`` drops what
would meanwhile leave by its default route. The swarm's label overrides ``Cluster.encrypted``.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Container, Sequence

import msgspec

from swarm_agent.core.control.loop import Propose
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels import encryption
from swarm_agent.core.objects.stored.records import Cluster, Node
from swarm_agent.core.store import Change, Group, Put, Store
from swarm_agent.core.system import supervision

log = logging.getLogger(__name__)

INTERVAL_S = 1.0  # between two checks, which read all nodes


class EncryptionSwitch:
    """``get_former``: ids of the nodes of a restored backup. They are lost, so it waits for none of them."""

    def __init__(self, store: Store, propose: Propose, get_former: Callable[[], Container[str]]) -> None:
        self._get_former = get_former
        self._store = store
        self._propose = propose
        self._wake = asyncio.Event()

    def _on_commit(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        if encryption.is_pending(self._store.cluster):
            self._wake.set()

    async def run(self) -> None:
        """Until cancelled."""
        unwatch = self._store.watch(supervision.guard(self._on_commit), Node, Cluster)
        try:
            while True:
                self._wake.clear()
                try:
                    await self._switch()
                except SwarmError as err:
                    log.info("cannot begin to encrypt yet: %s", err)
                    self._wake.set()
                await self._wake.wait()
                await asyncio.sleep(INTERVAL_S)
        finally:
            unwatch()

    async def _switch(self) -> None:
        cluster = self._store.cluster
        if cluster is None or not encryption.is_pending(cluster):
            return
        former = self._get_former()
        nodes = [
            n for n in self._store.nodes.all() if n.id not in former or n.status.state == NodeState.READY
        ]
        if not nodes or encryption.find_obstacle(nodes):
            return
        write = Put(msgspec.structs.replace(cluster, encrypted=True), cluster.version)
        if (await self._propose((Group("encryption", (write,)),))).accepted[0]:
            log.info("every node reaches the others through WireGuard: all traffic is encrypted from now on")
