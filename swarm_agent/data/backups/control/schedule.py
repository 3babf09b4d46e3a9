"""When backups run and are retried: one rule for volumes and for the swarm's state. Pure."""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.timetable import Timetable
from swarm_agent.core.store import View
from swarm_agent.data.backups.control.backups import get_error
from swarm_agent.data.backups.control.verification import CANCELLED
from swarm_agent.data.map import managed

STOP_RETRY_DELAY = 10 * MINUTE
STOP_RETRY_WINDOW = 2 * HOUR  # the schedule also states when the service may be stopped


class FailedBackup(NamedTuple):
    """The last attempt of a backup that has stored nothing yet."""

    due: int  # the start of the first attempt
    started_at: int
    finished_at: int
    stopped_task: bool = False


def find_scheduled_time(policy: BackupPolicy, after: int) -> int:
    return Timetable.parse(policy.schedule, policy.timezone).after(after)


def compute_retry_time(policy: BackupPolicy, failed: FailedBackup, now: int) -> int:
    """Return when to repeat a backup; 0: not before the next scheduled one.

    The delay is the time since the first attempt, so it doubles with each attempt.
    """
    delay = min(max(failed.finished_at - failed.due, MINUTE), HOUR)
    if policy.consistency != "stop":
        return failed.finished_at + delay
    if failed.stopped_task and failed.started_at > failed.due:
        return 0  # a retry has already interrupted the service
    at = failed.finished_at + (max(delay, STOP_RETRY_DELAY) if failed.stopped_task else delay)
    return at if max(at, now) <= failed.due + STOP_RETRY_WINDOW else 0


def find_retry_time(volume: ManagedVolume, policy: BackupPolicy, now: int) -> int:
    """Return when to repeat a volume's automatic backup that stored nothing; 0: there is none to repeat."""
    last = volume.results.get("backup")
    if last is None or not last.automatic or last.error in ("", CANCELLED):
        return 0
    stored = volume.last_backup is not None and volume.last_backup.at >= last.started_at
    if stored or last.started_at < volume.backup_due:
        return 0
    failed = FailedBackup(volume.backup_due, last.started_at, last.finished_at, last.holds)
    if policy.consistency != "stop" and volume.repository and volume.repository.health.damage:
        return 0  # ``verification.find_repair_time`` waits longer, because each attempt reads all data
    return compute_retry_time(policy, failed, now)


def is_suspended(view: View, name: str, policy: BackupPolicy, now: int = 0) -> bool:
    """Whether a dump command has no task, because its service is stopped. Other methods copy the files.

    With ``now``, this lasts after the start for as long as the backup that is then due may take.
    """
    found = managed.find_backup_writer(view, name) if policy.consistency == "dump" else None
    if found is None:
        return False
    service = found[0].service
    return bool(service.stopped_at) or 0 < now < service.started_at + policy.timeout


def is_overdue(volume: ManagedVolume, policy: BackupPolicy, now: int) -> bool:
    """Whether a scheduled backup has not succeeded within its timeout."""
    if not policy.schedule:
        return False
    since = volume.own_backup.at if volume.own_backup else max(volume.created_at, volume.replaced_at)
    if not get_error(volume):
        since = max(since, volume.backup_due)  # the schedule may be newer than the last backup
    return now > find_scheduled_time(policy, since) + policy.timeout
