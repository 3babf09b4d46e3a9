"""Which published ports this host leaves to its own programs. ``sockets`` finds the programs and decides; the answer is kept in the state files, for netd and
for after a reboot. Runs in the worker thread."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable

from swarm_agent.network.kernel.sockets import HostSockets, Seen, Yielded
from swarm_agent.network.model.contract import PortKey
from swarm_agent.network.model.plan import Left
from swarm_agent.network.state_files import PortsEntry, StateFiles

log = logging.getLogger(__name__)


class LeftPorts:
    """``published``: the ports of the last view; ``left``: what the last ``look`` found."""

    def __init__(self, journal: StateFiles, sockets: HostSockets) -> None:
        self._journal = journal
        self._sockets = sockets
        self._yielded = Yielded()
        self.published: frozenset[PortKey] = frozenset()
        self.left = Left()

    def remember(self) -> None:
        """Take up what was written before this daemon started."""
        yielded = self._journal.get_ports().yielded
        self._yielded.remember(((protocol, number) for protocol, number in yielded), time.monotonic())

    def write(self, taken: Iterable[PortKey]) -> None:
        """``taken``: the published ports that the swarm serves here, which netd holds."""
        self._journal.put_ports(PortsEntry(tuple(sorted(taken)), tuple(sorted(self._yielded.ports))))

    def seen(self) -> Seen:
        return self._sockets.seen(lambda: set(self._journal.get_holds().inodes))

    def look(self) -> Left:
        seen = self.seen() if self.published else Seen({}, frozenset())
        before = self._yielded.ports
        found = self._yielded.look(self.published, seen.holders, time.monotonic())
        for protocol, number in sorted(found - before):
            log.warning(
                f"published port {number}/{protocol} is not published on this host: {seen.holders.get((protocol, number))} holds it"
            )
        for protocol, number in sorted((before - found) & self.published):
            log.info(f"published port {number}/{protocol} is free again: publishing it on this host")
        self.left = Left(found, seen.inward & self.published)
        return self.left
