"""Reads the responses of an earlier release's API, which may lack fields of the previous release."""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

from swarm_agent.core.control import kept_paths, slot_volumes
from swarm_agent.core.control.revisions import revision_of
from swarm_agent.core.objects import features, kept_volumes
from swarm_agent.core.objects.databases.undeclared import list_undeclared
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ClusterSpec, ServiceSpec
from swarm_agent.core.objects.stored.records import Cluster, JobStatus, JoinTokens, RootCA, Service
from swarm_agent.core.store import PendingView, Store

_SERVICE_LABEL = "com.docker.swarm.service.id"


class ObservedSwarm(NamedTuple):
    view: PendingView  # the services as a leader at the current level will have recorded them
    slots: defaultdict[str, set[int]]  # those with a task, by the id of their service
    waiting: set[tuple[str, int]]  # the services and slots that already wait for a copy of their data
    owned: set[str]  # the volumes whose users already wait for their owner
    shared: set[str]  # the volumes and host paths on shared storage


def read_swarm(responses: Json) -> ObservedSwarm:
    """``responses``: what the module ``swarm_upgrade_info`` has collected."""
    containers: defaultdict[str, list[Json]] = defaultdict(list)
    for container in responses["containers"]:
        containers[(container.get("Labels") or {}).get(_SERVICE_LABEL, "")].append(container)
    slots: defaultdict[str, set[int]] = defaultdict(set)
    for task in responses["tasks"]:
        slots[task["ServiceID"]].add(task.get("Slot", 0))
    volumes = responses["volumes"]
    claims = (claim for one in volumes for claim in one.get("Claims") or ())
    return ObservedSwarm(
        _build_view(normalise(responses["spec"], ClusterSpec), responses["services"], containers),
        slots,
        waiting={(one["Service"], one["Slot"]) for one in claims if one.get("Awaited")},
        owned={one["Name"] for one in volumes if one.get("OnDrain")},
        shared={one["Name"] for one in volumes if {copy["State"] for copy in one["Copies"]} == {"shared"}},
    )


def _build_view(cluster: ClusterSpec, services: list[Json], containers: dict[str, list[Json]]) -> PendingView:
    """Record each service with the kept paths that its nodes will report.

    Those are its containers' anonymous volumes, and the directory of a recognized server.
    """
    view = PendingView(Store())
    root, tokens = RootCA(cert=b"", key=b"", digest=""), JoinTokens(worker="", manager="")
    view.put(Cluster(id="", spec=cluster, root_ca=root, join_tokens=tokens, feature_level=features.CURRENT))
    for shown in services:
        spec = normalise(shown["Spec"], ServiceSpec)
        revision = revision_of(shown["ID"], spec, ())
        view.put(revision)
        job = JobStatus() if defaults.is_job(spec) else None
        view.put(Service(id=shown["ID"], spec=spec, revision_id=revision.id, job=job))
    for service in view.services.all():
        task, template = slot_volumes.sketch_task(service, 1), service.spec.task_template
        mounts = [mount for one in containers[service.id] for mount in one.get("Mounts") or ()]
        declared = kept_volumes.list_image_paths(task, template, {"Config": {}, "Mounts": mounts})
        view.put(kept_paths.record(view, service, (*declared, *list_undeclared(template, None, declared))))
    return view
