"""What the owner of a replicated volume reports about its engine, its pool and its host. Pure.

A heartbeat shows only that an agent runs. The reports count only for replicated volumes.
"""

from __future__ import annotations

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.stored import conditions
from swarm_agent.core.objects.stored.pool_records import MISSING, UNREADABLE, PoolState
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import View


def _find_owner(view: View, volume: ManagedVolume) -> Node | None:
    return view.nodes.get(volume.owner) if volume.replicated else None


def _get_pool(view: View, volume: ManagedVolume) -> PoolState:
    owner = _find_owner(view, volume)
    return (owner.description.pool if owner else None) or PoolState()


def get_confirmed(volume: ManagedVolume) -> int:
    """Return the newest snapshot of the present ownership that a standby has ever confirmed, or 0."""
    return max((s.snapshot or s.lost_snapshot for s in volume.standbys if s.epoch == volume.epoch), default=0)


def find_rewind(view: View, volume: ManagedVolume) -> int | None:
    """Return the newest snapshot of an owner whose pool has gone back in time, as in ``PoolState.older``."""
    newest = _get_pool(view, volume).older.get(volume.id)
    return newest if newest is not None and max(newest, 0) < get_confirmed(volume) else None


def is_rewound(view: View, volume: ManagedVolume) -> bool:
    return find_rewind(view, volume) is not None


def describe_fault(view: View, volume: ManagedVolume) -> str:
    """Return why a reachable owner cannot run the volume's tasks, or "". No task's failure counts."""
    owner = _find_owner(view, volume)
    if owner is None or lost_node(owner):
        return ""
    if fault := _get_pool(view, volume).fault:
        return f"its volume pool is {fault}"
    return next((one.message for one in owner.conditions if conditions.get_effect(one).breaks_owner), "")


def describe_closed_pool(view: View, volume: ManagedVolume) -> str:
    """Return why no task may be assigned to the owner, or "". A task on a full pool can free space."""
    pool = _get_pool(view, volume)
    if pool.fault in (MISSING, UNREADABLE):
        return pool.fault
    return "being checked" if pool.is_unchecked and get_confirmed(volume) else ""


def is_out_of_service(view: View, volume: ManagedVolume) -> bool:
    """Return whether a reachable owner can start no task with the volume: its engine or its pool is gone."""
    return bool(describe_fault(view, volume)) and not can_send(view, volume)


def can_send(view: View, volume: ManagedVolume) -> bool:
    """Return whether a replication can succeed. A failure would count against the standby."""
    owner = _find_owner(view, volume)
    has_engine = owner is None or owner.get_condition(conditions.ENGINE_UNAVAILABLE) is None
    return has_engine and not describe_closed_pool(view, volume)


def find_shutdown(view: View, volume: ManagedVolume) -> int:
    """Return when the owner's host began to shut down, or 0. It may be off by now."""
    owner = _find_owner(view, volume)
    condition = owner.get_condition(conditions.SHUTTING_DOWN) if owner else None
    return condition.since if condition else 0
