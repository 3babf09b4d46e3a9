"""Keeps a route's maintenance that was switched on by hand through deployments and rollbacks. Pure.

1. A maintenance is manual if the stack's last deployed files did not switch it on.
2. It stays, with a page that was set by hand too, until the files give the label a new value.
3. The history does not record it, so that no later rollback switches it on again.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.labels.http_routes import list_closed_prefixes
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackSpec


def keep(wanted: ServiceSpec, present: ServiceSpec, deployed: StackSpec | None) -> ServiceSpec:
    """Return the spec that a deployment or a rollback writes."""
    manual = _find_manual(present, deployed)
    kept = {
        name: present.labels[name]
        for name, declared in manual.items()
        if wanted.labels.get(name) in (None, declared)
        if f"{name.rpartition('.')[0]}.hosts" in wanted.labels
    }
    return replace(wanted, labels=wanted.labels | kept) if kept else wanted


def remove(present: ServiceSpec, deployed: StackSpec | None) -> ServiceSpec:
    """Return the spec that the history records."""
    manual = _find_manual(present, deployed)
    labels = {name: value for name, value in (present.labels | manual).items() if value is not None}
    return replace(present, labels=labels) if manual else present


def _find_manual(present: ServiceSpec, deployed: StackSpec | None) -> dict[str, str | None]:
    """Return the labels of manual maintenances, each with the value that the files gave it."""
    prefixes = list_closed_prefixes(present.labels)
    services = deployed.services if deployed and prefixes else ()
    return {
        name: spec.labels.get(name)
        for spec in services
        if spec.name == present.name
        for prefix in prefixes
        if spec.labels.get(f"{prefix}maintenance") != "true"
        for name in (f"{prefix}maintenance", f"{prefix}maintenance-page")
        if present.labels.get(name) not in (None, spec.labels.get(name))
    }
