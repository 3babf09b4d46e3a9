"""What is known about a repository's backups: verification and damage. Pure.

1. Damage is recorded by whichever step meets it, and stops retention.
2. The next backup repairs the repository, stores the data, and is verified. Only that ends the damage.
3. Backups that still lack data are listed. Retention continues, but frees no space while they exist.
4. A verification that cannot finish is an error, not damage, and is repeated.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.stored.volume_records import BackupHealth, DumpLoad, VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.system.backoff import compute_backoff

FIRST_DELAY = 10 * MINUTE
RETRY = (HOUR, 32 * HOUR)  # first and longest delay; a retry may download the whole backup again


def get_failed_load(health: BackupHealth, policy: BackupPolicy) -> DumpLoad | None:
    """Return the load that suspends retention. The label ``backup.load=false`` dismisses it."""
    return None if policy.load is False else health.failed_load


def complete_step(health: BackupHealth, step: VolumeStep) -> VolumeStep:
    """Add the known damage to a step on the repository, and suspend retention."""
    step = replace(step, damaged_backups=health.damaged_backups, after_damage=bool(health.damage))
    if step.backup is not None and (health.damage or get_failed_load(health, step.backup)):
        return replace(step, backup=replace(step.backup, keep=()))
    return step


def record_damage(health: BackupHealth, step: VolumeStep, report: VolumeReport, now: int) -> BackupHealth:
    """Record the damage that a step has met, unless it was reading a backup that is known to be damaged."""
    wanted = step.backup_id[:8]
    if not report.damage or (wanted and any(id_.startswith(wanted) for id_ in health.damaged_backups)):
        return health
    # nothing shows that the verified backup is still intact
    return replace(health, damage=report.damage, damaged_at=health.damaged_at or now, verified=None)


def record_verified(health: BackupHealth, backup: VolumeBackup, now: int) -> BackupHealth:
    """Record a backup that was read completely. An older one does not displace a newer one."""
    health = replace(health, damaged_backups=tuple(i for i in health.damaged_backups if i != backup.id))
    known = health.verified
    if known is not None and known.id != backup.id and backup.at < known.at <= now:
        return health
    return replace(
        health, verified=VolumeBackup(id=backup.id, at=backup.at, size=backup.size), verified_at=now
    )


def record_attempt(health: BackupHealth, error: str, now: int) -> BackupHealth:
    """Record the end of a verification of the newest backup. ``error``: why it could not finish."""
    return replace(health, attempted_at=now, error=error, failures=health.failures + 1 if error else 0)


def record_recovery(health: BackupHealth, report: VolumeReport, now: int) -> BackupHealth:
    """End the damage. ``report``: of the successful verification of a backup that followed a repair."""
    health = replace(
        health, damage="", damaged_at=0, verified=None, damaged_backups=report.damaged_backups or ()
    )
    return record_attempt(record_verified(health, report.backups[0], now), "", now)


def record_retention(health: BackupHealth, report: VolumeReport) -> BackupHealth:
    """Drop the damaged backups that no longer exist."""
    return (
        health if report.damaged_backups is None else replace(health, damaged_backups=report.damaged_backups)
    )


def find_due_time(health: BackupHealth, policy: BackupPolicy, last: VolumeBackup | None, since: int) -> int:
    """Return when to verify the newest backup, ``last``; 0: never. After damage, the next backup does.

    The first delay counts from ``since``, because frequent backups would keep postponing it.
    """
    if not policy.verify or last is None or health.damage:
        return 0
    if not health.attempted_at:
        return min(last.at, since) + min(FIRST_DELAY, policy.verify)
    retry = compute_backoff(health.failures - 1, *RETRY) if health.failures else policy.verify
    return health.attempted_at + min(retry, policy.verify)
