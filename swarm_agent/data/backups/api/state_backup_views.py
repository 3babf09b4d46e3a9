"""The backups of the swarm's state to its backup target, as the API shows them."""

from __future__ import annotations

from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.core.api.views import time_text
from swarm_agent.core.objects.backup_credentials import locate_repository
from swarm_agent.core.objects.labels.volume_options import STATE_REPOSITORY
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.stored.volume_records import StateBackup
from swarm_agent.core.store import View
from swarm_agent.data.api.volume_views import VolumeBackupView, show_backup
from swarm_agent.data.backups.control import state_backups
from swarm_agent.shared.durations import duration_text


class StateBackupRequested(ApiAnswer, frozen=True, kw_only=True):
    """The request has ended once the backup's ``AttemptedIndex`` has reached ``Index``."""

    index: int


class StateBackupView(ApiAnswer, frozen=True, kw_only=True):
    """``Repository`` is empty unless a target has ``state_secret``. ``Error``: of the last attempt.

    ``AttemptedIndex`` and ``StoredIndex``: the position in the Raft log at the start of the last finished
    attempt, and of ``LastBackup``. ``VerifiedAt``: when a backup was last read completely. ``Damage``:
    the error that showed it, until a repair has been verified.
    """

    repository: str
    summary: str
    last_backup: VolumeBackupView | None
    age_seconds: float | None
    verified_at: str | None
    damage: str
    error: str
    attempted_index: int
    stored_index: int


def _format_age(at: int, now: int) -> str:
    age = max(0, now - at)
    unit = MINUTE if age >= MINUTE else SECOND
    return f"{duration_text(age // unit * unit)} ago"


def _summarise(status: StateBackup, now: int) -> str:
    last, health = status.last_backup, status.health
    parts = [f"backed up {_format_age(last.at, now)}" if last else "not backed up yet"]
    if health.damage:
        parts.append("damaged")
    elif last:
        parts.append(
            f"verified {_format_age(health.verified_at, now)}" if health.verified else "not verified"
        )
    if status.error:
        parts.append("the last attempt failed")
    return ", ".join(parts)


def show_state_backup(view: View, now: int) -> StateBackupView:
    policy = state_backups.resolve_policy(view)
    status = state_backups.load_status(view, policy) if policy else StateBackup(location="")
    last = status.last_backup
    return StateBackupView(
        repository=locate_repository(status.location, STATE_REPOSITORY) if policy else "",
        summary=_summarise(status, now) if policy else "",
        last_backup=show_backup(last) if last else None,
        age_seconds=max(0, now - last.at) / SECOND if last else None,
        verified_at=time_text(status.health.verified_at) if status.health.verified else None,
        damage=status.health.damage,
        error=status.error,
        attempted_index=status.attempted_index,
        stored_index=status.stored_index,
    )
