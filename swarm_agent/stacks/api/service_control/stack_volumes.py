"""``GET /swarm-agent/stacks/{id}/volumes``: the volumes that may be deleted together with a stack.

A volume qualifies if a service of the stack mounts it, unless one of these rules keeps it:

1. The stack declares it as external.
2. It has a driver or options, so its data is a host path or lies on another machine.
3. It stands for a relative path such as ``./data``, which is a host path under Compose.
4. A service outside the stack mounts it.
5. Its name is not the stack's own, and a node that the stack is not known to have used has such a volume.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import msgspec

from swarm_agent.access.policy.quota import list_members
from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.views import time_text
from swarm_agent.core.control import slot_volumes
from swarm_agent.core.http.server import Request, Response, json_response
from swarm_agent.core.objects import kept_volumes, volumes
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.gotemplate import TemplateError, expand
from swarm_agent.core.objects.spec import templates
from swarm_agent.core.objects.spec.project_files import DATA_INFIX
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Mount
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.store import Store
from swarm_agent.data.engine.planning import check_tool
from swarm_agent.data.map import data_map, other_copies
from swarm_agent.data.map.data_map import PlaceEvidence


class OwnVolumeView(ApiAnswer, frozen=True, kw_only=True):
    """``Obstacle``: why it cannot be deleted now. ``LastBackup``: a time, or empty."""

    name: str
    nodes: list[str]
    last_backup: str
    obstacle: str


class SparedDataView(ApiAnswer, frozen=True, kw_only=True):
    name: str
    reason: str


class StackVolumesView(ApiAnswer, frozen=True, kw_only=True):
    """``Kept`` also has host paths, and unused volumes that are named after the stack."""

    volumes: list[OwnVolumeView]
    kept: list[SparedDataView]
    service_ids: list[str] = msgspec.field(name="ServiceIDs")


async def list_(backend: Reader, request: Request, wanted: str) -> Response:  # noqa: ARG001
    store = backend.store
    members = [one for one in list_members(store, Service, wanted) if isinstance(one, Service)]
    services = [one for one in members if one.one_off is None]
    existing = other_copies.list_existing(store)
    reasons: dict[str, str] = {}
    for service in services:
        for name, mount in _list_mounted(store, service):
            reasons[name] = reasons.get(name) or _find_reason(store, service, name, mount)
    for name in (one for one, reason in reasons.items() if not reason and not one.startswith(f"{wanted}_")):
        reasons[name] = _describe_foreign_copy(store, services, name, _list_holders(store, name))
    for name in existing:
        if name.startswith(f"{wanted}_") and name not in reasons and not data_map.list_users(store, name):
            reasons[name] = "no service of the stack mounts it, so it may belong to something else"
    binds = (one for service in services for one in volumes.list_binds(service.spec.task_template))
    kept = {one.source or "": "it is a host path" for one in binds if not one.read_only}
    kept |= {name: reason for name, reason in reasons.items() if reason and name in existing}
    own = sorted(name for name, reason in reasons.items() if not reason and name in existing)
    return json_response(
        StackVolumesView(
            volumes=[_describe(store, name, _list_holders(store, name)) for name in own],
            kept=[SparedDataView(name=name, reason=reason) for name, reason in sorted(kept.items())],
            service_ids=[one.id for one in members],
        )
    )


def _list_holders(store: Store, name: str) -> list[Node]:
    """Return the nodes with any data of a volume."""
    ids = data_map.list_owners(store, name, PlaceEvidence.REPORT)
    ids += (one.source.node_id for one in other_copies.list_all(store, name))
    return list(filter(None, map(store.nodes.get, dict.fromkeys(ids))))


def _list_mounted(store: Store, service: Service) -> Iterator[tuple[str, Mount]]:
    """Include the volumes of replicas that were scaled away, and those that are named after a node."""
    template = kept_volumes.complete_spec(service).task_template
    slots = {claim.slot for claim in store.volume_claims.by("service", service.spec.name)}
    slots.update(task.slot for task in store.tasks.by("service", service.id))
    for task in (slot_volumes.sketch_task(service, slot) for slot in slots or (1,)):
        yield from volumes.resolve_mounts(template, task).items()
        for mount in volumes.list_mounts(template):
            for node in store.nodes.all() if ".Node" in (mount.source or "") else ():
                with contextlib.suppress(TemplateError):
                    yield (
                        expand(mount.source or "", templates.context(task, node), templates.FUNCTIONS),
                        mount,
                    )


def _find_reason(store: Store, service: Service, name: str, mount: Mount) -> str:
    """Return why the volume is kept; "" if it is not."""
    stack = service.spec.labels[STACK_LABEL]
    labels = (mount.volume_options and mount.volume_options.labels) or {}
    if labels.get(STACK_LABEL) != stack and not kept_volumes.is_kept(service.spec.name or "", mount):
        return "it is external"
    existing = filter(None, (volumes.find_details(node, name) for node in _list_holders(store, name)))
    if any(one.digest or one.shared for one in (volumes.classify_mount(mount), *existing)):
        return "its driver or options keep the data elsewhere"
    if name.startswith(stack + DATA_INFIX):
        return "it stores a folder of the project, which is treated like a host path"
    return next((f"service {other} uses it" for other in _list_other_users(store, stack, name)), "")


def _describe_foreign_copy(store: Store, services: list[Service], name: str, nodes: list[Node]) -> str:
    """A name such as ``data`` may mean something else on another node, and a removal deletes all copies."""
    names = {one.spec.name for one in services}
    own = (one for one in store.volume_claims.by("volume", name) if one.service in names)
    used = {copy.node_id for one in own for copy in (one.current, *one.previous)}
    used.update(data_map.list_owners(store, name, PlaceEvidence.RECORD))
    used.update(one.source.node_id for one in other_copies.list_all(store, name) if one.is_recorded)
    for service in services if any(node.id not in used for node in nodes) else ():
        if name in dict(_list_mounted(store, service)):
            used.update(task.node_id for task in store.tasks.by("service", service.id))
    hosts = ", ".join(sorted(node.description.hostname for node in nodes if node.id not in used))
    return hosts and f"the volume of this name on {hosts} may belong to something else"


def _list_other_users(store: Store, stack: str, name: str) -> Iterator[str]:
    users = [user.service for user in data_map.list_users(store, name)]
    users += (
        one
        for one in store.services.by("volume", volumes.TEMPLATED)
        if any(".Node" in (mount.source or "") for mount in volumes.list_mounts(one.spec.task_template))
        and name in dict(_list_mounted(store, one))
    )
    return (one.spec.name or "" for one in users if one.spec.labels.get(STACK_LABEL) != stack)


def _describe(store: Store, name: str, nodes: list[Node]) -> OwnVolumeView:
    obstacle, volume = "", store.volumes.get(name)
    try:
        for node in nodes:
            check_tool(node, "")
    except FailedPrecondition as err:
        obstacle = str(err)
    return OwnVolumeView(
        name=name,
        nodes=sorted(node.description.hostname for node in nodes),
        last_backup=time_text(volume.own_backup.at) if volume and volume.own_backup else "",
        obstacle=obstacle,
    )
