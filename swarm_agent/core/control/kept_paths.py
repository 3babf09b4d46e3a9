"""Records in a service at which paths its nodes keep volumes that the spec does not name. Pure.

1. A job keeps nothing, because each of its runs is new. Neither does a one-time migration that others await,
   which its volume would tie to one node.
2. ``image_paths`` only grows, so a volume stays mounted when a later image or spec omits its path.
3. ``kept_paths`` are those and the spec's anonymous volumes, except where ``list_unkept`` leaves one out.
4. They keep the service off agents of the previous release, so there are none while it needs such an agent.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.dependencies import is_awaited
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.objects import features, kept_volumes
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import BadConstraint, node_matches
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View


def is_enabled(view: View) -> bool:
    return view.cluster is not None and features.is_upgraded(view.cluster.feature_level)


def runs_once(view: View, service: Service) -> bool:
    may_end = defaults.restart(service.spec.task_template).condition != "any"
    return defaults.is_job(service.spec) or (
        may_end and not service.image_paths and is_awaited(view, service)
    )


def keeps_volumes(view: View, service: Service) -> bool:
    """Return whether nodes name the anonymous volumes of the service's tasks."""
    return is_enabled(view) and not runs_once(view, service)


def record(view: View, service: Service, found: Iterable[str] = ()) -> Service:
    """Return the service with its present paths. ``found``: further ones at which its image has data."""
    spec, of_images = service.spec, service.image_paths
    if keeps_volumes(view, service):
        of_images = tuple(sorted({*of_images, *found}))
        kept = tuple(kept_volumes.list_unkept(spec.labels, spec.task_template, of_images))
        kept = () if kept and needs_older_agent(view, service) else kept
    else:
        kept = ()
    if (of_images, kept) == (service.image_paths, service.kept_paths):
        return service
    return replace(service, image_paths=of_images, kept_paths=kept)


def needs_older_agent(view: View, service: Service) -> bool:
    """Return whether the service keeps no volumes yet, and runs or can only run on agents that keep none."""
    if service.kept_paths:
        return False
    tasks = (task for task in view.tasks.by("service", service.id) if at_work(task))
    if used := [node for task in tasks if (node := view.nodes.get(task.node_id))]:
        return any(not features.is_upgraded(node.feature_level) for node in used)
    constraints = defaults.constraints(service.spec.task_template)
    try:
        levels = [node.feature_level for node in view.nodes.all() if node_matches(constraints, node)]
    except BadConstraint:  # the validation reports it
        return False
    return not features.is_upgraded(max(levels, default=features.CURRENT))


def record_change(view: View, stored: Service, changed: Service, found: Iterable[str] = ()) -> Service:
    """Like ``record``, for a new spec. It need not repeat the kept volumes that the stored one names."""
    named = kept_volumes.list_kept(stored.spec.name, stored.spec.task_template)
    return record(view, changed, (*named, *found))
