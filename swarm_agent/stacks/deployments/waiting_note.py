"""Words the note that a deployment has created services whose replicas wait for their nodes. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.objects import data_mounts
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View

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
        "while the node with its data is unavailable, a replica waits instead of starting empty: "
        f"{join_names(found, _MAX_SERVICES)}. For caches and read-only mounts, see swarmctl help volumes"
    )


def _list_paths(view: View, service: Service) -> list[str]:
    """Return where the service has local data. A node's report of shared storage leaves it without claims."""
    if defaults.is_job(service.spec) or options_of(service).volume_affinity:
        return []
    if not slot_volumes.waits_for_data(service) or not view.volume_claims.has("service", service.spec.name):
        return []
    return [one.target for one in data_mounts.list_of_service(service) if one.kind == "local"]
