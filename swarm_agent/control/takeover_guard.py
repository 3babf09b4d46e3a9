"""Refuses to start an imported service while Docker Swarm runs it on the same data."""

from __future__ import annotations

import json

from swarm_agent.objects import defaults, handover
from swarm_agent.objects.errors import FailedPrecondition
from swarm_agent.objects.records import Service
from swarm_agent.objects.specs import ServiceSpec
from swarm_agent.store import View


def check_update(view: View, service: Service, spec: ServiceSpec) -> None:
    """Raises FailedPrecondition if ``spec`` would start a second writer."""
    if not _is_parked(service.spec) or _is_parked(spec):
        return
    mounts = defaults.container(spec.task_template).mounts or ()
    if all(mount.read_only or mount.type in ("tmpfs", "image") for mount in mounts):
        return
    state = _read_state(view, service.id)
    # While it switches, only the migration may start it. A stack file lacks the migration's label.
    if state in ("imported", "returning") or (state == "switching" and handover.MIGRATION not in spec.labels):
        raise FailedPrecondition(
            f"service {spec.name} still belongs to Docker Swarm, and a task here would write to the same "
            "data: deploy it there, or run swarmctl migrate switch first"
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
