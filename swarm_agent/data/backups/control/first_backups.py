"""Decides when a volume without a backup gets one ahead of its schedule. Pure.

1. Without a schedule, backups run only on request.
2. A volume qualifies if it is new. If its backups do not stop the task, it also qualifies when its service
   gets backup labels or another repository, and when other data takes its place.
3. It waits while its repository may have the backups of earlier data.
4. It waits until its task has been running for ``STEADY``, or its job has ended, and its stack is not being
   deployed.
5. For up to ``STACK_WAIT``, it also waits for the stack's other tasks, which may need it in order to start.
"""

from __future__ import annotations

from swarm_agent.core.control.orchestrator.update import going
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups
from swarm_agent.data.map import data_map, managed

STEADY = MINUTE
STACK_WAIT = 15 * MINUTE


def is_new(view: View, volume: ManagedVolume, now: int) -> bool:
    """Whether the use of a volume begins together with its schedule."""
    claimed = [claim.created_at for claim in view.volume_claims.by("volume", volume.id)]
    started = [task.status.started_at for task in managed.list_tasks(view, volume)]
    is_used = any(0 < at < now - STEADY for at in (*claimed, *started))
    return volume.last_backup is None and not is_used


def lacks_backup(volume: ManagedVolume, policy: BackupPolicy) -> bool:
    """Whether the volume has a schedule, but no backup of its present data in its present repository."""
    has_moved = volume.repository is not None and volume.repository.location != policy.repository
    return bool(policy.schedule) and (volume.own_backup is None or has_moved)


def is_planned(volume: ManagedVolume, policy: BackupPolicy) -> bool:
    """Whether a first backup will start by itself. After a failure, the rule for retries applies instead."""
    if not lacks_backup(volume, policy):
        return False
    return volume.awaits_first_backup or (policy.consistency != "stop" and not backups.get_error(volume))


def is_missing(volume: ManagedVolume, policy: BackupPolicy) -> bool:
    """Whether the volume stays without a backup until its scheduled time, although no attempt has failed."""
    is_idle = bool(volume.backup_due) and volume.operation is None and not backups.get_error(volume)
    return is_idle and lacks_backup(volume, policy) and not is_planned(volume, policy)


def is_ready(view: View, volume: ManagedVolume, now: int) -> bool:
    """Apply rules 3 to 5."""
    if volume.lookup is not None and volume.lookup.state not in ("none", "failed"):
        return False
    writers = data_map.list_writers(view, volume.id)
    tasks = [task for task in data_map.list_slot_tasks(view, writers) if at_work(task)]
    is_idle = volume.epoch and all(defaults.is_job(user.service.spec) for user in writers)
    if not (tasks or is_idle) or not all(_is_steady(task, now) for task in tasks):
        return False
    name = writers[0].service.spec.labels.get(STACK_LABEL)
    stack = view.stacks.get(name) if name else None
    if stack is not None and stack.deployments and stack.deployments[-1].state == "running":
        return False
    services = list(view.services.by("stack", name)) if name else [writers[0].service]
    if any(map(going, services)):
        return False
    has_waited = all(now >= task.status.started_at + STACK_WAIT for task in tasks)
    return has_waited or not any(_is_starting(view, service, now) for service in services)


def _is_steady(task: Task, now: int) -> bool:
    """A task with a health check is not ready before that has passed."""
    return task.ready and now >= task.status.started_at + STEADY


def _is_starting(view: View, service: Service, now: int) -> bool:
    tasks = (t for t in view.tasks.by("service", service.id) if at_work(t))
    return any(defaults.is_job(service.spec) or not _is_steady(task, now) for task in tasks)
