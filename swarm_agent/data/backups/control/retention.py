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

RECORDED = 20  # deleted backups in an operation's result; the node's log has all


def list_protected(health: BackupHealth, policy: BackupPolicy) -> tuple[str, ...]:
    """Return the id of the last verified backup, unless no schedule would ever verify a newer one."""
    return (health.verified.id,) if health.verified and policy.verify else ()


def complete_step(view: View, operation: VolumeOperation, step: VolumeStep) -> VolumeStep:
    """Add what retention depends on to a step of a backup."""
    if operation.kind != "backup":
        return step
    step = replace(step, unscheduled=not operation.automatic, accepts_size=operation.accepts_size)
    if step.action != "forget" or step.backup is None:
        return step
    members = [v for v in view.volumes.all() if v.operation and v.operation.id == operation.id]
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
