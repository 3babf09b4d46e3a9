"""Sends each node the list of its anonymous volumes that are to be set aside, or to expire."""

from __future__ import annotations

from collections.abc import Sequence

from swarm_agent.core.dispatcher.extensions import SessionPart, Sessions
from swarm_agent.core.dispatcher.node_session import NodeSession
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import uses_volumes
from swarm_agent.core.rpc.messages import Down, VolumeExpiry
from swarm_agent.core.store import Change, Store
from swarm_agent.data.map import anonymous


class ExpiryDispatcher(SessionPart):
    """Lives for one term of leadership. Only agents that name volumes report any, or get an order."""

    def __init__(self, store: Store, sessions: Sessions) -> None:
        self._store, self._sessions = store, sessions
        self._due: set[str] = set()  # node ids
        self._sent: dict[str, VolumeExpiry] = {}  # by node id, in its present session

    def open(self, session: NodeSession) -> None:
        self._sent.pop(session.node_id, None)
        self._due.add(session.node_id)

    def apply(self, change: Change) -> None:
        old, new = change.old, change.new
        if isinstance(new, Node):
            if old is None or _get_subject(old) != _get_subject(new):
                self._wake(new.id)
        elif self._sent and _may_change_users(change):
            for node_id in self._sent:
                self._wake(node_id)

    def _wake(self, node_id: str) -> None:
        if session := self._sessions.get(node_id):
            self._due.add(node_id)
            session.touch()

    def collect_messages(self, session: NodeSession) -> Sequence[Down]:
        if session.node_id not in self._due:
            return ()
        self._due.remove(session.node_id)
        node, sent = self._store.nodes.get(session.node_id), self._sent.get(session.node_id)
        if node is None or (sent is None and not any(_get_subject(node))):
            return ()
        order = VolumeExpiry(node.removed_services, anonymous.list_expiring(self._store, node))
        self._sent[node.id] = order
        return () if order == sent else (order,)


def _get_subject(node: Node) -> tuple[object, ...]:
    return node.description.anonymous_volumes, node.removed_services


def _may_change_users(change: Change) -> bool:
    old, new = change.old, change.new
    if isinstance(change.row, ManagedVolume):
        return old is None or new is None
    if not isinstance(change.row, Service):
        return False
    is_same = old and new and (old.spec, old.kept_paths) == (new.spec, new.kept_paths)
    return not is_same and any(uses_volumes(one, one.spec.task_template) for one in (old, new) if one)
