"""Backs up the volumes that a migration changes before its task starts (label ``backup-first``). Pure.

The volumes with backup labels take turns, databases first. For each, the first rule that applies decides:

1. The volume has no data yet, and no task is about to create it: nothing is needed.
2. The volume is busy: the task waits.
3. A backup of its present data that began after the run's first task was created is complete: nothing more
   is needed.
4. A backup that began after this task was created has failed: the task is rejected.
5. The volume is dumped, and its database is starting: the task waits.
6. A backup is due, which ``policy.starts`` begins. Retention treats it like one on request.

A restricted stack leaves out the shared volumes that it may not back up (``other_stacks``). A task without
any such volume is rejected. A rehearsal makes no backups, so its tasks start at once.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.access.policy.permissions import SHARED_VOLUMES
from swarm_agent.core.control.extensions import StartDelay, TaskHold
from swarm_agent.core.control.orchestrator import dependencies
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View, dependency_index, rehearsal
from swarm_agent.data.backups.control import backup_order, migrations
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.operations import other_stacks

LABEL = dependency_index.BACKUP_FIRST
POLL = SECOND


class BackupGate(NamedTuple):
    """With none of these, the task may start."""

    waits: str = ""
    error: str = ""
    due: str = ""  # the volume to back up now


class BackupHold(TaskHold):
    def delay_start(self, tx: Transaction, service: Service, task: Task) -> StartDelay | None:
        waits, error, due = judge(tx.view, service, task, tx.now)
        if due:
            tx.more(Key(KeyKind.MANAGED_VOLUME, due))
        if error:
            return StartDelay(error, is_final=True)
        if not waits:
            return None
        tx.wake(Key(KeyKind.SLOT, task.service_id, task.slot_key), tx.now + POLL)
        return StartDelay(waits)


def judge(view: View, service: Service, task: Task, now: int) -> BackupGate:
    """Return what keeps a prepared task from starting, once its dependencies are met."""
    if not options(service.spec.labels).backup_first or rehearsal.is_active(view):
        return BackupGate()
    names, foreign = _list_backed_up(view, service)
    if not names:
        cause = (
            _describe_foreign(foreign) if foreign else "none of the volumes that it depends on has backups"
        )
        return BackupGate(error=f"it has the label {LABEL}, but {cause}")
    created = task.created_at or now
    since = min([created, *(one.created_at or now for one in dependencies.list_current(view, service))])
    names.sort(key=lambda name: not backup_order.has_database(view, name))
    gates = (_judge_volume(view, name, since, created) for name in names)
    return next((gate for gate in gates if any(gate)), BackupGate())


def is_due(view: View, name: str, now: int) -> bool:
    """Return whether a migration waits for a backup of this volume to begin."""
    return any(
        judge(view, service, task, now).due == name
        for service in view.services.by("awaits", LABEL)
        for task in view.tasks.by("service", service.id)
        if task.desired_state == TaskState.READY
        and task.node_id
        and at_work(task)
        and task.start_after <= now
        if not dependencies.unmet(view, service, task.revision_id)
    )


def list_warnings(view: View, service: Service) -> list[str]:
    foreign = _list_backed_up(view, service)[1] if options(service.spec.labels).backup_first else []
    return [f"it has the label {LABEL}, but {_describe_foreign(foreign)}"] if foreign else []


def _list_backed_up(view: View, service: Service) -> tuple[list[str], list[str]]:
    """Return the changed volumes with backup labels: those that the service may back up, and the others."""
    changed = sorted(migrations.list_changed_volumes(view, service))
    names = [name for name in changed if managed.find_backup(view, name)]
    foreign = [name for name in names if not other_stacks.may_back_up(view, service, name)]
    return [name for name in names if name not in foreign], foreign


def _describe_foreign(names: list[str]) -> str:
    return (
        f"does not back up {', '.join(names)} first, because another stack uses it. To allow that, list "
        f"{SHARED_VOLUMES} under allow in the stack's policy"
    )


def _judge_volume(view: View, name: str, since: int, created: int) -> BackupGate:
    volume, waiting = view.volumes.get(name), BackupGate(f'waits for a backup of volume "{name}"')
    if volume is None or not volume.epoch:
        return waiting if _list_writing(view, name) else BackupGate()
    if data_map.is_busy(volume):
        return waiting
    last, stored = volume.results.get("backup"), volume.own_backup
    since, created = max(since, volume.replaced_at), max(created, volume.replaced_at)
    if last and last.started_at >= since and (not last.error or (stored and stored.at >= since)):
        return BackupGate()
    if last and last.started_at >= created:
        return BackupGate(error=f'not started, because the backup of volume "{name}" failed: {last.error}')
    is_starting = _list_writing(view, name) and not managed.find_container(view, volume)
    return waiting if is_starting and managed.is_dumped(view, name) else waiting._replace(due=name)


def _list_writing(view: View, name: str) -> list[Task]:
    """Return the writers' tasks that run or are starting. A prepared one may wait for the migration."""
    tasks = data_map.list_slot_tasks(view, data_map.list_writers(view, name))
    return [task for task in tasks if at_work(task) and task.desired_state != TaskState.READY]
