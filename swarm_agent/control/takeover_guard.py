"""Refuses to start an imported service while Docker Swarm runs it on the same data."""

from __future__ import annotations

import json

from swarm_agent.objects import defaults, handover
from swarm_agent.objects.errors import FailedPrecondition
from swarm_agent.objects.records import Service
from swarm_agent.objects.specs import ServiceSpec
from swarm_agent.store import View


def check_change(view: View, before: Service, after: Service) -> None:
    """Raises FailedPrecondition if the change would start a second writer."""
    spec = after.spec
    mounts = defaults.container(spec.task_template).mounts or ()
    if _is_parked(spec) or all(mount.read_only or mount.type in ("tmpfs", "image") for mount in mounts):
        return
    state = _read_state(view, before.id)
    if _is_parked(before.spec):
        # While it switches, only the migration may start it. A stack file lacks the migration's label.
        foreign = state == "switching" and handover.MIGRATION not in spec.labels
        refused = foreign or state in ("imported", "returning")
    else:  # jobs and completed services are imported without being parked
        refused = state == "imported" and _starts_tasks(before, after)
    if refused:
        raise FailedPrecondition(
            f"service {spec.name} still belongs to Docker Swarm, and a task here would write to the same "
            "data: deploy it there, or run swarmctl migrate switch first"
        )


def _starts_tasks(before: Service, after: Service) -> bool:
    if before.job is not None and after.job is not None:
        return after.job.iteration != before.job.iteration
    return after.revision_id != before.revision_id or defaults.replicas(after.spec) > defaults.replicas(
        before.spec
    )


def _is_parked(spec: ServiceSpec) -> bool:
    placement = spec.task_template.placement
    return placement is not None and handover.PARKED in (placement.constraints or ())


def _read_state(view: View, service_id: str) -> str:
    """The service's state in the migration's journal, or "" if there is none."""
    try:
        (journal,) = view.configs.by("name", handover.MIGRATION)
        return str(json.loads(journal.spec.labels["state"])["services"][service_id]["state"])
    except (ValueError, LookupError, TypeError):
        return ""
