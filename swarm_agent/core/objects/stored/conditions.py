"""Conditions of a node: the ways in which a host can be impaired while its agent still sends heartbeats.

A condition is present only while it is true.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

STATE_DISK: Final = "StateDiskPressure"
ENGINE_UNAVAILABLE: Final = "EngineUnavailable"
ENGINE_DISK: Final = "EngineDiskPressure"
ENGINE_FAILING: Final = "EngineFailing"
VOLUME_POOL: Final = "VolumePoolPressure"
NETWORK_UNAVAILABLE: Final = "NetworkUnavailable"
PROXY_FAILING: Final = "ProxyFailing"
ADDRESS_LOST: Final = "AddressLost"
SHUTTING_DOWN: Final = "ShuttingDown"
MANAGER_FAILED: Final = "ManagerFailed"
MANAGER_UNREACHABLE: Final = "ManagerUnreachable"
DUPLICATE_IDENTITY: Final = "DuplicateIdentity"


class NodeCondition(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    type: str
    message: str
    since: int = 0  # nanoseconds, by the leader's clock; 0 until the control loop has seen it


class ConditionEffect(NamedTuple):
    """What a type of condition means. ``code`` and ``entry`` are those of its finding."""

    code: str
    entry: str
    blocks_tasks: bool = False  # the node gets no new task
    breaks_owner: bool = False  # the node's replicated volumes fail over once their writers have ended
    blocks_manager: bool = False  # the node does not count as an available manager
    by_leader: bool = False  # set by the leader, never by the node


TYPES: Final[dict[str, ConditionEffect]] = {
    SHUTTING_DOWN: ConditionEffect("NODE_SHUTTING_DOWN", "host", blocks_tasks=True),
    STATE_DISK: ConditionEffect("NODE_FULL", "state directory", blocks_tasks=True, breaks_owner=True),
    ENGINE_UNAVAILABLE: ConditionEffect("ENGINE_AWAY", "Docker Engine", blocks_tasks=True, breaks_owner=True),
    ENGINE_DISK: ConditionEffect("ENGINE_DISK_FULL", "engine's disk", blocks_tasks=True, breaks_owner=True),
    ENGINE_FAILING: ConditionEffect("ENGINE_FAILING", "Docker Engine", blocks_tasks=True, breaks_owner=True),
    NETWORK_UNAVAILABLE: ConditionEffect(
        "NAMES_AWAY", "swarm-agent-net", blocks_tasks=True, breaks_owner=True
    ),
    ADDRESS_LOST: ConditionEffect("ADDRESS_LOST", "address", blocks_tasks=True, breaks_owner=True),
    VOLUME_POOL: ConditionEffect("VOLUME_POOL_FULL", "volume pool"),
    PROXY_FAILING: ConditionEffect("PROXY_FAILING", "reverse proxy"),
    MANAGER_FAILED: ConditionEffect("MANAGER_BROKEN", "manager", blocks_manager=True),
    MANAGER_UNREACHABLE: ConditionEffect("MANAGER_UNREACHABLE", "Raft", blocks_manager=True, by_leader=True),
    DUPLICATE_IDENTITY: ConditionEffect("NODE_DUPLICATED", "identity", by_leader=True),
}
"""In the order in which a node's conditions are listed."""

_NEWER = ConditionEffect("NODE_CONDITION", "node", blocks_tasks=True)


def get_effect(condition: NodeCondition) -> ConditionEffect:
    """Return what a condition means. A type from a newer release only keeps new tasks off the node."""
    return TYPES.get(condition.type, _NEWER)


def sort(conditions: Iterable[NodeCondition]) -> tuple[NodeCondition, ...]:
    """Return one condition of each type, the last one given, in the order of ``TYPES``."""
    by_type = {one.type: one for one in conditions}
    return (*(by_type.pop(known) for known in TYPES if known in by_type), *by_type.values())
