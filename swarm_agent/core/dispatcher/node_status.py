"""Changes of a node's status and description, for the dispatcher to write."""

from __future__ import annotations

import msgspec

from swarm_agent.core.dispatcher import claims
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.sentences import HEARTBEAT_FAILURE
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored import conditions
from swarm_agent.core.objects.stored.conditions import NodeCondition
from swarm_agent.core.objects.stored.records import Node, NodeDescription
from swarm_agent.core.store import Store


def with_state(node: Node, state: NodeState, message: str, code: str = "") -> Node:
    since, pause = 0, node.status.pause
    if state == NodeState.DOWN:
        since, pause = node.status.since, 0  # the control loop dates it
    status = msgspec.structs.replace(
        node.status, state=state, message=message, message_code=code, since=since, pause=pause
    )
    return msgspec.structs.replace(node, status=status)


def with_pause(seconds: float, node: Node) -> Node:
    """Record an announced restart, or the grace of a slow node, for later leaders."""
    status = msgspec.structs.replace(node.status, pause=int(seconds * defaults.SECOND))
    return msgspec.structs.replace(node, status=status)


def mark_silent(node: Node) -> Node:
    """Mark a node as down because its heartbeats stopped."""
    return with_state(node, NodeState.DOWN, HEARTBEAT_FAILURE, Cause.HEARTBEAT_FAILURE)


def mark_left(node: Node) -> Node:
    """A node that leaves is down, and its desired role is worker, even if it was just being promoted."""
    spec = msgspec.structs.replace(node.spec, role="worker")
    gone = with_state(node, NodeState.DOWN, "the node left the swarm")
    return msgspec.structs.replace(gone, spec=spec)


def with_release(level: int, version: str, node: Node) -> Node:
    about = msgspec.structs.replace(node.description, agent_version=claims.line(version))
    return msgspec.structs.replace(node, feature_level=max(level, 1), description=about)


def with_description(store: Store, description: NodeDescription, node: Node) -> Node:
    """Take over what a node reports, as far as the limits allow."""
    taken = claims.description(description, node, store.nodes.all())
    described = msgspec.structs.replace(node, description=taken)
    reported = [one for one in described.conditions if not conditions.get_effect(one).by_leader]
    kept = [one for one in node.conditions if conditions.get_effect(one).by_leader]
    return _with_conditions(described, [*reported, *kept], node.conditions)


def with_condition(type_: str, message: str, node: Node) -> Node:
    """Set a condition that the leader observes; an empty message clears it."""
    wanted = [one for one in node.conditions if one.type != type_]
    if message:
        wanted.append(NodeCondition(type=type_, message=message))
    return _with_conditions(node, wanted, node.conditions)


def _with_conditions(node: Node, wanted: list[NodeCondition], before: tuple[NodeCondition, ...]) -> Node:
    since = {one.type: one.since for one in before}
    stored = conditions.sort(msgspec.structs.replace(one, since=since.get(one.type, 0)) for one in wanted)
    about = msgspec.structs.replace(node.description, conditions=stored)
    return msgspec.structs.replace(node, description=about)
