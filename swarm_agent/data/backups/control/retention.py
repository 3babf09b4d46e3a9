"""The leader's part in retention: what a node must keep, and the record of what it deleted. Pure.

``data.backups.repository.retention`` chooses the backups. Deleting any of them can repack data that others
use, so retention and a restore never use one repository at the same time: whichever begins first has it.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.stored.volume_records import BackupHealth, ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.backups.control.health import get_failed_load

RECORDED = 20  # deleted backups in an operation's result; the node's log has all


def list_protected(health: BackupHealth, policy: BackupPolicy) -> tuple[str, ...]:
    """Return the ids of the last verified backup and of the last one whose dump was loaded.

    There are none if no schedule would ever verify a newer one.
    """
    verified = health.verified.id if health.verified else ""
    loaded = health.load.backup_id if health.load and health.load.state == "loaded" else ""
    ids = (verified,) if policy.load is False else (verified, loaded)
    return tuple(dict.fromkeys(filter(None, ids))) if policy.verify else ()


def _is_suspended(member: ManagedVolume) -> bool:
    """Whether a volume of a backup has damage or a dump that does not load, and so keeps all its backups."""
    policy = member.operation.backup if member.operation else None
    if policy is None or member.repository is None:
        return False
    health = member.repository.health
    return bool(health.damage or get_failed_load(health, policy))


def complete_step(view: View, operation: VolumeOperation, step: VolumeStep) -> VolumeStep:
    """Add what retention depends on to a step of a backup."""
    step = replace(step, unscheduled=not operation.automatic, accepts_size=operation.accepts_size)
    if step.action == "backup" and (volume := view.volumes.get(step.volume)):
        return replace(step, is_replacement=volume.has_only_former_backups)
    if step.action != "forget" or step.backup is None:
        return step
    members = [v for v in view.volumes.all() if v.operation and v.operation.id == operation.id]
    if any(map(_is_suspended, members)):  # its good backup is restored with the others of that time
        return replace(step, backup=replace(step.backup, keep=()))
    healths = (member.repository.health for member in members if member.repository)
    return replace(
        step,
        companions=tuple(sorted(member.id for member in members if member.id != step.volume)),
        protected_backups=tuple(id_ for health in healths for id_ in list_protected(health, step.backup)),
    )


def spare_readers(view: View, volume: ManagedVolume, operation: VolumeOperation) -> VolumeOperation:
    """Return the operation for its next step: without retention if the repository is being read."""
    if operation.steps[1:2] != ("forget",) or operation.backup is None:
        return operation
    if volume.verification or list_reading_nodes(view, volume):
        return replace(operation, backup=replace(operation.backup, keep=()))
    return operation


def is_waiting(view: View, operation: VolumeOperation) -> bool:
    """Whether a restore's download has to wait until retention has ended in its repository."""
    source = view.volumes.get(operation.backup_of) if operation.backup_of else None
    other = source.operation if source else None
    if source is None or other is None or other.backup is None or not _reads(operation, source):
        return False
    return other.steps[0] == "forget" and bool(other.backup.keep)


def list_reading_nodes(view: View, volume: ManagedVolume) -> list[str]:
    """Return the nodes whose restores download a backup of this volume."""
    return [v.operation.target for v in view.volumes.all() if v.operation and _reads(v.operation, volume)]


def _reads(operation: VolumeOperation, source: ManagedVolume) -> bool:
    """Locations are not compared, because one repository can have several addresses."""
    return "fetch" in operation.steps and operation.backup_of == source.id


def may_have_deleted(volume: ManagedVolume, since: int) -> bool:
    """Whether retention may have moved data away from a reader that began at ``since``."""
    running, last = volume.operation, volume.results.get("backup")
    if running and running.steps[0] == "forget" and running.backup and running.backup.keep:
        return True
    return last is not None and last.finished_at >= since and bool(last.deleted or last.error)


def record_deleted(operation: VolumeOperation, report: VolumeReport) -> VolumeOperation:
    if not report.deleted:
        return operation
    return replace(operation, deleted=report.deleted[-RECORDED:], deleted_count=len(report.deleted))
