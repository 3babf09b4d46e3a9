"""Changes of a node's status, for the dispatcher to write."""

from __future__ import annotations

import msgspec

from swarm_agent.dispatcher import claims
from swarm_agent.objects import defaults, features
from swarm_agent.objects.enums import NodeState
from swarm_agent.objects.records import Node
from swarm_agent.store import Store


def with_state(store: Store, node: Node, state: NodeState, message: str) -> Node:
    since, pause = 0, node.status.pause
    if state == NodeState.DOWN:
        since, pause = node.status.since or store.now, 0
    status = msgspec.structs.replace(node.status, state=state, message=message, since=since, pause=pause)
    return msgspec.structs.replace(node, status=status)


def with_pause(store: Store, seconds: float, node: Node) -> Node:
    """Record an announced restart, or the grace of a slow node, for later leaders."""
    if store.feature_level < features.LEVEL_4:
        return node
    status = msgspec.structs.replace(node.status, pause=int(claims.pause(seconds) * defaults.SECOND))
    return msgspec.structs.replace(node, status=status)


def mark_left(store: Store, node: Node) -> Node:
    """A node that leaves is down, and its desired role is worker, even if it was just being promoted."""
    spec = msgspec.structs.replace(node.spec, role="worker")
    gone = with_state(store, node, NodeState.DOWN, "the node left the swarm")
    return msgspec.structs.replace(gone, spec=spec)
