"""Finds the kind of a stored operation. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.core.store import View
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.kinds.adopt import ADOPT
from swarm_agent.data.kinds.backup import BACKUP
from swarm_agent.data.kinds.failover import FAILOVER
from swarm_agent.data.kinds.lookup import LOOKUP
from swarm_agent.data.kinds.move import MOVE
from swarm_agent.data.kinds.prune import PRUNE
from swarm_agent.data.kinds.rekey import REKEY
from swarm_agent.data.kinds.remove import REMOVE
from swarm_agent.data.kinds.replicate import REPLICATE
from swarm_agent.data.kinds.restore import RESTORE

KINDS = {
    kind.name: kind
    for kind in (ADOPT, BACKUP, FAILOVER, LOOKUP, MOVE, PRUNE, REKEY, REMOVE, REPLICATE, RESTORE)
}


def get_kind(operation: VolumeOperation) -> OperationKind:
    """Return the kind of a volume's operation, or of its result."""
    return KINDS[operation.kind]


def may_replicate(volume: ManagedVolume, node_id: str) -> bool:
    """Return whether the volume's operation, if it has one, permits a replication to a node."""
    operation = volume.operation
    return operation is None or get_kind(operation).allows_replication(volume, operation, node_id)


def apply_report(
    view: View, volume: ManagedVolume, node_id: str, report: VolumeReport, *, now: int = 0
) -> ManagedVolume:
    """Record a step's result. One for another step, operation or epoch, or from another node, is ignored."""
    for operation in volume.operations:
        if report.id == operations.make_step_id(volume, operation) and not (
            operation.done or operation.error
        ):
            return get_kind(operation).apply_report(view, volume, operation, node_id, report, now)
    return volume
