"""Keeps the network of this host as the latest network view describes it."""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Callable

from swarm_agent.core.network.host.avoidance import UnreachablePeers, exclude_peers
from swarm_agent.core.network.host.peer_monitor import PeerMonitor
from swarm_agent.core.network.host.probe import Echoes
from swarm_agent.core.network.model.contract import NetworkView, NodeNetwork
from swarm_agent.core.network.model.planner import only_adds
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.examination import Trouble
from swarm_agent.core.system import slowness
from swarm_agent.core.system.waiting import wait_for_event

log = logging.getLogger(__name__)

RECHECK_EVERY_S = 60.0
FULL_RECHECK_EVERY = 15  # rechecks; it reloads every rule
BURST, INTERVAL_S = 10, 1.0  # after so many changes in a row, additions are applied at this interval
RETRY_S = 0.5
REMEMBERED_NAMES = 1024
LATE_S = 15.0  # for a change


class NetworkApplier:
    """Applies the latest view; views that were superseded in the meantime are skipped."""

    def __init__(self, network: NodeNetwork, echoes: Callable[[], Echoes]) -> None:
        self._network = network
        self.peer_monitor = PeerMonitor(echoes, self._avoid)
        self.on_change: Callable[[NetworkView, UnreachablePeers], None] = lambda _view, _peers: None
        self.told: NetworkView | None = None  # as received, including peers that do not answer
        self.overlay_names: dict[str, str] = {}  # by id, also of overlays that have left this host
        self._unreachable = UnreachablePeers()
        self._wanted: NetworkView | None = None
        self.done: NetworkView | None = None  # the last one that was applied
        self._version = self._done_version = 0  # count the wanted views
        self._news = asyncio.Event()
        self._urgent = asyncio.Event()  # the wanted view must not wait for further changes
        self._paid_until = 0.0  # when the changes so far would have been applied, one for each interval
        self._applied = asyncio.Event()
        self._engine_due = asyncio.Event()
        self._retrying: asyncio.TimerHandle | None = None
        self._began: float | None = None  # when the change in progress began, in the event loop's time

    def take(self, view: NetworkView) -> None:
        old, self.told = self.told, view
        if old is None or not self._get_delay() or not only_adds(old, view):
            self._urgent.set()
        self.overlay_names.update((overlay.network_id, overlay.name) for overlay in view.overlays)
        while len(self.overlay_names) > REMEMBERED_NAMES:
            del self.overlay_names[next(iter(self.overlay_names))]
        if old is None or (old.peers, old.underlay, old.number) != (view.peers, view.underlay, view.number):
            self.peer_monitor.set_peers(view)
        self._want()

    def _avoid(self, peers: UnreachablePeers) -> None:
        self._unreachable = peers
        self._urgent.set()
        self._want()

    @property
    def avoided(self) -> frozenset[str]:
        """The ids of the peers that leave this node's traffic unanswered."""
        return self._unreachable.avoided

    def _want(self) -> None:
        """Apply the received view without the peers that do not answer."""
        if self.told is not None:
            self._wanted = exclude_peers(self.told, self._unreachable)
            self._version += 1
            self._news.set()
            self.on_change(self.told, self._unreachable)

    def engine_changed(self) -> None:
        """The engine's own networks have changed. The plan depends on them too."""
        self._network.engine_changed()
        self._engine_due.set()

    async def ready(self) -> None:
        """Wait until the latest view has been applied as far as possible: tasks need the networks that arrived before them."""
        version = self._version
        while self._done_version < version:
            self._urgent.set()
            self._applied.clear()
            await self._applied.wait()

    async def run(self) -> None:
        """Apply views until cancelled. The engine has its own loop, so that it cannot delay them."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._sync_engine())
            await self._apply_views()

    async def _sync_engine(self) -> None:
        while True:
            await self._engine_due.wait()
            self._engine_due.clear()
            try:
                if await self._network.sync_engine():
                    self._news.set()
            except Exception:  # an unexpected response must not end this loop
                log.exception("internal error while checking the engine's networks")

    async def _apply_views(self) -> None:
        """Apply each new view. After a failure, retry for as long as it is the latest; tasks that do not need the failed part continue."""
        avoided: frozenset[str] = frozenset()
        while True:
            await self._news.wait()
            await self._coalesce()
            self._news.clear()
            view, version, gone = self._wanted, self._version, self._unreachable.avoided
            if view is None:
                continue
            self._began = asyncio.get_running_loop().time()
            try:
                await self._network.apply(view)
                if gone - avoided:
                    await self._network.reroute_unanswered()
                avoided = gone
            except (SwarmError, OSError) as err:  # such as a full disk
                log.error("%s", err)
                self._retry()
            except Exception:  # a bug with one view must not end this loop
                log.exception("internal error while setting up this node's network, trying again")
                self._retry()
            self._began = None
            self.done, self._done_version = view, version
            self._applied.set()
            self._engine_due.set()

    def _get_delay(self) -> float:
        return max(0.0, self._paid_until - BURST * INTERVAL_S - asyncio.get_running_loop().time())

    async def _coalesce(self) -> None:
        if delay := self._get_delay():
            await wait_for_event(self._urgent, delay)
        self._urgent.clear()
        now = asyncio.get_running_loop().time()
        self._paid_until = min(max(self._paid_until, now), now + BURST * INTERVAL_S) + INTERVAL_S

    def late(self) -> tuple[Trouble, ...]:
        """Whether a change takes so long that it probably hangs."""
        lasts = asyncio.get_running_loop().time() - self._began if self._began is not None else 0.0
        if lasts < LATE_S * slowness.get_own():
            return ()
        what = f"the latest change of the networks has not finished within {LATE_S:.0f} s"
        return (Trouble(code="NETWORK_BROKEN", entry="latest change of the networks", what=what),)

    def _retry(self) -> None:
        if self._retrying is not None:  # or each new view would add its own series of retries
            self._retrying.cancel()
        self._retrying = asyncio.get_running_loop().call_later(RETRY_S, self._news.set)

    async def look_at_ports(self) -> None:
        """Apply the view again if a program of this host has begun or ceased to use a published port."""
        if await self._network.ports_changed():
            self._news.set()

    async def keep(self) -> None:
        """Check everything periodically, because other programs change firewalls and links too."""
        for number in itertools.count(1):
            await asyncio.sleep(RECHECK_EVERY_S)
            await self._network.recheck(full=number % FULL_RECHECK_EVERY == 0)
            self._news.set()
