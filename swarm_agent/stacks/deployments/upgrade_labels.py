"""Marks a task as an upgrade if its service has data, and its slot last ran another image. Pure.

``orchestrator.upgrades`` then gives it more time to start. The marks are labels of the task, not of the spec,
so nodes of every release apply the longer start timeout.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.upgrades import DEADLINE_LABEL, TASK_LABEL, UPGRADE_DEADLINE
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.data_mounts import has_state, list_of_service
from swarm_agent.core.objects.labels.options import START_TIMEOUT, options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.shared.durations import duration_text


def mark_upgrade(p: Transaction, service: Service, task: Task) -> Task:
    """Return a new task, with the labels of an upgrade if it is one."""
    spec, status = service.spec, service.update_status
    is_rollback = status is not None and status.state.startswith("rollback")
    if service.previous_spec is None or is_rollback or task.revision_id != service.revision_id:
        return task
    if defaults.is_job(spec) or not has_state(list_of_service(service)):
        return task
    if _find_last_image(p, service, task.slot_key) == defaults.container(spec.task_template).image:
        return task
    labels = {**spec.labels, TASK_LABEL: "true"}
    if START_TIMEOUT not in spec.labels:
        stated = options(spec.labels).progress_deadline if DEADLINE_LABEL in labels else 0
        labels[START_TIMEOUT] = duration_text(max(stated, UPGRADE_DEADLINE))
    return replace(task, service_labels=labels)


def _find_last_image(p: Transaction, service: Service, slot_key: int | str) -> str | None:
    ran = (task for task in p.at(service.id, slot_key) if task.status.started_at)
    last = max(ran, key=lambda task: task.created_at, default=None)
    revision = p.view.revisions.get(last.revision_id) if last is not None else None
    template = revision.template if revision else (service.previous_spec or service.spec).task_template
    return defaults.container(template).image
