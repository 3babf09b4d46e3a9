"""Records that other data has taken a volume's place, so that its backups do not count for that data. Pure.

Each of these events ends the history of the backups, so that retention spares the earlier ones:

1. The volume starts empty, switches to another copy, or is deleted and created again. Its data then has no
   backup until the next one. The same applies after the restore of a kept copy, or from another repository.
2. One of its own backups is restored. The data has a backup, but the last one may have the undone writes.
3. It continues from a snapshot that is older than the last backup, which therefore has all of its data.
4. The swarm is restored, or the volume's host joins again. The data is the same.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.backup_choice import format_time
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeBackup, VolumeOperation
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups
from swarm_agent.data.map import managed


def record_switch(view: View, volume: ManagedVolume, node_id: str, now: int) -> ManagedVolume:
    """Return the record for a switch to the copy on a node. It still has the previous owner."""
    node = view.nodes.get(node_id)
    if node is not None and node.id != volume.owner and node.description.hostname == volume.hostname:
        described = node.description  # it reports no host directory, which a reinstalled host would lack
        if volume.id in described.volumes and volume.id not in described.empty_volumes:
            return replace(volume, was_deleted=False)
    return _record_replacement(volume, now)


def record_failover(volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    """Return the record after a failover. A backup may be all that remains of the lost writes."""
    if not operation.snapshot:
        return _record_replacement(volume, now)
    is_ahead = volume.last_backup is not None and volume.last_backup.at > operation.snapshot
    return backups.end_history(volume) if is_ahead and operation.loss else volume


def record_restore(volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    """Return the record after a restore."""
    policy, known, restored = operation.backup, volume.repository, operation.restored
    is_elsewhere = policy is not None and known is not None and known.location != policy.repository
    if restored is None or operation.backup_of not in ("", volume.id) or is_elsewhere:
        return _record_replacement(volume, now)
    replaced_at = 0 if restored.at < volume.replaced_at else volume.replaced_at
    return replace(volume, replaced_at=replaced_at, was_deleted=False)


def record_deletion(volume: ManagedVolume) -> ManagedVolume:
    """Return the record once the owner's data is gone. Its backups count until other data appears."""
    was_deleted = volume.own_backup is not None
    return replace(backups.end_history(volume), was_deleted=was_deleted)


def record_creation(view: View, volume: ManagedVolume, now: int) -> ManagedVolume:
    """Return the record of a deleted volume that exists again, although no operation has installed it."""
    if not volume.was_deleted or volume.operation or managed.is_missing(view, volume):
        return volume
    return _record_replacement(volume, now)


def _record_replacement(volume: ManagedVolume, now: int) -> ManagedVolume:
    """Apply rule 1, and forget what verifications have shown about the earlier data."""
    last, known, running = volume.last_backup, volume.repository, volume.verification
    if last is None:
        return volume
    if known is not None and not known.health.damage:  # a repair uses these fields
        health = replace(known.health, verified=None, attempted_at=0, error="", failures=0)
        known = replace(known, health=health)
    return replace(
        volume,
        replaced_at=max(now, last.at + 1),
        was_deleted=False,
        repository=known and replace(known, health=replace(known.health, load=None)),
        verification=None if running and running.automatic else running,
    )


def describe_origin(volume: ManagedVolume, backup: VolumeBackup | None) -> str:
    """Return why one of a volume's backups does not lead to the data that is in use; "" if it does."""
    if backup is None:
        return ""
    if backup.at < volume.replaced_at:
        return f"is of other data, which was replaced at {format_time(volume.replaced_at)}"
    result = volume.results.get("restore")
    if result and not result.error and result.restored and result.restored.id == backup.id:
        return ""
    undone_at = next((end for start, end in volume.gaps if start < backup.at < end), 0)
    return f"has the writes that the restore of {format_time(undone_at)} has undone" if undone_at else ""
