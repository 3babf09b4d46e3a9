"""Finds the services of a swarm below feature level 15 that will begin to wait for their data. Pure.

That swarm's agents lack the new rules, so the playbook ``upgrade`` runs this module on their API's responses.

1. A service gets the kept paths that its nodes will report: its containers' anonymous volumes, and the
   directory of a recognized server.
2. It is listed with the local data for which the leader's rule lets it wait.
3. It is left out if it waits already: for a managed volume, or for a named one with the affinity ``require``.

The previous release reports neither writes nor network file systems, so every volume and directory counts.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from swarm_agent.core.control import kept_paths, slot_volumes
from swarm_agent.core.control.revisions import revision_of
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects import features, kept_volumes, volumes
from swarm_agent.core.objects.databases.undeclared import list_undeclared
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ClusterSpec, Mount, ServiceSpec
from swarm_agent.core.objects.stored.records import Cluster, JoinTokens, RootCA, Service
from swarm_agent.core.store import PendingView, Store

_SERVICE_LABEL = "com.docker.swarm.service.id"


def find_newly_waiting(
    services: list[Json], containers: list[Json], listed: list[Json]
) -> dict[str, list[str]]:
    """Return descriptions of each such service's data, by its name. ``listed``: the swarm's volumes."""
    view = _build_view(services, containers)
    shared = {one["Name"] for one in listed if {copy["State"] for copy in one["Copies"]} == {"shared"}}
    managed = {one["Name"] for one in listed if one.get("Owner")}
    found = {}
    for service in filter(slot_volumes.is_tracked, view.services.all()):
        awaited = {
            name: mount
            for name, mount in get_mounts(view, slot_volumes.sketch_task(service, 1)).items()
            if not mount.read_only and slot_volumes.waits_for_data(service, mount)
            if name not in shared and not volumes.is_shared(None, name, mount)
        }
        if awaited and not managed & awaited.keys() and not _has_required_volume(service):
            found[service.spec.name or ""] = sorted(_describe(service, awaited))
    return dict(sorted(found.items()))


def _build_view(services: list[Json], containers: list[Json]) -> PendingView:
    """Return the services as a leader at level 15 will have recorded them."""
    view = PendingView(Store())
    mounts: defaultdict[str | None, list[Json]] = defaultdict(list)
    root, tokens = RootCA(cert=b"", key=b"", digest=""), JoinTokens(worker="", manager="")
    view.put(
        Cluster(id="", spec=ClusterSpec(), root_ca=root, join_tokens=tokens, feature_level=features.CURRENT)
    )
    for container in containers:
        mounts[(container.get("Labels") or {}).get(_SERVICE_LABEL)] += container.get("Mounts") or ()
    for shown in services:
        spec = normalise(shown["Spec"], ServiceSpec)
        revision = revision_of(shown["ID"], spec, ())
        view.put(revision)
        view.put(Service(id=shown["ID"], spec=spec, revision_id=revision.id))
    for service in view.services.all():
        task, template = slot_volumes.sketch_task(service, 1), service.spec.task_template
        declared = kept_volumes.list_image_paths(task, template, {"Config": {}, "Mounts": mounts[service.id]})
        view.put(kept_paths.record(view, service, (*declared, *list_undeclared(template, None, declared))))
    return view


def _has_required_volume(service: Service) -> bool:
    return options_of(service).volume_affinity == "require" and bool(
        kept_volumes.list_local_data(service.spec)
    )


def _describe(service: Service, mounts: dict[str, Mount]) -> Iterator[str]:
    for name, mount in mounts.items():
        path = kept_volumes.normalize(mount.target)
        yield f"its files in {path}" if path in service.kept_paths else volumes.describe_data(name)
