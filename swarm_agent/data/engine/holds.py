"""Stops the tasks of a volume that an operation holds. Pure."""

from __future__ import annotations

from swarm_agent.core.control.orchestrator import protection
from swarm_agent.core.control.orchestrator.slot import is_current
from swarm_agent.core.control.tasks import aim, at_work, lost_node, make
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.map import managed

WRITE_GROUP = f"{KeyKind.MANAGED_VOLUME}/"  # one for all volumes: those of a task must change together


def replace_tasks(tx: Transaction, tasks: list[Task]) -> None:
    """Replace each task by one that the scheduler assigns to the owner, once there is no hold."""
    for task in filter(at_work, tasks):
        service = tx.view.services.get(task.service_id)
        if service is None or service.id in tx.quarantined:
            continue
        if service.one_off is not None and managed.writes_managed(tx.view, task):
            continue  # it could not be repeated, so the operation waits or times out
        tx.view.group(service.id)
        aim(tx, task, TaskState.SHUTDOWN)
        if service.one_off is None and not any(map(at_work, tx.at(service.id, task.slot_key))):
            revision_id = service.revision_id if is_current(tx, service, task) else task.revision_id
            make(tx, service, task.slot_key, ready=True, cause="volume operation", revision_id=revision_id)
    tx.view.group(WRITE_GROUP)


def describe_unfinished(tx: Transaction, kind: OperationKind, members: list[Member]) -> str:
    """Name the work that delays the step ``stop``. The other tasks keep serving until it has ended."""
    for volume, operation in members:
        if operation.steps[0] != "stop" or lost_node(tx.view.nodes.get(volume.owner)):
            continue
        for task in filter(at_work, managed.list_tasks(tx.view, volume)):
            service = tx.view.services.get(task.service_id)
            if service is not None and service.one_off is not None and managed.writes_managed(tx.view, task):
                return f"stop: the one-off task {task.service_name} is still writing to volume {volume.id}"
            key = Key(KeyKind.MANAGED_VOLUME, volume.id)
            if service and kind.waits_for_migrations and protection.must_stay(tx, service, task, key):
                return (
                    f"stop: task {task.name} has volume {volume.id}, and is needed for a migration or an "
                    "upgrade of data that has not ended"
                )
    return ""
