"""Warns of a release whose new files are hidden by a kept volume. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View


def list_warnings(view: View, service: Service) -> list[str]:
    """Return the warning of the first current replica that has one."""
    tasks = view.tasks.by("service", service.id) if service.kept_paths else ()
    hiding = [
        task
        for task in tasks
        if task.ready and task.revision_id == service.revision_id
        if task.status.message_code == Cause.FILES_HIDDEN
    ]
    if not hiding:
        return []
    first = min(hiding, key=lambda task: (task.slot, task.node_id))
    return [f"service {service.spec.name}: {decoder.split_task_message(first.status.message)[1]}"]
