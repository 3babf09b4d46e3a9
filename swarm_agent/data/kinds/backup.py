"""A backup: the owners store the volumes of a backup group in their repositories. Pure.

1. ``lookup`` comes first while a volume's repository may have backups of other data.
2. ``check`` finds what the backup would omit. After damage, ``repair`` follows.
3. The policy's consistency decides how the data is kept still: by ``stop`` and ``seal``, by a ``snapshot``
   of all volumes, or by the node during ``backup``.
4. ``backup`` stores the data. After a repair, it counts only once ``verify`` has read it back.
5. ``forget`` applies retention, unless the repository is damaged or is being read.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups, retention, verification
from swarm_agent.data.backups.control.credentials import require_backup
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.kinds import verify
from swarm_agent.data.map import managed

LOOKUP_EXTENSION = 3 * MINUTE  # no task waits for a backup's lookup


def list_backed_up(view: View, name: str) -> list[ManagedVolume]:
    """Return the volumes that are backed up together with this one."""
    return list(filter(None, map(view.volumes.get, managed.list_backup_group(view, name))))


def plan_backup(
    planner: OperationPlanner, volume: ManagedVolume, *, force: bool = False, accept_size: bool = False
) -> list[ManagedVolume]:
    view = planner.view
    policy = require_backup(view, volume)
    members = [volume, *(other for other in list_backed_up(view, volume.id) if other.id != volume.id)]
    _check_consistency(view, policy, members)
    steps = _list_steps(policy, members)
    fields: dict[str, object] = {"steps": steps, "forced": force}
    if "snapshot" in steps:
        fields |= operations.plan_set(members, planner.now)
    changed = []
    for member in members:
        planner.check_source(member, "restic")
        own = require_backup(view, member)
        accepts = accept_size and member is volume  # not for the others of its group
        begun = planner.begin(BACKUP, member, target=member.owner, backup=own, accepts_size=accepts, **fields)
        changed.append(backups.assign_history(begun, planner.id))
    return changed


def _check_consistency(view: View, policy: BackupPolicy, members: list[ManagedVolume]) -> None:
    for member in members:
        if policy.consistency == "snapshot" and not member.replicated:
            raise FailedPrecondition(f"volume {member.id} is not in a btrfs pool yet: see swarmctl doctor")
    if policy.consistency == "dump" and not any(task.ready for task in managed.list_tasks(view, members[0])):
        raise FailedPrecondition(f"no task is running with volume {members[0].id} to run the dump command")


def _list_steps(policy: BackupPolicy, members: list[ManagedVolume]) -> tuple[str, ...]:
    before: tuple[str, ...] = ()
    if policy.consistency == "stop":
        before = ("stop", "seal")
    elif policy.consistency == "snapshot" and members[1:]:
        before = ("snapshot",)
    if any(verification.needs_repair(member, policy) for member in members):
        return ("check", "repair", *before, "backup", "verify", "forget")
    return (*lookups.list_first_steps(members), "check", *before, "backup", "forget")


class BackupKind(OperationKind):
    name = "backup"
    steps = ("check", "stop", "seal", "backup", "forget")
    has_schedule = True

    def prepare_step(self, volume: ManagedVolume, operation: VolumeOperation, now: int) -> Member:
        if verification.is_skipped(volume, operation):
            return volume, replace(operation, done=True)
        if operation.steps[0] == "repair":
            volume = verify.cancel(volume, now, "a backup has begun to repair the repository")
        return volume, operation

    def compute_deadline(self, operation: VolumeOperation, now: int) -> int:
        extension = LOOKUP_EXTENSION if operation.steps[0] == "lookup" else 0
        return super().compute_deadline(operation, now) + extension

    def takes_snapshot(self, operation: VolumeOperation) -> bool:
        policy = operation.backup
        return operation.steps[0] == "backup" and policy is not None and policy.consistency == "snapshot"

    def allows_replication(self, volume: ManagedVolume, operation: VolumeOperation, node_id: str) -> bool:
        return True

    def build_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep
    ) -> VolumeStep:
        if step.backup is None:  # it does not use the repository
            return step
        step = backups.complete_step(volume, operation, backups.add_renamed_secret(view, volume, step))
        return verification.complete_step(volume, retention.complete_step(view, operation, step))

    def is_optional(self, operation: VolumeOperation) -> bool:
        return operation.steps[0] == "repair"  # the new backup may still be of use

    def record_report(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport, now: int
    ) -> Member:
        volume, operation = verification.apply_backup_report(volume, operation, report, now)
        volume = backups.apply_report(volume, operation, report)
        volume, refusal = lookups.apply_report(volume, operation, report)
        if refusal:
            return volume, replace(operation, done=False, error=refusal)
        return super().record_report(view, volume, retention.record_deleted(operation, report), report, now)

    def complete_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        return volume, retention.spare_readers(view, volume, operation)


BACKUP = BackupKind()
