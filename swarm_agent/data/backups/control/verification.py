"""Records the damage that steps meet in a volume's repository, and its repair by a backup. Pure.

``health`` has the rules for damage, and ``data.kinds.verify`` reads backups back to find it.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.stored.volume_records import (
    BackupHealth,
    BackupRepository,
    ManagedVolume,
    VolumeOperation,
)
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import health as backup_health
from swarm_agent.data.map import managed

LATEST = "latest"
CANCELLED = "cancelled"
REPAIR_DELAY = MINUTE  # the operator may want to restore another backup first
REPAIR_RETRY = 10 * MINUTE  # after a failure that came before the repair
REPAIR_INTERVAL = 6 * HOUR  # a repair downloads the whole repository


def get_health(volume: ManagedVolume, policy: BackupPolicy | None) -> BackupHealth:
    """Return what is known about the repository of this policy, which may not be that of the last backup."""
    known = volume.repository
    return known.health if known and policy and known.location == policy.repository else BackupHealth()


def set_health(volume: ManagedVolume, policy: BackupPolicy, health: BackupHealth) -> ManagedVolume:
    known = volume.repository
    if known is None or known.location != policy.repository:
        known = BackupRepository(location=policy.repository)
    return replace(volume, repository=replace(known, health=health))


def complete_step(volume: ManagedVolume, step: VolumeStep) -> VolumeStep:
    """Add what is known about the repository of ``volume`` to a step that uses it."""
    health = get_health(volume, step.backup)
    step = backup_health.complete_step(health, step)
    if step.action != "forget" or step.backup is None:
        return step
    if health.damage or volume.verification:  # nothing may be pruned
        return replace(step, backup=replace(step.backup, keep=()), after_damage=False, damaged_backups=())
    return replace(step, after_damage=health.repaired_at >= step.started_at > 0)


def record_damage(
    view: View, volume: ManagedVolume, step: VolumeStep, report: VolumeReport, now: int
) -> ManagedVolume:
    """Record the damage that any step has met, if it was reading this volume's repository."""
    policy, known = managed.find_backup(view, volume.id), volume.repository
    locations = {policy and policy.repository, known and known.location} - {None}
    if step.backup is None:
        return volume
    if not report.damage or (locations and step.backup.repository not in locations):
        return volume
    health = backup_health.record_damage(get_health(volume, step.backup), step, report, now)
    return set_health(volume, step.backup, health)


def needs_repair(volume: ManagedVolume, policy: BackupPolicy) -> bool:
    return bool(get_health(volume, policy).damage)


def find_repair_time(volume: ManagedVolume, policy: BackupPolicy) -> int:
    """Return when to start a backup because of damage; 0: only the schedule or a request does."""
    if policy.consistency == "stop" or volume.verification or not needs_repair(volume, policy):
        return 0
    health, last = get_health(volume, policy), volume.results.get("backup")
    at = max(
        health.damaged_at + REPAIR_DELAY, health.repaired_at + REPAIR_INTERVAL if health.repaired_at else 0
    )
    if last is not None and last.error:
        return max(at, last.finished_at + (REPAIR_INTERVAL if last.error == CANCELLED else REPAIR_RETRY))
    return at


def is_skipped(volume: ManagedVolume, operation: VolumeOperation) -> bool:
    """Whether a backup has this step only because of another volume of its group."""
    if operation.steps[0] == "repair":
        return not get_health(volume, operation.backup).damage
    return operation.steps[0] == "verify" and not operation.backup_id


def apply_backup_report(
    volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport, now: int
) -> tuple[ManagedVolume, VolumeOperation]:
    """Record the result of a backup's step. After damage, the backup counts only once it is verified."""
    policy, step = operation.backup, operation.steps[0]
    if policy is None:
        return volume, operation
    if report.backups and step == "backup":  # a wrong clock may have dated the data after its backup
        volume = replace(volume, replaced_at=min(volume.replaced_at, operation.started_at))
    health = before = get_health(volume, policy)
    if step == "repair":  # if it has failed, the new backup may still be of use
        health = replace(health, repaired_at=now, error=report.error)
    elif step == "backup" and report.backups and "verify" in operation.steps and health.damage:
        operation = replace(operation, backup_id=report.backups[0].id)
    elif step == "verify" and report.backups:
        volume = replace(volume, last_backup=replace(report.backups[0], at=operation.started_at))
        if health.error or health.repaired_at < operation.started_at:
            cause = health.error or "the damage was found during this backup"
            error = f"the backup was stored and verified, but the repository was not repaired: {cause}"
            operation = replace(operation, error=error)
            health = backup_health.record_verified(health, report.backups[0], now)
        else:
            health = backup_health.record_recovery(health, report, now)
    elif step == "forget":
        health = backup_health.record_retention(health, report)
        health = replace(health, failed_load=backup_health.get_failed_load(health, policy))
    return volume if health == before else set_health(volume, policy, health), operation
