"""A rekey: the owner adds the newest password to a volume's repository. Pure.

If it is ``forced``, it also removes the keys of the earlier passwords.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups
from swarm_agent.data.backups.control.credentials import require_backup
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.engine.planning import OperationPlanner


def plan_rekey(
    planner: OperationPlanner, volume: ManagedVolume, *, remove: bool = False
) -> list[ManagedVolume]:
    backup = require_backup(planner.view, volume)
    planner.check_source(volume, "restic")
    return [planner.begin(REKEY, volume, target=volume.owner, backup=backup, forced=remove)]


class RekeyKind(OperationKind):
    name = "rekey"
    steps = ("rekey",)

    def allows_replication(self, volume: ManagedVolume, operation: VolumeOperation, node_id: str) -> bool:
        return True

    def build_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep
    ) -> VolumeStep:
        if operation.forced:
            step = replace(_drop_later_passwords(view, step, operation.started_at), remove_keys=True)
        return backups.add_renamed_secret(view, volume, step)

    def record_report(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport, now: int
    ) -> Member:
        known, backup = volume.repository, operation.backup
        if backup and known and known.location == backup.repository and volume.backup_secret:
            volume = replace(volume, backup_secret=backup.secret)
        return volume, replace(operation, removed_keys=report.removed_keys)


REKEY = RekeyKind()


def _drop_later_passwords(view: View, step: VolumeStep, at: int) -> VolumeStep:
    """Keep the key that was the newest at the request: the state in the target may lack a later password."""
    versions = backups.list_versions(view, step.backup.secret) if step.backup else []
    known = tuple(dict.fromkeys(content.data for content in versions if content.created_at <= at))
    if not known:
        return step
    return replace(step, password=known[0], former_passwords=known[1 : backups.FORMER_PASSWORDS + 1])
