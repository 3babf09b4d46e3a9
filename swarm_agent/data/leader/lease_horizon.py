"""Records in advance until when the owner of a volume may be granted leases.

Leases are not in the log. Without this limit, a leader that is elected after a blackout would have to assume
that the writers had run all the time.

``leased_until`` is 30 s ahead, so a leader that commits nothing for 15 to 30 s grants that node no more
leases. A single manager sets no limit, because it must keep granting leases with a full disk.
``--force-new-cluster`` and a restore clear it, because their log may lack later extensions.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection

from msgspec.structs import replace

from swarm_agent.core.control.loop import Propose
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import Group, Put, Store
from swarm_agent.data.failover import leasing, writes

log = logging.getLogger(__name__)

AHEAD = 30 * SECOND  # it is extended when half of this is left
REPORT = 5 * SECOND  # for a returning owner to report that its writers have ended; well below a lease


class LeaseHorizon:
    """Lives for one term of leadership. Its writes run beside the grants, so a slow disk delays no lease."""

    def __init__(self, store: Store, propose: Propose, now: Callable[[], int]) -> None:
        self._store = store
        self._propose = propose
        self._now = now
        self._expiring: set[str] = set()  # names of volumes
        self._lapsed: dict[str, int] = {}  # by volume: when its limit was found to have lapsed
        self._due = asyncio.Event()

    def admit(self, node_ids: Collection[str]) -> set[str]:
        """Return those of the nodes that may get a lease now, and have their limits extended in time."""
        admitted, now = set(node_ids), self._now()
        for volume in self._store.volumes.all() if node_ids else ():
            if volume.owner not in node_ids or volume.leased_until > now + AHEAD // 2:
                continue
            if (volume.leased_until or self._needs_limit(volume)) and not self._awaits_report(volume, now):
                self._expiring.add(volume.id)
                self._due.set()
            if 0 < volume.leased_until < now:
                admitted.discard(volume.owner)
        return admitted

    def _awaits_report(self, volume: ManagedVolume, now: int) -> bool:
        """Return whether the limit is still needed as the evidence of when the writes ended."""
        if volume.written_until or not writes.has_lapsed(self._store, volume, now):
            self._lapsed.pop(volume.id, None)
            return False
        return 0 <= now - self._lapsed.setdefault(volume.id, now) < REPORT

    def _needs_limit(self, volume: ManagedVolume) -> bool:
        """A single manager leads even with a full disk, and must then still grant leases."""
        store = self._store
        is_automatic = volume.replicated and leasing.fails_over(store, volume.id)
        managers = sum(node.role == "manager" for node in store.nodes.all())
        return is_automatic and managers > 1 and writes.is_leased(store, volume)

    async def run(self) -> None:
        """Write the limits until cancelled. The next heartbeat repeats a write that has failed."""
        while True:
            await self._due.wait()
            volumes = filter(None, map(self._store.volumes.get, sorted(self._expiring)))
            try:
                await self._propose(tuple(map(self._extend, volumes)))
            except SwarmError as err:
                log.info("cannot extend the limit of leases: %s", err)
            self._expiring.clear()
            self._due.clear()

    def _extend(self, volume: ManagedVolume) -> Group:
        until = self._now() + AHEAD if self._needs_limit(volume) else 0
        return Group(f"volume/{volume.id}", (Put(replace(volume, leased_until=until), volume.version),))
