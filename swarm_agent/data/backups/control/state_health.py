"""Decides when the repository of the swarm's state is verified and repaired. Pure.

The rules are those of ``health``. The steps run beside the backups, so that they delay none.
After damage, the order is ``repair``, a backup, ``verify``, and ``forget`` for what the repair has left.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import STATE_REPOSITORY, BackupPolicy
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.stored.volume_records import BackupHealth, StateBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.data.backups.control import backups
from swarm_agent.data.backups.control import health as backup_health

REPAIR_DELAY = MINUTE
REPAIR_RETRY = HOUR  # after a repair or its verification could not finish
REPAIR_INTERVAL = 6 * HOUR  # a repair downloads the whole repository


def _is_repaired(health: BackupHealth) -> bool:
    """Whether a repair has followed the damage, and its result has yet to be verified."""
    is_latest = health.repaired_at > max(health.damaged_at, health.attempted_at)
    return bool(health.damage) and is_latest and not health.error


def needs_backup(status: StateBackup) -> bool:
    """Whether a repair has ended since the last attempt began."""
    return _is_repaired(status.health) and status.attempted_at < status.health.repaired_at


def find_next_action(status: StateBackup, policy: BackupPolicy) -> tuple[str, int]:
    """Return ``verify`` or ``repair``, and its time; 0: none is planned."""
    health, last = status.health, status.last_backup
    if not health.damage:
        first_at = status.pruned_at or status.attempted_at  # ``pruned_at`` begins with the first backup
        return "verify", backup_health.find_due_time(health, policy, last, first_at)
    if _is_repaired(health):
        return "verify", health.repaired_at if last and last.at >= health.repaired_at else 0
    pause = REPAIR_RETRY if health.error else REPAIR_INTERVAL
    return "repair", max(health.damaged_at + REPAIR_DELAY, health.repaired_at and health.repaired_at + pause)


def build_step(status: StateBackup, policy: BackupPolicy, action: str, id_: str, now: int) -> VolumeStep:
    """Return a step without its credentials. It deletes no backups."""
    checks = action == "verify" and now >= status.checked_at + backups.CHECK_INTERVAL
    return VolumeStep(
        id=id_,
        action=action,
        backup=replace(policy, keep=()),
        backup_of=STATE_REPOSITORY,
        started_at=now,
        check_number=status.checks + 1 if checks else 0,
        damaged_backups=status.health.damaged_backups,
        after_damage=bool(status.health.damage) or action == "forget",
    )


def record_result(status: StateBackup, step: VolumeStep, report: VolumeReport, now: int) -> StateBackup:
    """Record the end of ``verify`` or ``repair``."""
    health = status.health
    if step.action == "repair":
        return replace(status, health=replace(health, repaired_at=now, error=report.error))
    if report.error or not report.backups:
        error = "" if report.damage else report.error or "no backup was read"
        health = backup_health.record_damage(health, step, report, now)
        return replace(status, health=backup_health.record_attempt(health, error, now))
    if step.after_damage:
        return replace(status, health=backup_health.record_recovery(health, report, now))
    if report.check_number:
        status = replace(status, checks=status.checks + 1, checked_at=step.started_at)
    health = backup_health.record_verified(replace(health, verified=None), report.backups[0], now)
    return replace(status, health=backup_health.record_attempt(health, "", now))
