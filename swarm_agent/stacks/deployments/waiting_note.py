"""Words the note that a deployment has created services whose replicas wait for their nodes. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.objects import data_mounts
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View
from swarm_agent.data.placement.single_writer import list_awaited

_MAX_SERVICES = 5
_MAX_PATHS = 3


def describe_new(view: View, names: Iterable[str], since: int) -> str:
    """Return one line about those of the services that were created at ``since`` or later, or "".

    A service with a label for its data gets none, because its author has already decided.
    """
    services = (one for name in names for one in view.services.by("name", name.lower()))
    new = (one for one in services if one.created_at >= since and one.previous_spec is None)
    found = [
        f"{one.spec.name} ({join_names(paths, _MAX_PATHS)})"
        for one in new
        if (paths := _list_paths(view, one))
    ]
    if not found or len(view.nodes) <= 1:
        return ""
    return (
        "these services have data, so a replica waits while its node is unavailable: "
        f"{join_names(found, _MAX_SERVICES)}. For caches and read-only mounts, see "
        "swarmctl help volumes.md when-the-node-is-unavailable"
    )


def _list_paths(view: View, service: Service) -> list[str]:
    """Return the targets of the mounts for which a replica waits. Shared storage has no claims."""
    if defaults.is_job(service.spec) or options_of(service).volume_affinity:
        return []
    has_claims, shared = view.volume_claims.has("service", service.spec.name), list_awaited(view, service)
    data = data_mounts.list_of_service(service)
    return [one.target for one in data if (has_claims and one.kind == "local") or one.source in shared]
