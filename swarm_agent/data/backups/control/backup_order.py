"""Lets the scheduled backup of a stack's files wait for those of its databases. Pure.

A database refers to uploads that were written before its rows, so later files have all of them. The files
wait for each database that has no backup since they became due, if:

1. Its backup is running, and began within ``WAIT``.
2. Its scheduled or first backup is due as well, or will be retried. That ends after ``WAIT``, because a
   failing database must not cost the files their backups.
"""

from __future__ import annotations

from collections.abc import Iterator

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups, first_backups, schedule
from swarm_agent.data.map import data_map, managed

WAIT = 15 * MINUTE


def has_database(view: View, name: str) -> bool:
    """Return whether a backed-up volume has a database, by its service's settings or its last backup."""
    if (found := managed.find_backup_writer(view, name)) is None:
        return False
    (user, policy), volume = found, view.volumes.get(name)
    had_store = bool(volume and volume.last_backup and volume.last_backup.instant)
    return had_store or backups.is_database(user.service, user.mounts[name], policy)


def must_wait(view: View, volume: ManagedVolume, policy: BackupPolicy, now: int) -> bool:
    """Return whether a volume whose scheduled or first backup is due has to wait for a database."""
    if any(has_database(view, name) for name in managed.list_backup_group(view, volume.id)):
        return False
    due = schedule.find_scheduled_time(policy, volume.backup_due)
    is_first = now < due
    return any(
        _is_awaited(view, other, volume.backup_due if is_first else due, now, is_first=is_first)
        and has_database(view, other.id)
        for other in _list_stack_volumes(view, volume.id)
    )


def _list_stack_volumes(view: View, name: str) -> Iterator[ManagedVolume]:
    stacks = {user.service.spec.labels.get(STACK_LABEL) for user in data_map.list_writers(view, name)}
    services = (service for stack in stacks if stack for service in view.services.by("stack", stack))
    names = {
        one for service in services for user in data_map.list_slots(view, service) for one in user.written
    }
    return filter(None, map(view.volumes.get, names - {name}))


def _is_awaited(view: View, database: ManagedVolume, due: int, now: int, *, is_first: bool) -> bool:
    """``due``: when the files became due. ``is_first``: for their first backup."""
    if database.lost_at or (database.own_backup and database.own_backup.at >= due):
        return False
    if database.operation and "backup" in database.operation.steps:
        return database.operation.started_at < due + WAIT
    policy = managed.find_backup(view, database.id) if now < due + WAIT else None
    if policy is None or not policy.schedule or schedule.is_suspended(view, database.id, policy):
        return False
    if is_first:
        return database.own_backup is None and first_backups.is_planned(database, policy)
    is_retried = database.backup_due >= due and schedule.find_retry_time(database, policy, now) > 0
    return is_retried or schedule.find_scheduled_time(policy, database.backup_due) <= due
