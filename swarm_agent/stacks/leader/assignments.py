"""Adds to a task's assignment what follows from its stack's deployments. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.spec.project_files import list_data_volumes
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.rpc.messages import Assignment
from swarm_agent.core.store import Store
from swarm_agent.stacks.deployments.failed_releases import follows_failed_check


def mark_rollback(store: Store, service: Service, assignment: Assignment) -> Assignment:
    is_rollback = _restores_files(store, service, assignment.task)
    return replace(assignment, is_rollback=True) if is_rollback else assignment


def mark_retry(store: Store, service: Service, assignment: Assignment) -> Assignment:
    """Check a release that follows a failed one as strictly as one that replaces a running task."""
    check = assignment.ready_check
    if check is None or assignment.task.cause != "update" or _is_rolled_back(service):
        return assignment
    if not follows_failed_check(store, service):
        return assignment
    return replace(assignment, ready_check=replace(check, replaces=True))


def _is_rolled_back(service: Service) -> bool:
    return service.update_status is not None and service.update_status.state.startswith("rollback")


def _restores_files(store: Store, service: Service, task: Task) -> bool:
    """Whether a task with a project's writable mount belongs to a rollback, or to an earlier revision."""
    revision = store.revisions.get(task.revision_id)
    if revision is None or not list_data_volumes(revision.template):
        return False
    if _is_rolled_back(service):
        return True
    # A job, or a service that the rollback has created again, has no such status.
    stack = store.stacks.get(service.spec.labels.get(STACK_LABEL, ""))
    latest = stack.deployments[-1].state if stack is not None and stack.deployments else ""
    return latest == "rollback" or task.revision_id != service.revision_id
