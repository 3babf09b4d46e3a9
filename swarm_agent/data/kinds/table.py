"""Finds the kind of a stored operation. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.kinds import undo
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
from swarm_agent.data.kinds.undo import UNDO

_KINDS: dict[str, OperationKind] = {
    ADOPT.name: ADOPT,
    BACKUP.name: BACKUP,
    FAILOVER.name: FAILOVER,
    LOOKUP.name: LOOKUP,
    MOVE.name: MOVE,
    PRUNE.name: PRUNE,
    REKEY.name: REKEY,
    REMOVE.name: REMOVE,
    REPLICATE.name: REPLICATE,
    RESTORE.name: RESTORE,
}


def get_kind(volume: ManagedVolume, operation: VolumeOperation) -> OperationKind:
    """Return the kind of one of ``volume.operations``, or of its result."""
    return UNDO if undo.is_return(volume, operation) else _KINDS[operation.kind]


def has_module(operation: VolumeOperation) -> bool:
    """Return whether the engine runs this kind yet."""
    return operation.kind in _KINDS
