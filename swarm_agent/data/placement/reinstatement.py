"""Keeps a task that waited for its data, if it still runs when its node returns. Pure.

A task is replaced as soon as its node is marked down. If the replacement could only wait for that node,
starting it would restart a working container for nothing. The old task is reinstated if all of these hold:

1. It is reported as running, and its service waits for its data.
2. The replacement has the same node and revision, and was never started.
3. No other task of the slot has run since or may still run, and no operation holds its volumes.
4. It would be restarted if it ended, because its node may have been asked to stop it already.

The replacement must be prepared first. By then the node has reported a container that ended with its host.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.restart import restart
from swarm_agent.core.control.tasks import aim
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.data.map import claims, data_map, managed


def reinstate(p: Transaction, service: Service, new: Task, others: list[Task]) -> bool:
    """Return whether ``new`` must not start. Once it is prepared, it is removed in favour of the old task."""
    old = _find_survivor(p, service, new, others)
    if old is not None and new.status.state == TaskState.READY:
        p.put(replace(old, desired_state=TaskState.RUNNING, displaced=False))
        aim(p, new, TaskState.REMOVE)
    return old is not None


def _find_survivor(p: Transaction, service: Service, new: Task, others: list[Task]) -> Task | None:
    unfinished = [task for task in others if not task.status.state.terminal]
    if len(unfinished) != 1 or not (old := unfinished[0]).displaced:
        return None
    if old.status.state != TaskState.RUNNING or old.desired_state != TaskState.SHUTDOWN:
        return None
    if old.node_id != new.node_id or not old.revision_id == new.revision_id == service.revision_id:
        return None
    if any(task.status.started_at and task.created_at > old.created_at for task in others):
        return None
    volumes = managed.list_mounted(p.view, old)
    if any(map(managed.is_held, volumes)) or restart(service, old, others, p.now) is None:
        return None
    is_pinned = any(data_map.is_pinned(p.view, volume) for volume in volumes)
    return old if is_pinned or claims.list_awaited(p.view, service, new) else None
