"""Gives a new image the time to upgrade its service's data. Pure.

Programs such as Nextcloud convert their data before they listen, and their old image cannot open it
afterwards. So neither a stop nor a rollback should come early.

1. A task is an *upgrade* if it got ``TASK_LABEL`` when it was created.
2. While it starts, ``UPGRADE_DEADLINE`` replaces the default deadlines and the default start timeout.
3. The stack's other tasks may need it, so their default deadlines wait for it.

The task's labels record the decision, so a later change of the service does not shorten the time.
"""

from __future__ import annotations

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View

UPGRADE_DEADLINE = 30 * defaults.MINUTE
DEADLINE_LABEL = f"{PREFIX}update.progress-deadline"
TASK_LABEL = "swarm-agent-upgrade"  # outside ``PREFIX``, because older releases reject unknown options


def has_health_check(spec: ServiceSpec) -> bool:
    """Only nodes know that of an image."""
    check = defaults.container(spec.task_template).healthcheck
    return check is not None and bool(check.test) and "NONE" not in (check.test or ())[:1]


def is_upgrade(task: Task) -> bool:
    return TASK_LABEL in task.service_labels


def is_upgrading(task: Task) -> bool:
    return is_upgrade(task) and task.status.state == TaskState.STARTING


def get_upgrade_deadline(task: Task) -> int:
    return max(task.created_at, task.start_after) + UPGRADE_DEADLINE


def has_open_upgrade(view: View, service: Service, now: int) -> bool:
    """Return whether a task of the service is within its time to upgrade the data."""
    tasks = view.tasks.by("service", service.id)
    return any(is_upgrading(task) and now < get_upgrade_deadline(task) for task in tasks)


def find_stack_upgrade(view: View, service: Service, now: int) -> int:
    """Return until when another service of the stack was upgrading, at most ``now``; 0 if none was."""
    stack = service.spec.labels.get(STACK_LABEL)
    peers = view.services.by("stack", stack) if stack else ()
    ends = (
        min(now, get_upgrade_deadline(task)) if is_upgrading(task) else task.status.started_at
        for peer in peers
        if peer.id != service.id
        for task in view.tasks.by("service", peer.id)
        if is_upgrade(task)
    )
    return max(ends, default=0)
