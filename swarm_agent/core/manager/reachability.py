"""Records which managers Raft cannot reach, so that every reader of the store counts them as unavailable."""

from __future__ import annotations

import asyncio
import functools
import logging
from collections.abc import Callable, Mapping

from swarm_agent.core.dispatcher.node_session import NodeSession
from swarm_agent.core.dispatcher.node_status import with_condition
from swarm_agent.core.dispatcher.node_writer import ChangeNode
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.stored.conditions import MANAGER_FAILED, MANAGER_UNREACHABLE
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.raft import RaftStatus
from swarm_agent.core.store import Store
from swarm_agent.core.system import slowness, ticks

log = logging.getLogger(__name__)

CHECK_S = 1.0
RAISE_CHECKS = 10  # in a row; a manager that restarts or is promoted connects much sooner
CLEAR_CHECKS = 5  # more than an election timeout, for which a new leader counts every peer as active


class ReachabilityMonitor:
    """Runs on the leader. It counts checks instead of seconds, which leaves out its own stalls."""

    def __init__(
        self,
        store: Store,
        status: Callable[[], RaftStatus],
        sessions: Mapping[str, NodeSession],
        change_node: ChangeNode,
        raft_port: int,
    ) -> None:
        self._store = store
        self._status = status
        self._sessions = sessions
        self._change_node = change_node
        self._raft_port = raft_port
        self._streaks: dict[str, int] = {}  # by node id: checks in a row that contradict the record

    async def run(self) -> None:
        """Check the managers until cancelled."""
        marked = {node.id for node in self._store.nodes.all() if node.get_condition(MANAGER_UNREACHABLE)}
        while True:
            await asyncio.sleep(ticks.compute_delay(CHECK_S))
            watched = marked | {node.id for node in self._store.nodes.by("role", "manager")}
            for node_id, message in self._check(sorted(watched)).items():
                marked.add(node_id)
                try:
                    change = functools.partial(with_condition, MANAGER_UNREACHABLE, message)
                    await self._change_node(node_id, change)
                except SwarmError as err:
                    log.info("cannot record a manager's reachability yet: %s", err, extra={"node": node_id})
                else:
                    if not message:
                        marked.discard(node_id)

    def _check(self, node_ids: list[str]) -> dict[str, str]:
        """Return the messages to write, by node id; an empty one clears the condition."""
        status = self._status()
        active = {status.raft_id, *(peer.raft_id for peer in status.peers if peer.active)}
        reached = {member.node_id for member in status.members if member.raft_id in active}
        changes, before, self._streaks = {}, self._streaks, {}
        for node in filter(None, map(self._store.nodes.get, node_ids)):
            recorded = node.get_condition(MANAGER_UNREACHABLE)
            if node.role != "manager":
                message, needed = "", 1
            elif node.id in reached:
                message, needed = "", CLEAR_CHECKS
            elif (session := self._sessions.get(node.id)) and not node.get_condition(MANAGER_FAILED):
                message = self._describe(node)
                needed = RAISE_CHECKS * max(session.timeout_factor, slowness.get_factor())
            else:
                continue  # it restarts, is down, or reports the cause itself
            if message != (recorded.message if recorded else ""):
                self._streaks[node.id] = before.get(node.id, 0) + 1
                if self._streaks[node.id] >= needed:
                    changes[node.id] = message
        return changes

    def _describe(self, node: Node) -> str:
        host = node.rpc_addr.rpartition(":")[0] or node.data_addr
        return f"the leader has no Raft connection with this manager at {host}, TCP port {self._raft_port}"
