"""Turns missed heartbeats into node states. ``liveness`` keeps the deadlines.

1. A new leader marks all nodes unknown, and gives them time to connect.
2. A node that misses a few heartbeats is reported to all others, which probe it.
3. If most nodes, or the leader's own, are silent, the leader first confirms that it still leads.
4. A node past its deadline is down. Time in which the leader was suspended does not count, and a leader
   that becomes slow extends the running deadlines.
5. An announced pause extends the deadline only while the node's host replies to the leader's probes.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping

from swarm_agent.core.dispatcher.liveness import Liveness
from swarm_agent.core.dispatcher.node_session import NodeSession
from swarm_agent.core.dispatcher.node_status import mark_silent, with_state
from swarm_agent.core.dispatcher.node_writer import NodeWriter
from swarm_agent.core.dispatcher.session_timing import compute_timing
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import NotFound, SwarmError
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored import conditions
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.rpc.messages import BEATS_A_PERIOD
from swarm_agent.core.store import Store
from swarm_agent.core.system import slowness

log = logging.getLogger(__name__)

NEW_LEADER_GRACE = 0.8  # heartbeat periods that nodes have to find a new leader; most need a tenth of one
CHECK_S = 0.25
CHECK_SELDOM_S = 1.0  # while no node is about to be silent
SILENT_S = 2.0  # nodes not heard for at least this long are reported to all others
SILENT_BEATS = 2.5  # ... and for this many heartbeats, so that one may be late or lost
PUBLISH_INTERVAL_S = 1.0  # at least, between two lists of silent nodes; each goes to every session
LATE_S = 0.02  # a loop that wakes up later than this did not have time to receive heartbeats


class HeartbeatMonitor:
    """``confirm`` returns once this manager is known to lead. ``list_unreachable``: see rule 5."""

    def __init__(
        self,
        store: Store,
        sessions: Mapping[str, NodeSession],
        liveness: Liveness,
        writer: NodeWriter,
        confirm: Callable[[], Awaitable[None]],
        list_unreachable: Callable[[], Collection[str]],
    ) -> None:
        self._list_unreachable = list_unreachable
        self._store = store
        self._sessions = sessions
        self._liveness = liveness
        self._writer = writer
        self._confirm = confirm
        self._began = asyncio.get_running_loop().time()
        self.connected: set[str] = set()  # nodes that have had a session with this leader
        self.silent: tuple[str, ...] = ()
        self._silent_at = self._began - PUBLISH_INTERVAL_S  # when that last changed

    def _get_period_s(self) -> float:
        return compute_timing(self._store).period_s

    async def mark_all_unknown(self) -> None:
        """Set all nodes that are not down to unknown, because a new leader has no heartbeats yet.

        Nodes get time to report, and their tasks keep running.
        """
        loop = asyncio.get_running_loop()
        timing = compute_timing(self._store)
        factor = slowness.get_factor()
        grace = NEW_LEADER_GRACE * slowness.stretch_period(timing.period_s, factor)
        for node in self._store.nodes.all():
            if node.status.state != NodeState.DOWN:
                extra = timing.reconnect_grace_s if node.role == "worker" else 0
                self._liveness.wait_for(node.id, loop.time() + grace + extra, factor)
                if node.status.pause and node.id not in self.connected:
                    self._liveness.excuse(node.id, loop.time() + node.status.pause / defaults.SECOND)
        # Concurrently, to share commits: no heartbeat is confirmed before this returns.
        await asyncio.gather(*(self._mark_unknown(n) for n in self._store.nodes.rows if n in self._liveness))

    async def _mark_unknown(self, node_id: str) -> None:
        try:
            await self._writer.change(node_id, self._make_unknown)
        except SwarmError as err:
            log.info("cannot mark a node unknown: %s", err, extra={"node": node_id})

    def _make_unknown(self, node: Node) -> Node:
        """Return the node as unknown, unless it has connected meanwhile."""
        if node.id in self.connected:
            return node
        message = 'Node moved to "unknown" state due to leadership change in cluster'
        return with_state(node, NodeState.UNKNOWN, message)

    async def run(self) -> None:
        """Mark silent nodes down, until cancelled."""
        loop = asyncio.get_running_loop()
        last = loop.time()
        while True:
            # The last pause is short: a process that was suspended first reads what has arrived.
            spare = self._liveness.next_look(last, self._get_silence_s()) - last - CHECK_S
            pause = min(max(CHECK_S, spare), CHECK_SELDOM_S)
            await asyncio.sleep(pause)
            now = loop.time()
            late = now - last - pause
            last = now
            if late > LATE_S:
                self._liveness.paused(late)
            if (factor := slowness.get_factor()) > 1:
                self._liveness.stretch(self._get_period_s(), factor)
            self._liveness.record_probes(self._list_unreachable(), now, factor)
            for node_id in self._liveness.lost(now + CHECK_SELDOM_S):
                if self._writer.is_writing(node_id):  # its heartbeats are queued behind a write
                    self._liveness.extend(node_id, now + CHECK_SELDOM_S)
            lost = self._liveness.lost(now)
            if self._liveness.in_doubt(lost, now, self._get_period_s()):
                if lost:
                    await self._confirm_leadership(lost)
                    last = loop.time()
            else:
                for node_id in lost:
                    if self._liveness.is_lost(node_id, now):  # it may have returned during the last write
                        await self._mark_down(node_id)
            self._publish_silent(now)

    def _get_silence_s(self) -> float:
        # A slow leader reads heartbeats late; reporting their nodes would make all nodes probe each other.
        factor = slowness.get_own()
        beat_s = slowness.stretch_period(self._get_period_s(), factor) / BEATS_A_PERIOD
        return max(SILENT_S * factor, SILENT_BEATS * beat_s)

    def _publish_silent(self, now: float) -> None:
        """Send all nodes the list of silent ones well before these are down, so that they probe them."""
        if now - self._silent_at < PUBLISH_INTERVAL_S:
            return
        after = self._get_silence_s()
        settled = now - self._began > after + compute_timing(self._store).reconnect_s
        unheard = self._liveness.silent(now, after) if settled else frozenset()
        # A node that is still joining has no address to probe, and each list goes to all nodes.
        unheard = frozenset(n for n in unheard if (row := self._store.nodes.get(n)) and row.data_addr)
        nodes, lost = self._store.nodes.all(), conditions.ADDRESS_LOST
        away = (n.id for n in nodes if n.status.state == NodeState.DOWN or n.get_condition(lost))
        silent = tuple(sorted({*unheard, *away}))
        if silent != self.silent:
            self.silent, self._silent_at = silent, now
            for session in self._sessions.values():
                session.touch()

    async def _confirm_leadership(self, lost: list[str]) -> None:
        """Confirm that this manager still leads, then give the nodes more time."""
        log.warning(
            "%d nodes missed heartbeats at once: "
            "checking this manager's own connection before marking any of them down",
            len(lost),
        )
        try:
            await self._confirm()
        except SwarmError as err:
            log.warning("cannot confirm that this manager still leads, so no node is marked down: %s", err)
        period_s, factor = self._get_period_s(), slowness.get_factor()
        self._liveness.stretch(period_s, factor)  # first, or the next check would apply the factor again
        self._liveness.ask(asyncio.get_running_loop().time(), slowness.stretch_period(period_s, factor))

    async def _mark_down(self, node_id: str) -> None:
        """Mark a node down and end its session, because only a new session makes it ready again."""
        self._liveness.forget(node_id)
        log.warning("node missed its heartbeats: marking it down", extra={"node": node_id})
        session = self._sessions.get(node_id)
        if session is not None:
            session.closed = True
            session.touch()
        try:
            await self._writer.change(
                node_id,
                lambda n: (
                    n
                    if n.id in self._liveness or n.status.state == NodeState.DOWN  # it may have left properly
                    else mark_silent(n)
                ),
            )
        except NotFound:
            pass  # removed meanwhile
        except SwarmError as err:
            log.warning("cannot mark a silent node down yet: %s", err, extra={"node": node_id})
            self._liveness.wait_for(node_id, asyncio.get_running_loop().time(), slowness.MAX)
