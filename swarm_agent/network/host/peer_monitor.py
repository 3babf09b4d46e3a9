"""Probes peers that leave this host's traffic unanswered, and reports those that are unreachable.

It needs no manager, and only the kernel of the peer. Nothing runs while traffic is answered or absent.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from swarm_agent.network.model.contract import NetworkView

if TYPE_CHECKING:
    from swarm_agent.network.host.probe import Echoes

log = logging.getLogger(__name__)

INTERVAL_S = 0.1
MISSES = 4  # probes in a row
MAX_MISSES = 32  # for a peer whose responses are late
RECOVERY_S = (0.25, 2.0)  # first and longest interval between probes of an unreachable peer

TrafficReports = Callable[[], AsyncGenerator[str, None]]


@dataclass
class _Target:
    node_id: str
    gateway: str
    max_misses: int = MISSES
    responded: bool = False
    probing: bool = False


class PeerMonitor:
    """``changed`` is called after each change of ``unreachable``, a set of node ids."""

    def __init__(self, open_echoes: Callable[[], Echoes], changed: Callable[[], None]) -> None:
        self._open_echoes = open_echoes
        self._changed = changed
        self._targets: dict[str, _Target] = {}  # by gateway
        self._by_address: dict[str, list[_Target]] = {}  # a host that rejoined has several nodes
        self._own_gateway = ""
        self._own_responses = 0
        self.unreachable: frozenset[str] = frozenset()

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

    async def run(self, open_reports: TrafficReports) -> None:
        """Run until cancelled. ``open_reports`` yields the data addresses of suspected peers."""
        try:
            with contextlib.closing(self._open_echoes()) as echoes:
                async with contextlib.aclosing(open_reports()) as reports, asyncio.TaskGroup() as group:
                    async for address in reports:
                        for target in self._by_address.get(address, ()):
                            if not target.probing:
                                target.probing = True
                                group.create_task(self._check(target, echoes))
        except* OSError as errors:
            log.warning(
                "cannot monitor traffic: only the leader detects lost peers: %s", errors.exceptions[0]
            )
            if self.unreachable:  # nothing would notice their recovery
                self.unreachable = frozenset()
                self._changed()

    async def _check(self, target: _Target, echoes: Echoes) -> None:
        self._collect(echoes)
        target.responded = False
        if await self._confirm_loss(target, echoes):
            extra = {"node": target.node_id}
            log.warning("a peer responds to neither traffic nor probes: avoiding its tasks", extra=extra)
            self.unreachable |= {target.node_id}
            self._changed()
            await self._await_recovery(target, echoes)
            log.info("no longer avoiding the tasks of a peer", extra=extra)
            self.unreachable -= {target.node_id}
            self._changed()
        target.probing = False

    async def _confirm_loss(self, target: _Target, echoes: Echoes) -> bool:
        """Counts probes instead of time, because none is sent while this process is stalled."""
        own_responses = self._own_responses
        for misses in range(target.max_misses):
            if misses == 1:  # if this fails too, the host's firewall drops ICMP and probes prove nothing
                echoes.ask(self._own_gateway)
            if await self._probe(target, echoes, INTERVAL_S):
                if not misses:
                    target.max_misses = max(MISSES, target.max_misses - 1)
                return False
        return self._own_responses > own_responses

    async def _await_recovery(self, target: _Target, echoes: Echoes) -> None:
        interval = RECOVERY_S[0]
        while self._targets.get(target.gateway) is target:
            if await self._probe(target, echoes, interval):
                if interval < RECOVERY_S[1]:  # a distant or congested peer must not flap
                    target.max_misses = min(2 * target.max_misses, MAX_MISSES)
                return
            interval = min(2 * interval, RECOVERY_S[1])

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
        for gateway in echoes.answered():
            if gateway == self._own_gateway:
                self._own_responses += 1
            elif gateway in self._targets:
                self._targets[gateway].responded = True
