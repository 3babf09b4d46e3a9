"""Gives up the anonymous volumes of a service that Docker's API removes, as Docker Swarm does. Pure.

Their nodes set them aside, and their claims end, so a new service of that name starts empty. A service keeps
all its volumes if one has backups or standbys, was moved, or is mounted by another service, and also if its
file has Compose's meaning.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.records import Node, Service, VolumeClaim
from swarm_agent.core.objects.volumes import TEMPLATED, has_copy
from swarm_agent.core.store import Delete, Put, View
from swarm_agent.core.store.volume_index import list_lookup_keys


def list_writes(view: View, service: Service) -> list[Put | Delete]:
    """Return what to write together with the service's deletion."""
    wanted = options(service.spec.labels)
    if wanted.volume is not None or wanted.defaults == "recommended":
        return []
    names = {node.id: _list_owned(node, service.id) for node in view.nodes.all()}
    if any(_is_wanted(view, service, name) for own in names.values() for name in own):
        return []
    placed = {task.node_id for task in view.tasks.by("service", service.id)} if service.kept_paths else set()
    nodes = (node for node in view.nodes.all() if names[node.id] or node.id in placed)
    writes: list[Put | Delete] = [
        Put(replace(node, removed_services=(*node.removed_services, service.id)), node.version)
        for node in nodes
    ]
    return writes + [
        Delete("volumeclaim", claim.id, claim.version)
        for claim in view.volume_claims.by("service", service.spec.name)
        if claim.volume in names.get(claim.current.node_id, ()) or _is_gone(view, service, claim)
    ]


def _list_owned(node: Node, service_id: str) -> list[str]:
    volumes = node.description.anonymous_volumes
    return [one.name for one in volumes if one.service_id == service_id and not one.is_set_aside]


def _is_wanted(view: View, service: Service, name: str) -> bool:
    keys = list_lookup_keys(name).keys() - {TEMPLATED}
    users = (one for key in keys for one in view.services.by("volume", key))
    return bool(view.volumes.get(name)) or any(one.id != service.id and not one.one_off for one in users)


def _is_gone(view: View, service: Service, claim: VolumeClaim) -> bool:
    """Return whether a claim is on an anonymous volume that was deleted, or has left with its node."""
    stems = tuple(kept_volumes.build_name(claim.service, path, is_global=True) for path in service.kept_paths)
    return claim.volume.startswith(stems) and not has_copy(
        view.nodes.get(claim.current.node_id), claim.volume
    )


def forget_finished(view: View, node: Node) -> Node:
    """Return the node without the removed services of which it has neither a task nor a volume in place."""
    remaining = tuple(
        id_
        for id_ in node.removed_services
        if _list_owned(node, id_) or any(task.node_id == node.id for task in view.tasks.by("service", id_))
    )
    return node if remaining == node.removed_services else replace(node, removed_services=remaining)
