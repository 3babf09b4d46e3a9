"""Probes suspected peers, and reports those that are unreachable.

1. A peer is suspected if it leaves this host's traffic unanswered, or if the leader reports it as silent.
   Nothing is sent without a suspicion, and the first kind needs no manager.
2. A probe is an echo request through the tunnel. After ``MISSES`` in a row the peer is avoided, unless this
   host's own firewall drops ICMP. A distant peer is allowed more misses, and so is one that keeps stalling.
3. One response ends that. So does the end of the leader's report, if that was the only suspicion.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass

from swarm_agent.core.network.host.avoidance import UnreachablePeers
from swarm_agent.core.network.host.probe import Echoes
from swarm_agent.core.network.model.contract import NetworkView
from swarm_agent.core.system.backoff import compute_backoff, generate_backoff

log = logging.getLogger(__name__)

INTERVAL_S = 0.1
MISSES = 4  # probes in a row
MAX_MISSES = 32  # for a distant or stalling peer
STALL_EXPIRY_S = 20.0  # after this long without a stall, earlier ones no longer count
RECOVERY_S = (0.25, 2.0)  # first and longest interval between probes of an unreachable peer
LOST_S = 30.0  # then connections are reset also to tasks that nothing replaces

TrafficReports = Callable[[], AsyncGenerator[str, None]]


@dataclass
class _Target:
    node_id: str
    gateway: str
    responded: bool = False
    latency_s: float = 0.0  # of the last response
    probing: bool = False
    unanswered: bool = False  # traffic was, since the last response
    unreachable: bool = False
    gone_s: float = 0.0  # for which it has been both unreachable and silent
    stalls: int = 0  # times that it was avoided only briefly
    stalled_at: float = -math.inf

    def count_recent_stalls(self, now: float) -> int:
        return self.stalls if now - self.stalled_at < STALL_EXPIRY_S else 0

    def record_stall(self, now: float, *, avoided: bool) -> None:
        self.stalls, self.stalled_at = self.count_recent_stalls(now) + avoided, now

    def compute_max_misses(self, now: float) -> int:
        """Allow two round trips, or twice the misses for each recent stall but the first.

        A single stall is a short outage, which must not delay the detection of the next one.
        """
        for_distance = min(math.ceil(2 * self.latency_s / INTERVAL_S), MAX_MISSES)
        return max(for_distance, compute_backoff(self.count_recent_stalls(now) - 1, MISSES, MAX_MISSES))


class PeerMonitor:
    """``changed`` is called whenever the unreachable peers change."""

    def __init__(
        self, open_echoes: Callable[[], Echoes], changed: Callable[[UnreachablePeers], None]
    ) -> None:
        self._open_echoes = open_echoes
        self._changed = changed
        self._targets: dict[str, _Target] = {}  # by gateway
        self._by_address: dict[str, list[_Target]] = {}  # a host that rejoined has several nodes
        self._own_gateway = ""
        self._own_responses = 0
        self._silent: frozenset[str] = frozenset()
        self._suspected: asyncio.Queue[_Target] = asyncio.Queue()
        self._published = UnreachablePeers()

    def set_peers(self, view: NetworkView) -> None:
        self._own_gateway = view.underlay.gateway(view.number)
        known, self._targets, self._by_address = self._targets, {}, {}
        for peer in view.peers:
            if peer.node_id != view.node_id:
                gateway = view.underlay.gateway(peer.number)
                target = known.get(gateway)
                if target is None or target.node_id != peer.node_id:
                    target = _Target(peer.node_id, gateway)
                self._targets[gateway] = target
                self._by_address.setdefault(peer.data_addr, []).append(target)
        self._apply_silent()

    def set_silent(self, node_ids: tuple[str, ...]) -> None:
        """Take the leader's list of the nodes that miss their heartbeats."""
        self._silent = frozenset(node_ids)
        self._apply_silent()

    def list_gone(self) -> frozenset[str]:
        """Return the ids of the nodes that miss their heartbeats, and do not respond to probes either."""
        return self._published.gone

    def _apply_silent(self) -> None:
        for target in self._targets.values():
            if target.node_id in self._silent:
                self._suspect(target)
            else:
                target.gone_s = 0.0
                target.unreachable &= target.unanswered
        self._publish()

    def _suspect(self, target: _Target) -> None:
        if not target.probing:
            target.probing = True
            self._suspected.put_nowait(target)

    def _is_suspected(self, target: _Target) -> bool:
        is_peer = self._targets.get(target.gateway) is target
        return is_peer and (target.unanswered or target.node_id in self._silent)

    def _publish(self) -> None:
        avoided = [target for target in self._targets.values() if target.unreachable]
        peers = UnreachablePeers(
            frozenset(target.node_id for target in avoided),
            frozenset(target.node_id for target in avoided) & self._silent,
            frozenset(target.node_id for target in avoided if target.gone_s >= LOST_S),
        )
        if peers == self._published:
            return
        for node_id in sorted(peers.avoided - self._published.avoided):
            log.warning("a peer does not respond to probes: avoiding its tasks", extra={"node": node_id})
        for node_id in sorted(self._published.avoided - peers.avoided):
            log.info("no longer avoiding the tasks of a peer", extra={"node": node_id})
        self._published = peers
        self._changed(peers)

    async def run(self, open_reports: TrafficReports) -> None:
        """Run until cancelled. ``open_reports`` yields the addresses that leave traffic unanswered."""
        try:
            echoes = self._open_echoes()
        except OSError as err:
            log.warning("cannot probe peers, so a failed peer gets traffic until it is marked down: %s", err)
            return
        with contextlib.closing(echoes):
            async with asyncio.TaskGroup() as group:
                group.create_task(self._read_reports(open_reports))
                while True:
                    group.create_task(self._watch(await self._suspected.get(), echoes))

    async def _read_reports(self, open_reports: TrafficReports) -> None:
        try:
            async with contextlib.aclosing(open_reports()) as reports:
                async for address in reports:
                    for target in self._by_address.get(address, ()):
                        target.unanswered = True
                        self._suspect(target)
        except OSError as err:
            log.warning("cannot monitor traffic: only the leader detects lost peers: %s", err)

    async def _watch(self, target: _Target, echoes: Echoes) -> None:
        while self._is_suspected(target):
            self._collect(echoes)
            target.responded = False
            if await self._confirm_loss(target, echoes) and self._is_suspected(target):
                target.unreachable = True
                self._publish()
                await self._await_recovery(target, echoes)
                target.unreachable, target.gone_s = False, 0.0
                self._publish()
            if target.responded and target.latency_s > INTERVAL_S:
                echoes.ask(target.gateway)  # measure again: that probe may have waited for an outage to end
            target.unanswered = False
            if self._is_suspected(target):
                await asyncio.sleep(INTERVAL_S)
        target.probing = False

    async def _confirm_loss(self, target: _Target, echoes: Echoes) -> bool:
        """Counts probes instead of time, because none is sent while this process is stalled."""
        own_responses, loop = self._own_responses, asyncio.get_running_loop()
        for misses in range(target.compute_max_misses(loop.time())):
            if misses == 1:  # if this fails too, the host's firewall drops ICMP and probes prove nothing
                echoes.ask(self._own_gateway)
            if await self._probe(target, echoes, INTERVAL_S):
                if misses >= MISSES:
                    target.record_stall(loop.time(), avoided=False)
                return False
        return self._own_responses > own_responses

    async def _await_recovery(self, target: _Target, echoes: Echoes) -> None:
        intervals = generate_backoff(*RECOVERY_S)
        while target.unreachable and self._is_suspected(target):
            interval = next(intervals)
            if await self._probe(target, echoes, interval):
                if interval < RECOVERY_S[1]:
                    target.record_stall(asyncio.get_running_loop().time(), avoided=True)
                return
            if target.node_id in self._silent and target.gone_s < LOST_S:
                target.gone_s += interval
                if target.gone_s >= LOST_S:
                    self._publish()

    async def _probe(self, target: _Target, echoes: Echoes, timeout_s: float) -> bool:
        echoes.ask(target.gateway)
        self._collect(echoes)  # hundreds of simultaneous probes would overflow the socket
        for seconds in (INTERVAL_S, timeout_s - INTERVAL_S):
            await asyncio.sleep(seconds)
            self._collect(echoes)
            if target.responded:
                return True
        return False

    def _collect(self, echoes: Echoes) -> None:
        for gateway, latency_s in echoes.answered().items():
            if gateway == self._own_gateway:
                self._own_responses += 1
            elif target := self._targets.get(gateway):
                target.responded, target.latency_s = True, latency_s
