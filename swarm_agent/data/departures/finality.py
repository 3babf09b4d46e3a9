"""Decides between a lost host's return and the replacement of its data. Pure.

Both are writes of the node's record, so only one can come first:

- The host opens a session. Its departure pauses, and the restores that this has begun are abandoned.
- An operation is ready to replace a volume. The departure becomes *final*, and the operation continues.
  From then on the host is refused as if it had been removed, so it stops its tasks and keeps its volumes.

A cancellation abandons those restores too, because the user no longer asserts that the host is off.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.errors import NodeRemoved
from swarm_agent.core.objects.stored.departure_records import LOST
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.store import View
from swarm_agent.data.map import operation_traits


def record_return(node: Node) -> Node:
    """Return the record of a node that opens a session. Raises NodeRemoved if its departure is final."""
    departure = node.departure
    if departure is None or departure.mode != LOST:
        return node
    if departure.is_final:
        raise NodeRemoved(f"Permission denied: node {node.id} was declared lost, and its data was replaced")
    return replace(node, departure=replace(departure, has_returned=True))


def is_awaited(view: View, volume: ManagedVolume, operation: VolumeOperation) -> bool:
    """Return whether an operation has to wait until the departure of the volume's owner is final."""
    owner = view.nodes.get(volume.owner)
    departure = owner.departure if owner else None
    if departure is None or departure.mode != LOST or departure.is_final or departure.has_returned:
        return False
    return operation_traits.recovers(operation) and operation.steps[0] == "stop"


def is_due(view: View, node: Node) -> bool:
    owned = (volume for volume in view.volumes.all() if volume.owner == node.id)
    return any(volume.operation and is_awaited(view, volume, volume.operation) for volume in owned)


def is_cancelled(view: View, volume: ManagedVolume) -> bool:
    """Return whether the volume's owner is no longer declared lost, which ends its departure's restores."""
    owner = view.nodes.get(volume.owner)
    return owner is not None and (owner.departure is None or owner.departure.mode != LOST)
