"""Describes how a volume's last backup ended, for a stack's plan. Pure."""

from __future__ import annotations

from typing import Literal, NamedTuple

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE, SECOND
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeBackup
from swarm_agent.core.objects.units import format_bytes
from swarm_agent.data.backups.control import health as backup_health
from swarm_agent.data.backups.control import verification
from swarm_agent.shared.durations import duration_text

_DAY = 24 * HOUR


class BackupResult(NamedTuple):
    state: Literal["none", "succeeded", "failed"]
    text: str
    at: int = 0  # of the attempt
    error: str = ""
    stored: VolumeBackup | None = None  # the newest backup, which may be an earlier one


def _format_age(at: int, now: int) -> str:
    age = max(0, now - at)
    if age >= 2 * _DAY:
        return f"{age // _DAY} days ago"
    unit = MINUTE if age >= MINUTE else SECOND
    return f"{duration_text(age // unit * unit)} ago"


def _describe_faults(volume: ManagedVolume | None, policy: BackupPolicy | None) -> str:
    """Return what reading the backups has shown since, which "succeeded" alone would hide."""
    if volume is None or policy is None:
        return ""
    health = verification.get_health(volume, policy)
    if health.damage:
        return ", but its repository is DAMAGED (swarmctl doctor)"
    failed = backup_health.get_failed_load(health, policy)
    return f", but the dump of backup {failed.backup_id} does NOT load (swarmctl doctor)" if failed else ""


def describe_result(volume: ManagedVolume | None, policy: BackupPolicy | None, now: int) -> BackupResult:
    attempt, stored = (volume.results.get("backup"), volume.own_backup) if volume else (None, None)
    size = f"({stored.id}, {format_bytes(stored.size)})" if stored else ""
    if attempt is not None and attempt.error:
        rest = "no backup is recorded"
        if stored is not None:
            is_own = stored.at == attempt.started_at  # a later step has failed, such as retention
            rest = (
                "its data was stored"
                if is_own
                else f"the newest backup was made {_format_age(stored.at, now)}"
            )
        text = f"the last backup FAILED {_format_age(attempt.finished_at, now)}, and {rest} {size}".rstrip()
        return BackupResult("failed", f"{text}: {attempt.error}", attempt.finished_at, attempt.error, stored)
    if stored is None:
        return BackupResult("none", "no backup is recorded yet")
    text = f"the last backup succeeded {_format_age(stored.at, now)} {size}"
    if (copy := stored.instant) is not None and copy.is_skipped:
        text += f", but read its files while in use: {copy.reason}"
    elif copy is not None:
        text += ", as a point-in-time copy" + (f", because {copy.reason}" if copy.reason else "")
    return BackupResult("succeeded", text + _describe_faults(volume, policy), stored.at, stored=stored)
