"""Sends each node the removed services whose anonymous volumes it has to set aside."""

from __future__ import annotations

from collections.abc import Sequence

from swarm_agent.core.dispatcher.extensions import SessionPart, Sessions
from swarm_agent.core.dispatcher.node_session import NodeSession
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.rpc.messages import Down, RemovedServices
from swarm_agent.core.store import Change, Store


class RemovalDispatcher(SessionPart):
    """Lives for one term of leadership.

    A node with anonymous volumes gets an order in each session, even an empty one. That replaces the order of
    an earlier leader, which in the previous release also lists volumes to delete.
    """

    def __init__(self, store: Store, sessions: Sessions) -> None:
        self._store, self._sessions = store, sessions
        self._sent: dict[str, RemovedServices] = {}  # by node id, in its present session

    def open(self, session: NodeSession) -> None:
        self._sent.pop(session.node_id, None)

    def apply(self, change: Change) -> None:
        node = change.new
        if isinstance(node, Node) and self._is_due(node) and (session := self._sessions.get(node.id)):
            session.touch()

    def collect_messages(self, session: NodeSession) -> Sequence[Down]:
        node = self._store.nodes.get(session.node_id)
        if node is None or not self._is_due(node):
            return ()
        self._sent[node.id] = RemovedServices(node.removed_services)
        return (self._sent[node.id],)

    def _is_due(self, node: Node) -> bool:
        if (sent := self._sent.get(node.id)) is None:
            return bool(node.removed_services or node.description.anonymous_volumes)
        return sent.removed_services != node.removed_services
