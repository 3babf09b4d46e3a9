"""A manager's contact with the leader: how stale its reads are, and why it has no leader."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from swarm_agent.core.manager import leaderless
from swarm_agent.core.manager.replica import LEADER_WAIT_S, Replica
from swarm_agent.core.objects.errors import NoLeader, Unavailable
from swarm_agent.core.raft import RaftStatus
from swarm_agent.core.system import slowness

RETRY_S = 0.05


class LeaderContact:
    def __init__(self, replica: Replica, wall_clock: Callable[[], int]) -> None:
        self._replica = replica
        self._wall_clock = wall_clock
        self._lost_at: float | None = None
        self._had_leader = False  # since this process started

    def observe(self, status: RaftStatus) -> None:
        if status.leader is not None:
            self._lost_at = None
            self._had_leader = True
        elif self._lost_at is None:
            self._lost_at = asyncio.get_running_loop().time()

    def measure_loss(self) -> float:
        """Return for how many seconds there has been no leader; 0.0 while it may be just an election."""
        seconds = 0.0 if self._lost_at is None else asyncio.get_running_loop().time() - self._lost_at
        if seconds < LEADER_WAIT_S:
            return 0.0
        store = self._replica.store
        if not self._had_leader and store.index:  # the state is as old as its last entry
            seconds = max(seconds, (self._wall_clock() - store.now) / 1e9)
        return seconds

    def explain_loss(self) -> str:
        """Return which managers are missing and what to do; "" while ``measure_loss`` is 0."""
        if not self.measure_loss():
            return ""
        settings = self._replica.settings
        voters = [m for m in self._replica.status.members if not m.learner]
        if all(m.raft_id != settings.raft_id for m in voters):
            return (
                "this manager has not received the swarm's state yet: check that another manager runs and "
                "is reachable"
            )
        reached = self._replica.transport.reached()
        others = [
            leaderless.Other(self._get_name(m.node_id), m.addr.rpartition(":")[0], m.raft_id in reached)
            for m in voters
            if m.raft_id != settings.raft_id
        ]
        own = next(m for m in voters if m.raft_id == settings.raft_id)
        name = self._get_name(own.node_id)
        if any(other.name == name for other in others):
            name += f" at {own.addr.rpartition(':')[0]}"
        return leaderless.say(name, others, settings.raft_port)

    def _get_name(self, node_id: str) -> str:
        node = self._replica.store.nodes.get(node_id)
        return node.description.hostname if node is not None and node.description.hostname else node_id

    async def catch_up(self) -> float:
        """Return 0.0 once the local store has everything that was acknowledged before the call.

        Without a leader, return for how many seconds there has been none: reads may be that stale.

        Raises:
            Unavailable: there is a leader, but this manager is far behind it, or cannot reach it. Or the
                state is not converted yet.
        """
        replica, now = self._replica, asyncio.get_running_loop().time
        deadline = now() + 2 * LEADER_WAIT_S * slowness.get_factor()
        while not (seconds := self.measure_loss()):
            with contextlib.suppress(NoLeader):
                await replica.read_barrier()
                break
            if now() > deadline:
                raise Unavailable(leaderless.explain_read_timeout(leading=replica.status.role == "leader"))
            if replica.status.leader is None and self._lost_at is not None:
                left = self._lost_at + LEADER_WAIT_S - now()
                await replica.holds(lambda: replica.status.leader is not None, max(left, RETRY_S))
            else:
                await asyncio.sleep(RETRY_S)
        await replica.wait_for_conversion()
        return seconds
