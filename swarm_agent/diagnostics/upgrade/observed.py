"""Reads what the playbook has observed: the responses of the previous release's API, and the hosts."""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

import msgspec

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


class ObservedHost(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A host's facts and variables. The role's ``required_actions.yml`` fills these fields."""

    is_manager: bool = False
    firewalls: tuple[str, ...] = ()  # the active ones that its published ports will begin to obey
    encrypts: bool | None = None  # None: the inventory does not state it
    states_source_guard: bool = False
    feature_level: int = 0  # the pin
    has_wheels: bool = False
    implied: tuple[str, ...] = ()  # the variables that it gets without stating them
    has_log_setting: bool = False  # in daemon.json: a size limit, or another driver than json-file
    haproxy: str = ""  # the output of haproxy -v on a proxy host


class ObservedSwarm(NamedTuple):
    view: PendingView  # the services as a leader at the current level will have recorded them
    spec: ClusterSpec
    services: list[Service]
    containers: dict[str, list[Json]]  # by the id of their service
    tasks: list[Json]
    nodes: dict[str, str]  # host names by id
    volumes: list[Json]
    identities: list[Json]
    policies: list[Json]
    hosts: dict[str, ObservedHost]  # by their names in the inventory


def read_swarm(responses: Json) -> ObservedSwarm:
    """``responses``: what the module ``swarm_upgrade_info`` has collected."""
    containers: defaultdict[str, list[Json]] = defaultdict(list)
    for container in responses["containers"]:
        containers[(container.get("Labels") or {}).get(_SERVICE_LABEL, "")].append(container)
    spec = normalise(responses["spec"], ClusterSpec)
    view = _build_view(spec, responses["services"], containers)
    return ObservedSwarm(
        view,
        spec,
        list(view.services.all()),
        containers,
        responses["tasks"],
        {node["ID"]: node["Description"].get("Hostname", node["ID"]) for node in responses["nodes"]},
        responses["volumes"],
        responses["identities"],
        responses["policies"],
        msgspec.convert(responses["hosts"], dict[str, ObservedHost]),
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
