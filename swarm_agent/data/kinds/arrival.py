"""Judges whether a moved volume's task has started on the new owner. Pure."""

from __future__ import annotations

from collections import Counter

from swarm_agent.core.control.tasks import live, lost_node
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volumes import has_copy
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map
from swarm_agent.data.map.groups import VolumeUser

MAX_FAILURES = 3


def list_writer_tasks(view: View, volume: ManagedVolume) -> list[Task]:
    """The tasks of the volume's writer on the owner, including ended ones, oldest first."""
    tasks = data_map.list_slot_tasks(view, data_map.list_writers(view, volume.id))
    return sorted((task for task in tasks if task.node_id == volume.owner), key=lambda task: task.created_at)


def _list_attempts(view: View, volume: ManagedVolume, operation: VolumeOperation) -> list[Task]:
    return [task for task in list_writer_tasks(view, volume) if task.created_at >= operation.started_at]


def has_arrived(view: View, volume: ManagedVolume) -> bool:
    """Whether the writers' tasks are running and healthy, or are no longer wanted."""
    writers = [user for user in data_map.list_writers(view, volume.id) if _is_wanted(view, user)]
    has_one = any(task.ready for task in list_writer_tasks(view, volume))
    return not writers or (has_one and not any(_is_starting(view, user) for user in writers))


def _is_wanted(view: View, user: VolumeUser) -> bool:
    """Jobs, and tasks that have completed, do not start again on the new owner."""
    if (
        user.service.stopped_at
        or defaults.is_job(user.service.spec)
        or not defaults.replicas(user.service.spec)
    ):
        return False
    tasks = sorted(data_map.list_slot_tasks(view, [user]), key=lambda task: task.created_at)
    return not tasks or tasks[-1].status.state != TaskState.COMPLETE


def _is_starting(view: View, user: VolumeUser) -> bool:
    """A task that has just failed counts too, because its replacement may not exist yet."""
    wanted = filter(live, data_map.list_slot_tasks(view, [user]))
    tasks = [task for task in wanted if task.status.state != TaskState.COMPLETE]
    return bool(tasks) and not any(task.ready for task in tasks)


def find_failure(view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
    """The last error of a task that was rejected, or that keeps failing; "" if it may still start."""
    attempts = _list_attempts(view, volume, operation)
    rejected = [task for task in attempts if task.status.state == TaskState.REJECTED]
    failed = [task for task in attempts if task.status.state == TaskState.FAILED]
    counts = Counter((task.service_id, task.slot) for task in failed)
    if not rejected and max(counts.values(), default=0) < MAX_FAILURES:
        return ""
    status = (rejected or failed)[-1].status
    return status.err or status.message or "the task failed"


def can_return(view: View, volume: ManagedVolume, operation: VolumeOperation) -> bool:
    """Whether the source's copy is still the same as the owner's, because no task has started since."""
    source = view.nodes.get(operation.source)
    kept = any((c.node_id, c.name, c.reason) == (operation.source, volume.id, "moved") for c in volume.copies)
    is_back = not lost_node(source) and has_copy(source, volume.id)
    return kept and is_back and not _is_used(view, volume, operation)


def _is_used(view: View, volume: ManagedVolume, operation: VolumeOperation) -> bool:
    """Return whether a writer is known to have started on the owner since an operation brought it there."""
    used = any(
        task.status.started_at or task.status.state in (TaskState.RUNNING, TaskState.COMPLETE)
        for task in _list_attempts(view, volume, operation)
    )
    # a claim remembers a task that has been reaped since
    own = [c for c in view.volume_claims.by("volume", volume.id) if c.current.node_id == volume.owner]
    return used or not all(claim.pending for claim in own)
