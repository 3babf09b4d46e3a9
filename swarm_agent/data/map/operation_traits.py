"""What the code below ``data.kinds``, such as the map and the scheduler, needs to know of a kind. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeStep


def get_move(volume: ManagedVolume) -> VolumeOperation | None:
    """Return the volume's move in progress."""
    operation = volume.operation
    return operation if operation and operation.kind == "move" else None


def brings_volume(operation: VolumeOperation) -> bool:
    """Return whether the target will have the volume."""
    return operation.kind in ("move", "restore", "failover")


def changes_node(operation: VolumeOperation) -> bool:
    """Return whether the operation's purpose is to take the volume to another node."""
    return operation.kind in ("move", "failover")


def recovers(operation: VolumeOperation) -> bool:
    """Return whether the operation can replace the data of an owner that is lost."""
    return operation.kind in ("failover", "restore")


def pins_volume(operation: VolumeOperation) -> bool:
    """Return whether tasks run only on the owner meanwhile. A backup without a stop changes no placement."""
    if operation.kind == "backup":
        return operation.backup is None or operation.backup.consistency == "stop"
    return operation.kind != "rekey"


def deletes_volume(operation: VolumeOperation) -> bool:
    return operation.kind == "remove"


def is_repairing(operation: VolumeOperation) -> bool:
    """Return whether a backup is repairing its repository, or verifying the repair."""
    return operation.steps[0] in ("repair", "verify")


def gives_way(operation: VolumeOperation) -> bool:
    """Return whether a request displaces the operation at its current step. It begins again afterwards."""
    return operation.automatic and (operation.kind in ("lookup", "rekey") or is_repairing(operation))


def get_busy_cause(operation: VolumeOperation) -> str:
    """Return the cause code with which another request is refused, or ""."""
    return Cause.BACKUP_RUNNING if operation.kind == "backup" else ""


def stops_global_task(operation: VolumeOperation | None, *, read_only: bool) -> bool:
    """Return whether the hold applies to a global service's task. Without an operation, a backup's counts."""
    kind = operation.kind if operation else "backup"
    return kind == "restore" or (kind == "backup" and not read_only)


def get_progress_key(step: VolumeStep) -> str:
    """Return the key under which the leader shows a step's progress; "" if it shows none."""
    if step.operation in ("", "replicate") or step.action == "serve":
        return ""
    return step.id if step.operation == "verify" else step.volume
