"""Which nodes have been silent for too long. Pure: the caller, ``dispatcher``, passes the time and marks them down.

If a leader hears no node at all, the fault is probably its own: its event loop is stuck or its host is cut off. So if most nodes fall silent within a
few heartbeats, or if the leader does not even hear its own node (over the same loop), no node is considered lost yet. The leader first confirms with
the other managers that it still leads, and gives the nodes as much time as a new leader would.
"""

from __future__ import annotations

from collections.abc import Collection

from swarm_agent.core.system.slowness import stretch_period

SILENCE = 0.7  # heartbeat periods (of five beats each) without a beat after which a node is lost
OVERDUE = 0.35  # periods without a beat after which a node counts as silent together with a lost one
ASKING = 0.8  # periods that nodes get to be heard again, as after a change of leaders
UNREACHABLE_S = 10.0  # without a reply to probes, after which an announced pause no longer counts
AGAIN = 3  # how often it waits while it does not hear its own node; after that, its loop is not to blame


class Liveness:
    """All times are seconds of the same clock. ``own``: id of the node on which this manager runs, "" if unknown."""

    def __init__(self, own: str = "") -> None:
        self._own = own
        self._heard: dict[str, float] = {}  # node id -> when it was last heard
        self._deadline: dict[str, float] = {}  # node id -> when it is lost unless it is heard before
        self._excused: dict[
            str, float
        ] = {}  # id of a node that announced a pause -> its deadline without that
        self._unreachable: dict[str, float] = {}  # id of such a node -> since when its host does not reply
        self._factors: dict[str, int] = {}  # node id -> by how much its timeouts are stretched
        self._periods: dict[str, float] = {}  # node id -> the heartbeat period of its session
        self._asking = 0  # consecutive times that :meth:`ask` was called

    def heard(self, node_id: str, now: float, period: float, factor: int = 1) -> None:
        self._excused.pop(node_id, None)
        self._unreachable.pop(node_id, None)
        self._heard[node_id] = now
        self._factors[node_id] = factor
        self._periods[node_id] = period
        self._deadline[node_id] = now + SILENCE * stretch_period(period, factor)

    def excuse(self, node_id: str, until: float) -> None:
        """The node announced that it will be silent until then."""
        self._excused.setdefault(node_id, self._deadline.get(node_id, until))
        self._deadline[node_id] = max(until, self._deadline.get(node_id, until))

    def record_probes(self, unreachable: Collection[str], now: float, factor: int = 1) -> None:
        """End the pause of each node whose host has been ``unreachable`` for long.

        The kernel replies while an agent restarts, so such a host is dead or cut off.
        """
        self._unreachable = {n: self._unreachable.get(n, now) for n in unreachable if n in self._excused}
        for node_id, since in self._unreachable.items():
            if now - since >= UNREACHABLE_S * factor:
                self._deadline[node_id] = self._excused.pop(node_id)

    def is_pausing(self, node_id: str, since: float) -> bool:
        """Return whether the node has announced a pause, and has sent no heartbeat after ``since``."""
        return node_id in self._excused and self._heard.get(node_id, since) <= since

    def extend(self, node_id: str, until: float) -> None:
        """Do not consider the node lost before ``until``."""
        if node_id in self._deadline:
            self._deadline[node_id] = max(until, self._deadline[node_id])

    def wait_for(self, node_id: str, until: float, factor: int = 1) -> None:
        """Set the deadline of a node that was not heard yet, or whose loss could not be written to the store."""
        self._deadline.setdefault(node_id, until)
        self._factors.setdefault(node_id, factor)

    def stretch(self, period: float, factor: int) -> None:
        """Extend the deadlines that were set before this manager's slowness rose to ``factor``.

        A stalling leader loses its sessions, so no heartbeat would apply the new factor in time.
        ``period`` is for the nodes that have sent no heartbeat yet.
        """
        for node_id, applied in self._factors.items():
            if applied >= factor:
                continue
            self._factors[node_id] = factor
            if node_id in self._heard:
                timeout = SILENCE * stretch_period(self._periods[node_id], factor)
                self.extend(node_id, self._heard[node_id] + timeout)
            else:
                added = stretch_period(period, factor) - stretch_period(period, applied)
                self._deadline[node_id] += SILENCE * added

    def forget(self, node_id: str) -> None:
        self._excused.pop(node_id, None)
        self._heard.pop(node_id, None)
        self._factors.pop(node_id, None)
        self._periods.pop(node_id, None)
        self._deadline.pop(node_id, None)

    def get_last_heartbeat(self, node_id: str) -> float | None:
        return self._heard.get(node_id)

    def __contains__(self, node_id: str) -> bool:
        return node_id in self._deadline

    def paused(self, seconds: float) -> None:
        """Extend all deadlines: this process did not run for so long and could not hear any node."""
        for times in (self._deadline, self._heard, self._excused, self._unreachable):
            for node_id in times:
                times[node_id] += seconds

    def lost(self, now: float) -> list[str]:
        """The nodes whose deadline has passed."""
        return [node_id for node_id, deadline in self._deadline.items() if deadline < now]

    def is_lost(self, node_id: str, now: float) -> bool:
        return self._deadline.get(node_id, now) < now

    def silent(self, now: float, after: float) -> frozenset[str]:
        """The nodes that were not heard for ``after`` seconds, lost or not."""
        never = (n for n in self._deadline if n not in self._heard)
        return frozenset([*(n for n, at in self._heard.items() if now - at > after), *never])

    def next_look(self, now: float, after: float) -> float:
        """When a node may next be lost, or silent for ``after`` seconds. That is now if there are nodes that were not heard yet."""
        if self._deadline.keys() - self._heard.keys():
            return now
        return min([*self._deadline.values(), *(at + after for at in self._heard.values())], default=now)

    def in_doubt(self, lost: Collection[str], now: float, period: float) -> bool:
        """Whether the fault is probably this manager's own, given the nodes that seem ``lost``. Resets the count of attempts if it is not."""
        overdue = {
            n
            for n, at in self._heard.items()
            if now - at > OVERDUE * stretch_period(period, self._factors[n])
        }
        overdue = (overdue - self._excused.keys()) | set(lost)
        if self._own in overdue:
            # Without another node, marking its own down would only stop the tasks.
            return self._asking < AGAIN or len(self._deadline) == 1
        if len(overdue) > 1 and 2 * len(overdue) > len(self._deadline):
            return self._asking < 1
        # Nodes that were never heard are not overdue while their extension runs.
        # A reset then would extend it forever.
        if lost or self._deadline.keys() <= self._heard.keys():
            self._asking = 0
        return False

    def ask(self, now: float, period: float) -> None:
        """Give all nodes another ``ASKING`` periods to be heard."""
        self._asking += 1
        for node_id, deadline in self._deadline.items():
            self._deadline[node_id] = max(deadline, now + period * ASKING)
