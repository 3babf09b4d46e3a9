"""Reads and replaces the operations in a volume's record. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import blake2b

from msgspec.structs import replace

from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.store import View
from swarm_agent.data.engine.steps import get_rule
from swarm_agent.data.map import managed

CANCELLED = "cancelled"

Member = tuple[ManagedVolume, VolumeOperation]
"""A volume with its part of an operation."""


def get_executor(volume: ManagedVolume, operation: VolumeOperation) -> str:
    """The node whose report completes the current step."""
    return operation.target if get_rule(operation).executor == "target" else volume.owner


def make_step_id(volume: ManagedVolume, operation: VolumeOperation) -> str:
    digest = blake2b(f"{volume.id}/{operation.target}".encode(), digest_size=6).hexdigest()
    return f"{operation.id}-{volume.epoch}-{operation.steps[0]}-{digest}"


def make_kept_name(volume: ManagedVolume, operation: VolumeOperation) -> str:
    return f"{volume.id[:200]}.kept-{operation.id[:8]}"


def is_irrevocable(volume: ManagedVolume, operation: VolumeOperation) -> bool:
    """Whether the owner's own copy is being replaced. No task may start until the node has reported."""
    return operation.target == volume.owner and get_rule(operation).installs


def list_group(view: View, volume: ManagedVolume) -> list[Member]:
    """Return the volumes that take each step of this one's operation together, with their operations."""
    if volume.operation is None:
        return []
    running = ((other, other.operation) for other in view.volumes.all() if other.operations)
    return [(other, own) for other, own in running if own and own.id == volume.operation.id]


def update(volume: ManagedVolume, operation: VolumeOperation) -> ManagedVolume:
    return replace(volume, operations=(*drop(volume, operation).operations, operation))


def drop(volume: ManagedVolume, operation: VolumeOperation) -> ManagedVolume:
    return replace(volume, operations=tuple(other for other in volume.operations if other.id != operation.id))


def store_result(volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    """End an operation, and keep it as the last result of its kind."""
    result = replace(operation, finished_at=now, backup=None)
    return replace(drop(volume, operation), results={**volume.results, operation.kind: result})


def plan_set(volumes: Sequence[ManagedVolume], now: int) -> dict[str, object]:
    """The fields of an operation whose step ``snapshot`` covers these volumes."""
    number = max(now, *(volume.last_snapshot + 1 for volume in volumes))
    return {"group": tuple(sorted(volume.id for volume in volumes)), "snapshot": number}


def postpone(volume: ManagedVolume, step_id: str, period: int) -> ManagedVolume:
    """Move the deadline of a transfer that has made progress during ``period``."""
    for operation in volume.operations:
        if make_step_id(volume, operation) == step_id and get_rule(operation).renewable:
            return update(volume, replace(operation, deadline=operation.deadline + period))
    return volume


def get_deadline(view: View, volume: ManagedVolume, operation: VolumeOperation) -> int:
    """Return the deadline of the current step, with the time that its tasks may take to stop."""
    if operation.steps[0] == "stop":
        return operation.deadline + managed.get_stop_period(view, volume)
    return operation.deadline
