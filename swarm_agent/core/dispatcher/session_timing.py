"""Slows heartbeats and reconnects in large swarms, whose sessions all share the leader's event loop. Pure."""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.store import Store


class SessionTiming(NamedTuple):
    """``reconnect_s``: workers that have lost the leader spread their reconnects over this time."""

    period_s: float
    reconnect_s: float = 0.0

    @property
    def reconnect_grace_s(self) -> float:
        """Leaves time for retries."""
        return 2 * self.reconnect_s


# Minimums above a number of nodes. There are few steps because each one reopens the sessions.
_STEPS = ((400, SessionTiming(20.0, 25.0)), (100, SessionTiming(10.0, 8.0)))


def compute_timing(store: Store) -> SessionTiming:
    cluster = store.cluster
    period = defaults.heartbeat_period(cluster.spec) if cluster is not None else defaults.HEARTBEAT_PERIOD
    minimum = next((timing for nodes, timing in _STEPS if len(store.nodes) > nodes), SessionTiming(0.0))
    return SessionTiming(max(period / defaults.SECOND, minimum.period_s), minimum.reconnect_s)
