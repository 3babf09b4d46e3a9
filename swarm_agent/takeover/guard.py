"""Refuses to start an imported service while Docker Swarm runs it on the same data.

It also protects the migration's journal, on which that decision and the way back depend.
"""

from __future__ import annotations

import json
from typing import Any

from swarm_agent.core.control.changes import SecretRemoval, ServiceTransition
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels import handover
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.records import Config, Service
from swarm_agent.core.store import View


def check_change(view: View, change: ServiceTransition) -> None:
    """Raises FailedPrecondition if the change would start a second writer."""
    before, after = change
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
            "data. Deploy it in Docker Swarm, or run swarmctl migrate switch first"
        )


def check_journal_unused(view: View, removal: SecretRemoval) -> None:
    """Raises FailedPrecondition if it removes the journal of a migration that still needs it."""
    if not isinstance(removal.owner, Config) or removal.owner.spec.name != handover.MIGRATION:
        return
    journal = _read_journal(view)
    if not journal.get("leaving") and any(
        view.services.get(id_) is not None or entry.get("state") != "imported"
        for id_, entry in journal.get("services", {}).items()
    ):
        raise FailedPrecondition(
            f"config {handover.MIGRATION} records a migration from Docker Swarm: swarmctl migrate finish "
            "removes it. To abandon the migration, run swarmctl migrate back --all, and then remove the "
            "imported services and this config"
        )


def check_journal_kept(view: View, changed: Config) -> None:
    """Treat an update that drops the journal's label like its removal."""
    if "state" not in (changed.spec.labels or ()):
        check_journal_unused(view, SecretRemoval(changed))


def _starts_tasks(before: Service, after: Service) -> bool:
    if after.started_at != before.started_at:
        return True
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
        return str(_read_journal(view)["services"][service_id]["state"])
    except (LookupError, TypeError):
        return ""


def _read_journal(view: View) -> dict[str, Any]:
    try:
        (journal,) = view.configs.by("name", handover.MIGRATION)
        return dict(json.loads(journal.spec.labels["state"]))
    except (ValueError, LookupError, TypeError):
        return {}
