"""What the conditions of a node mean for the tasks that it already has. Pure."""

from __future__ import annotations

from typing import Final

from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects.data_mounts import complete_revision
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored import conditions
from swarm_agent.core.objects.stored.records import Node, Task
from swarm_agent.core.store import View

CAUSE: Final = "node impaired"
BRIEF: Final = 35 * defaults.SECOND  # an engine restart of 30 s, and the time to notice its end
CANNOT_START: Final = 5 * defaults.SECOND  # longer than a restart of swarm-agent-net
REBOOT: Final = 300 * defaults.SECOND  # how long a host that has shut down is expected back

_MOVES_RUNNING: Final = {
    conditions.SHUTTING_DOWN: 0,
    conditions.ADDRESS_LOST: 0,
    conditions.ENGINE_UNAVAILABLE: BRIEF,
}
"""By condition, how long it must have lasted before running tasks move."""
_MOVES_STARTING: Final = {
    **_MOVES_RUNNING,
    conditions.ENGINE_FAILING: CANNOT_START,
    conditions.NETWORK_UNAVAILABLE: CANNOT_START,
}


def is_impaired(node: Node | None) -> bool:
    """Return whether a node that is not down has a condition that keeps new tasks off it."""
    return node is not None and node.status.state != NodeState.DOWN and node.blocking_condition is not None


def is_shutting_down(node: Node | None) -> bool:
    return node is not None and node.get_condition(conditions.SHUTTING_DOWN) is not None


def is_expected_back(node: Node | None) -> bool:
    """Return whether a node is down and probably rebooting, as to repair its engine."""
    signs = (conditions.SHUTTING_DOWN, conditions.ENGINE_UNAVAILABLE)
    return node is not None and node.status.state == NodeState.DOWN and any(map(node.get_condition, signs))


def list_writable_mounts(view: View, task: Task) -> list[Mount]:
    revision = view.revisions.get(task.revision_id)
    if revision is None:
        return []
    mounts = defaults.container(complete_revision(view.services.get(task.service_id), revision)).mounts
    return [mount for mount in mounts or () if not mount.read_only and mount.type != "tmpfs"]


def find_move_time(view: View, node: Node | None, task: Task) -> int | None:
    """Return when a started task gets a replacement that runs beside it; None if it stays."""
    revision = view.revisions.get(task.revision_id)
    if node is None or revision is None or revision.singleton or list_writable_mounts(view, task):
        return None
    delays = _MOVES_RUNNING if task.status.state == TaskState.RUNNING else _MOVES_STARTING
    due = (one.since + delays[one.type] for one in node.conditions if one.since and one.type in delays)
    return min(due, default=None)


def find_hold_time(view: View, node: Node | None, task: Task, now: int) -> int:
    """Return until when a task that does not run waits for the node that has its data; 0 if it does not.

    Only this keeps a cache with its bind mounts. The scheduler keeps other tasks with their data for longer.
    It also keeps a task with the owner of a replicated volume, whose failover a wait here would delay.
    """
    condition = node.get_condition(conditions.ENGINE_UNAVAILABLE) if node and is_impaired(node) else None
    if condition is None or not any(mount.source for mount in list_writable_mounts(view, task)):
        return 0
    if not task.preset and _writes_replicated(view, task):
        return 0
    # The control loop dates a condition only after it has been stored.
    return (condition.since or task.updated_at or now) + BRIEF


def _writes_replicated(view: View, task: Task) -> bool:
    written = (
        view.volumes.get(name) for name, mount in get_mounts(view, task).items() if not mount.read_only
    )
    return any(volume and volume.replicated for volume in written)


def may_still_write(view: View, task: Task) -> bool:
    """Return whether a task that should have stopped may write to its mounts for an unlimited time."""
    return is_impaired(view.nodes.get(task.node_id)) and bool(list_writable_mounts(view, task))
