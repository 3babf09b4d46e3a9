"""Probes peers that the managers do not hear, and avoids those that do not answer this node either.

Containers of a node that is silent towards the managers may still work, so they remain backends until replacements run. If the host is dead, however,
its share of all new connections would be lost in the meantime. Therefore each node probes the kernels of silent peers on the path that connections
take: an ICMP echo request to the peer's gateway, through the node network's tunnel. A peer that does not answer gets no new connections from this
node, unless that would leave a service without backends. Its open connections are reset once its tasks are replaced.

Owns the echo requests (``EchoSocket``) and the decision (``Suspects``, ``avoiding``; pure). The leader decides which peers are silent.
``peer_monitor`` adds those that this node finds by itself.
"""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import os
import socket
import struct
import time
from collections.abc import Callable, Container, Mapping
from typing import NamedTuple, Protocol

import msgspec

from swarm_agent.network.host.peer_monitor import PeerMonitor
from swarm_agent.network.kernel.netlink_format import compute_checksum
from swarm_agent.network.model.contract import NetworkView, PublishedPort

log = logging.getLogger(__name__)

EVERY_S = 0.25
MISSES = 4  # unanswered requests in a row, i.e. one second, until a peer is avoided
RARELY = 20  # an avoided peer is probed only every 20th round, i.e. every five seconds
LOST_MISSES = 120  # 30 s; then connections are reset also to tasks that nothing replaces
_ECHO, _ECHO_REPLY = 8, 0
_HEAD = struct.Struct("!BBHHH")
_SOL_RAW, _ICMP_FILTER = 255, 1
_SO_TIMESTAMPNS, _STAMP = 35, struct.calcsize("@ll")


class Echoes(Protocol):
    """Sends echo requests to hosts."""

    def ask(self, address: str, size: int = 0) -> None:
        """Send a request with ``size`` bytes of data. Never blocks; the request may be lost."""

    def answered(self) -> dict[str, float]:
        """The addresses that have answered since the last call, with the time that it took since the last request, in seconds."""
        ...

    def close(self) -> None: ...


class EchoSocket:
    """Implements ``Echoes`` with a raw socket. Raises OSError without the permission to open one."""

    def __init__(self) -> None:
        self._id = int.from_bytes(os.urandom(2), "big")
        self._sequence = 0
        self._socket = socket.socket(
            socket.AF_INET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_ICMP
        )
        only_replies = struct.pack("=I", 0xFFFFFFFF & ~(1 << _ECHO_REPLY))
        self._socket.setsockopt(_SOL_RAW, _ICMP_FILTER, only_replies)
        self._socket.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        self._asked: dict[str, int] = {}  # address -> time of the last request, nanoseconds since the epoch

    def ask(self, address: str, size: int = 0) -> None:
        self._sequence = (self._sequence + 1) & 0xFFFF
        head = _HEAD.pack(_ECHO, 0, 0, self._id, self._sequence)  # data of zeros does not change the sum
        request = _HEAD.pack(_ECHO, 0, compute_checksum(head), self._id, self._sequence) + bytes(size)
        self._asked[address] = time.time_ns()
        try:
            self._socket.sendto(request, (address, 0))
        except OSError as err:  # no route yet, or a full buffer: counts as a lost request
            log.debug("cannot send an echo request to %s: %s", address, err)

    def answered(self) -> dict[str, float]:
        found: dict[str, float] = {}
        while True:
            try:
                packet, extra, _, (address, _) = self._socket.recvmsg(256, 64)
            except OSError:
                return found
            # The kernel's time of arrival: this process may read the answer much later.
            came = next((struct.unpack("@ll", data) for *_, data in extra if len(data) == _STAMP), None)
            at_ns = came[0] * 1_000_000_000 + came[1] if came is not None else time.time_ns()
            at = (packet[0] & 0x0F) * 4 if packet else 0
            if len(packet) >= at + _HEAD.size and _HEAD.unpack_from(packet, at)[3] == self._id:
                found[address] = max(0, at_ns - self._asked.get(address, at_ns)) / 1e9

    def close(self) -> None:
        self._socket.close()


# --- the decision ----------------------------------------------------------------------------------------------------
class Suspects:
    """The peers that the managers do not hear, with the number of rounds since each last answered us. Rounds are counted instead of time, because no
    requests are sent while this process does not run."""

    def __init__(self) -> None:
        self._misses: dict[str, int] = {}  # address -> rounds since its last answer
        self._nodes: dict[str, str] = {}  # address -> node id

    def __bool__(self) -> bool:
        """Whether there are any, even if none has to be probed now."""
        return bool(self._nodes)

    def are(self, nodes: Mapping[str, str]) -> None:
        """Replace the suspected peers, keeping the counts of those that remain. ``nodes``: node id by the address to probe."""
        self._nodes = dict(nodes)
        self._misses = {address: self._misses.get(address, 0) for address in self._nodes}

    def round(self, answered: Container[str]) -> list[str]:
        """Take the addresses that answered since the last round, and return those to probe now. Avoided peers are probed rarely until they answer."""
        for address in self._misses:
            self._misses[address] = 0 if address in answered else self._misses[address] + 1
        return [
            a for a, misses in self._misses.items() if misses <= MISSES or (misses - MISSES) % RARELY == 0
        ]

    def gone(self, after: int = MISSES) -> frozenset[str]:
        """Node ids of the peers to avoid: those that answer neither the managers nor us."""
        return frozenset(self._nodes[a] for a, misses in self._misses.items() if misses > after)


class UnreachablePeers(NamedTuple):
    """Node ids. Each set contains the next."""

    avoided: frozenset[str] = frozenset()  # they do not respond to this node
    gone: frozenset[str] = frozenset()  # the leader reports them too
    lost: frozenset[str] = frozenset()  # for ``LOST_MISSES``


def exclude_peers(view: NetworkView, peers: UnreachablePeers) -> NetworkView:
    """Return the view to apply while these peers are unreachable.

    A task on a peer that is gone disappears once the leader has withdrawn it, which resets its connections.
    On a lost peer it is enough that its service has another backend, as with a global service.
    """
    return _drop_withdrawn(avoiding(_drop_withdrawn(view, peers.gone), peers.avoided), peers.lost)


def _drop_withdrawn(view: NetworkView, nodes: frozenset[str]) -> NetworkView:
    """Return the view without the tasks on these nodes that get no new connections."""
    if not nodes:
        return view
    is_there = _match_addresses(view, nodes)

    def prune(port: PublishedPort) -> PublishedPort:
        draining = tuple(address for address in port.draining if not is_there(address))
        return port if draining == port.draining else msgspec.structs.replace(port, draining=draining)

    distant = nodes - {view.node_id}
    endpoints = tuple(e for e in view.endpoints if e.ready or e.node_id not in distant or not e.service_id)
    return msgspec.structs.replace(view, ports=tuple(map(prune, view.ports)), endpoints=endpoints)


def _match_addresses(view: NetworkView, nodes: frozenset[str]) -> Callable[[str], bool]:
    """Match the node addresses of the tasks on these peers."""
    distant = (p.number for p in view.peers if p.node_id in nodes and p.node_id != view.node_id)
    subnets = [view.underlay.subnet(number) for number in distant]

    def matches(address: str) -> bool:
        ip = ipaddress.IPv4Address(address)
        return any(ip in subnet for subnet in subnets)

    return matches


def avoiding(view: NetworkView, gone: frozenset[str]) -> NetworkView:
    """The view changed so that these nodes get no new connections, except for services that have no other backend. Existing connections continue."""
    if not gone:
        return view
    is_gone = _match_addresses(view, gone)

    def lighter(port: PublishedPort) -> PublishedPort:
        left = tuple(a for a in port.backends if not is_gone(a))
        if not left or left == port.backends:
            return port
        draining = {*port.draining, *port.backends} - set(left)
        return msgspec.structs.replace(port, backends=left, draining=tuple(sorted(draining)))

    served = {(e.network_id, e.service_id) for e in view.endpoints if e.ready and e.node_id not in gone}
    endpoints = tuple(
        msgspec.structs.replace(e, ready=False)
        if e.ready
        and e.node_id in gone
        and e.node_id != view.node_id
        and (e.network_id, e.service_id) in served
        else e
        for e in view.endpoints
    )
    return msgspec.structs.replace(view, ports=tuple(map(lighter, view.ports)), endpoints=endpoints)


# --- the loop --------------------------------------------------------------------------------------------------------
class Prober:
    """``changed`` is called whenever the unreachable peers change."""

    def __init__(
        self, open_echoes: Callable[[], Echoes], changed: Callable[[UnreachablePeers], None]
    ) -> None:
        self._open = open_echoes
        self._changed = changed
        self._suspects = Suspects()
        self._peers: dict[str, str] = {}  # address -> node id
        self._silent: tuple[str, ...] = ()
        self._any = asyncio.Event()
        self._gone: frozenset[str] = frozenset()
        self._lost: frozenset[str] = frozenset()
        self.monitor = PeerMonitor(open_echoes, self._publish)

    def _publish(self) -> None:
        self._changed(UnreachablePeers(self._gone | self.monitor.unreachable, self._gone, self._lost))

    def peers(self, view: NetworkView) -> None:
        """Take all peers from the latest view."""
        self.monitor.set_peers(view)
        self._peers = {
            view.underlay.gateway(p.number): p.node_id for p in view.peers if p.node_id != view.node_id
        }
        self._look()

    def silent(self, nodes: tuple[str, ...]) -> None:
        """Set the ids of the nodes that the managers do not hear."""
        self._silent = nodes
        self._look()

    def _look(self) -> None:
        self._suspects.are({a: node_id for a, node_id in self._peers.items() if node_id in self._silent})
        self._any.set()

    async def run(self) -> None:
        """Probe until cancelled. Sends no requests while the managers hear all nodes."""
        try:
            echoes = self._open()
        except OSError as err:
            log.warning("cannot probe peers that missed their heartbeats: %s", err)
            return
        try:
            await self._ask(echoes)
        finally:
            echoes.close()

    async def _ask(self, echoes: Echoes) -> None:
        while True:
            await self._any.wait()
            for address in self._suspects.round(echoes.answered()):
                echoes.ask(address)
            gone, lost = self._suspects.gone(), self._suspects.gone(LOST_MISSES)
            if (gone, lost) != (self._gone, self._lost):
                for node_id in sorted(gone - self._gone):
                    log.warning(
                        "a peer is unreachable from the managers and this node: sending it no new connections",
                        extra={"node": node_id},
                    )
                for node_id in sorted(self._gone - gone):
                    log.info("sending new connections to a peer again", extra={"node": node_id})
                self._gone, self._lost = gone, lost
                self._publish()
            if not self._suspects:
                self._any.clear()
            await asyncio.sleep(EVERY_S)
