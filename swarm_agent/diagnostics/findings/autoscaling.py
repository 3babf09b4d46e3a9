"""Findings and notes about autoscaled services. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterator

from swarm_agent.core.control.replica_count import get_minimum
from swarm_agent.core.control.scheduler.feasibility import demand_of, static_refusal
from swarm_agent.core.control.slot_states import GRACE
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.objects.stored.scaling_records import ScalingStatus
from swarm_agent.core.store import View
from swarm_agent.shared.durations import duration_text
from swarm_agent.status.findings import Finding, finding

SHOWN_DECISIONS = 5
# The scheduler's reasons that another host would remove.
_FULL = frozenset(("resources", "ports", "addresses", "max-replicas"))


def find_problems(view: View, service: Service, now: int) -> Iterator[Finding]:
    settings, name = options(service.spec.labels).autoscaling, service.spec.name or ""
    if settings is None or settings.is_advisory or not defaults.replicas(service.spec):
        return
    if service.scaling is not None and service.scaling.limited:
        what = f"service {name} cannot grow with its load: {service.scaling.limited}"
        yield finding("AUTOSCALE_AT_MAXIMUM", "", f"service {name}", what, service=name)
    waiting = [
        task
        for task in filter(at_work, view.tasks.by("service", service.id))
        if not task.node_id and any(reason.code in _FULL for reason in task.reasons)
    ]
    if any(now - task.created_at >= GRACE for task in waiting) and (fit := _find_typical_node(view, service)):
        each, node = fit
        hosts = math.ceil(len(waiting) / each)
        count = defaults.replicas(service.spec)
        what = (
            f"service {name} was scaled to {count} tasks, but no node has capacity for {len(waiting)} of them"
        )
        add = f"{hosts} host{'s' * (hosts > 1)} like {node.description.hostname}"
        since = min(task.created_at for task in waiting)
        yield finding(
            "AUTOSCALE_NO_CAPACITY",
            "",
            f"service {name}",
            what,
            degree=hosts,
            since=since,
            service=name,
            add=add,
        )


def list_notes(service: Service, now: int) -> list[str]:
    settings = options(service.spec.labels).autoscaling
    if settings is None:
        return []
    if not defaults.replicas(service.spec):
        return ["autoscaling is suspended until the service is scaled up again"]
    targets = (
        settings.cpu and f"{settings.cpu}% of the CPU reservation",
        settings.requests and f"{settings.requests:g} requests per second",
    )
    verb = "autoscaling only advises" if settings.is_advisory else "it is autoscaled"
    span = f"between {get_minimum(service.spec, settings)} and {settings.maximum} replicas"
    notes = [f"{verb} {span}, for {' and '.join(map(str, filter(None, targets)))} per task"]
    for decision in reversed((service.scaling or ScalingStatus()).decisions[-SHOWN_DECISIONS:]):
        ago = max(0, now - decision.at) // defaults.SECOND * defaults.SECOND
        notes.append(f"{duration_text(ago)} ago, {decision.text}")
    return notes


def _find_typical_node(view: View, service: Service) -> tuple[int, Node] | None:
    """Return the median eligible node, and how many tasks fit on an empty one like it."""
    revision = view.revisions.get(service.revision_id)
    if revision is None:
        return None
    needs, placement = demand_of(revision, view), revision.template.placement
    fits = []
    for node in view.nodes.all():
        limits = (
            node.description.nano_cpus // needs.cpu if needs.cpu else math.inf,
            node.description.memory_bytes // needs.memory if needs.memory else math.inf,
            1 if needs.ports else math.inf,
            (placement and placement.max_replicas) or math.inf,
        )
        each = int(min(*limits, defaults.replicas(service.spec)))
        if each and not static_refusal(needs, node):
            fits.append((each, node))
    fits.sort(key=lambda fit: (fit[0], fit[1].description.hostname))
    return fits[(len(fits) - 1) // 2] if fits else None
