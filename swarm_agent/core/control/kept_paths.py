"""Records in a service at which paths its nodes keep volumes that the spec does not name. Pure.

1. A job keeps nothing, because each of its runs is new. Neither does a one-time migration that others await,
   which its volume would tie to one node.
2. ``image_paths`` only grows, so a volume stays mounted when a later image or spec omits its path.
3. ``kept_paths`` are those and the spec's anonymous volumes, except where ``list_unkept`` leaves one out.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.dependencies import is_awaited
from swarm_agent.core.objects import data_mounts, features, kept_volumes
from swarm_agent.core.objects.held_services import as_run
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Revision, Service
from swarm_agent.core.store import View


def runs_once(view: View, service: Service) -> bool:
    may_end = defaults.restart(service.spec.task_template).condition != "any"
    return defaults.is_job(service.spec) or (
        may_end and not service.image_paths and is_awaited(view, service)
    )


def keeps_volumes(view: View, service: Service) -> bool:
    """Return whether nodes name the anonymous volumes of the service's tasks."""
    return not runs_once(view, service)


def record(view: View, service: Service, found: Iterable[str] = ()) -> Service:
    """Return the service with its present paths. ``found``: further ones at which its image has data."""
    spec, of_images = as_run(service).spec, service.image_paths
    if keeps_volumes(view, service):
        of_images = tuple(sorted({*of_images, *found}))
        kept = tuple(kept_volumes.list_unkept(spec.labels, spec.task_template, of_images))
    else:
        kept = ()
    if (of_images, kept) == (service.image_paths, service.kept_paths):
        return service
    return replace(service, image_paths=of_images, kept_paths=kept)


def record_change(view: View, stored: Service, changed: Service, found: Iterable[str] = ()) -> Service:
    """Like ``record``, for a new spec. It need not repeat the kept volumes that the stored one names."""
    named = kept_volumes.list_kept(stored.spec.name, stored.spec.task_template)
    return record(view, changed, (*named, *found))


def classify(view: View, service: Service, revision: Revision) -> Revision:
    """Return a revision of the service with its mounts classified, once the swarm can store that."""
    has_mounts = revision.data or service.image_paths or defaults.container(revision.template).mounts
    if not (has_mounts and view.cluster and features.is_upgraded(view.cluster.feature_level)):
        return revision
    return data_mounts.record(service, revision, keeps_volumes=keeps_volumes(view, service))
