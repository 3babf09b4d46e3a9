"""Decides which upgrades of data a rollback or another change must not interrupt. Pure.

A program that is stopped halfway can leave files that neither image opens. For a task that is an upgrade
(``upgrades``), the first rule decides:

1. It is stopping, is past its deadline, is blamed for the failure, or has the image that the rollback
   restores: it holds nothing.
2. It follows a crash, unless another service was upgrading then: it holds nothing.
3. It is starting: it holds the rollback, unless its ready path keeps responding with 500.
4. It is a running database, and neither a health check nor a route shows the upgrade's end: it holds it,
   unless its image is known to convert no files.
"""

from __future__ import annotations

from swarm_agent.core.control.extensions import ProtectedWork, TaskHold, UpdateRule
from swarm_agent.core.control.orchestrator import upgrades
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.databases.catalogue import BY_IMAGE
from swarm_agent.core.objects.databases.server_data import is_database_path
from swarm_agent.core.objects.databases.servers import get_image_name
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments.early_failure import get_error_deadline

# These refuse the files of another major version, or read them as they are.
_NEVER_CONVERTING = frozenset({"postgres", "redis", "valkey"})


class RollbackHold(UpdateRule):
    def delay_rollback(self, tx: Transaction, service: Service, blamed_id: str, restored: ServiceSpec) -> int:
        return find_hold(tx.view, service, tx.now, blamed_id, restored)


class UpgradeHold(TaskHold):
    """Protects the same tasks from every other change. One that has made its update fail holds nothing."""

    def find_work(self, view: View, service: Service, task: Task, now: int) -> ProtectedWork | None:
        status = service.update_status
        is_blamed = status is not None and status.cause.task_id == task.id
        if not upgrades.is_upgrade(task) or is_blamed or _find_end(view, service, task, now) <= now:
            return None
        is_presumed = task.status.state == TaskState.RUNNING
        return ProtectedWork(
            task, "may still be upgrading its data", is_upgrade=True, is_presumed=is_presumed
        )


def never_converts(spec: ServiceSpec) -> bool:
    return get_image_name(defaults.container(spec.task_template)) in _NEVER_CONVERTING


def find_hold(
    view: View, service: Service, now: int, blamed_id: str = "", restored: ServiceSpec | None = None
) -> int:
    """Return until when, at the latest, the service's upgrade holds a rollback; 0 if it does not.

    ``restored``: the spec to which the rollback returns.
    """
    ends = (
        _find_end(view, service, task, now)
        for task in view.tasks.by("service", service.id)
        if upgrades.is_upgrade(task) and at_work(task) and task.id != blamed_id
        if restored is None or not _has_image_of(view, task, restored)
    )
    return max((end for end in ends if end > now), default=0)


def get_allowed_time(spec: ServiceSpec) -> int:
    """A service that allows any time gets the default, so that every wait ends."""
    stated = options(spec.labels).progress_deadline if upgrades.DEADLINE_LABEL in spec.labels else 0
    return stated or upgrades.UPGRADE_DEADLINE


def _has_image_of(view: View, task: Task, spec: ServiceSpec) -> bool:
    revision, image = view.revisions.get(task.revision_id), defaults.container(spec.task_template).image
    return revision is not None and defaults.container(revision.template).image == image


def _find_end(view: View, service: Service, task: Task, now: int) -> int:
    allowed = get_allowed_time(service.spec)
    end = max(task.created_at, task.start_after) + allowed
    if task.failures:
        status = service.update_status
        is_late = status is None or task.created_at > status.started_at + allowed
        if is_late or upgrades.find_stack_upgrade(view, service, now) < task.created_at:
            return 0
    if task.status.state == TaskState.STARTING:
        return min(end, get_error_deadline(service.spec, task) or end)
    return end if task.status.state == TaskState.RUNNING and _is_unchecked_database(service.spec) else 0


def _is_unchecked_database(spec: ServiceSpec) -> bool:
    if upgrades.has_health_check(spec) or options(spec.labels).routes or never_converts(spec):
        return False
    container = defaults.container(spec.task_template)
    written = (mount for mount in container.mounts or () if not mount.read_only)
    return get_image_name(container) in BY_IMAGE or any(map(is_database_path, written))
