"""Explains why tasks never become healthy: they start too slowly, or their checks need each other. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import NAMES, START_TIMEOUT, options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View

MAX_PEERS = 5  # that a note names
_REMEDIES = {Cause.UNHEALTHY.value: "start_period", Cause.START_TIMEOUT.value: START_TIMEOUT}


def suggest_longer_start(task: Task) -> str:
    """Return the advice for a task that was stopped before its first successful health check, or ""."""
    remedy = "" if task.status.started_at else _REMEDIES.get(task.status.err_cause)
    return f"a slow start needs a longer {remedy}" if remedy else ""


def list_notes(view: View, service: Service) -> list[str]:
    stuck = _list_stuck(view, service)
    notes = sorted({f"a task was never healthy; {a}" for a in map(suggest_longer_start, stuck) if a})
    if not stuck or options(service.spec.labels).names == "compose":
        return notes
    networks = _list_networks(service)
    peers = sorted(
        other.spec.name or ""
        for other in view.services.all()
        if other.id != service.id and networks & _list_networks(other) and _list_stuck(view, other)
    )
    if peers or (networks and len({task.slot_key for task in stuck}) > 1):
        who = ", ".join(peers[:MAX_PEERS]) or "its other replicas"
        notes.append(
            f"possible deadlock with {who}: none of them is healthy, and service names resolve only to "
            f"healthy tasks. If their health checks need each other, give them the label {NAMES}=compose, "
            "or write x-swarm-defaults: recommended"
        )
    return notes


def _list_stuck(view: View, service: Service) -> list[Task]:
    """Return the current tasks whose checks have only failed, unless the service has a running task."""
    tasks = list(view.tasks.by("service", service.id))
    is_idle = defaults.is_replicated(service.spec) and not defaults.replicas(service.spec)
    if is_idle or any(task.status.state == TaskState.RUNNING for task in tasks):
        return []
    return [
        task
        for task in tasks
        if task.revision_id == service.revision_id
        and not task.status.started_at
        and task.status.err_cause in (Cause.CHECK_FAILED, *_REMEDIES)
    ]


def _list_networks(service: Service) -> set[str | None]:
    return {one.target for one in service.spec.task_template.networks or ()} - {"host", "none", "bridge"}
