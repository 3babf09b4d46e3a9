"""The part of the map that lists the volumes which services have left behind. Pure.

A volume is *unmounted* if a service has had it, and now no spec and no live task has. A service that is
stopped or scaled down still has the volumes of all its replicas. Shared storage and host paths never count,
and neither does a volume of which the swarm has no trace, because a plain container may use it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.tasks import at_work, get_mounts
from swarm_agent.core.objects.stored.records import Node, Service, VolumeClaim
from swarm_agent.core.objects.volume_names import build_aside_name
from swarm_agent.core.objects.volumes import is_shared
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map

Unmounted = dict[str, list[Node]]  # by volume name, the nodes with a copy; both are sorted
_Copy = tuple[str, str]  # a volume's name and a node's id


def list_all(view: View) -> Unmounted:
    copies = {(volume.id, volume.owner) for volume in view.volumes.all()}
    copies.update(_list_claimed(view.volume_claims.all()))
    copies.update((one.name, n.id) for n in view.nodes.all() for one in n.description.anonymous_volumes)
    return _select_unmounted(view, _select_existing(view, copies))


def list_left(before: View, after: View, services: Sequence[Service]) -> Unmounted:
    """Return what the removal of these services leaves. Volumes that it sets aside have their new names."""
    ids = {service.id for service in services}
    copies = _select_existing(before, {copy for one in services for copy in _list_used(before, one)})
    for node in after.nodes.all():
        for one in (one for one in node.description.anonymous_volumes if one.service_id in ids):
            is_renamed = one.service_id in node.removed_services and not one.is_set_aside
            copies.discard((one.name, node.id))
            copies.add((build_aside_name(one.name, one.service_id) if is_renamed else one.name, node.id))
    return _select_unmounted(after, copies)


def list_dropped(view: View, service: Service) -> Unmounted:
    """Return the volumes that the service's tasks write to, and that no spec has after its update."""
    copies: set[_Copy] = set()
    for task in filter(at_work, view.tasks.by("service", service.id)):
        if task.revision_id != service.revision_id and (mounts := get_mounts(view, task)):
            kept = get_mounts(view, replace(task, revision_id=service.revision_id))
            dropped = (name for name, one in mounts.items() if not one.read_only and name not in kept)
            copies.update((name, task.node_id) for name in dropped)
    found = _group(view, _select_existing(view, copies))
    return {
        name: nodes
        for name, nodes in found.items()
        if all(user.service.id == service.id for user in data_map.list_users(view, name))
    }


def _list_used(view: View, service: Service) -> Iterator[_Copy]:
    yield from _list_claimed(view.volume_claims.by("service", service.spec.name))
    for task in view.tasks.by("service", service.id):  # a global service has no claims
        yield from ((name, task.node_id) for name, one in get_mounts(view, task).items() if not one.read_only)


def _list_claimed(claims: Iterable[VolumeClaim]) -> Iterator[_Copy]:
    return ((claim.volume, copy.node_id) for claim in claims for copy in (claim.current, *claim.previous))


def _select_existing(view: View, copies: set[_Copy]) -> set[_Copy]:
    nodes = filter(None, map(view.nodes.get, {node_id for _, node_id in copies}))
    named = ((name, node) for node in nodes for name in node.description.volumes)
    return {
        (name, node.id) for name, node in named if (name, node.id) in copies and not is_shared(node, name)
    }


def _group(view: View, copies: set[_Copy]) -> Unmounted:
    holders: defaultdict[str, list[Node]] = defaultdict(list)
    for name, node_id in sorted(copies):
        if node := view.nodes.get(node_id):
            holders[name].append(node)
    return holders


def _select_unmounted(view: View, copies: set[_Copy]) -> Unmounted:
    found = {name: nodes for name, nodes in _group(view, copies).items() if not _is_in_spec(view, name)}
    ids = {node.id for nodes in found.values() for node in nodes}
    for task in (task for node_id in ids for task in view.tasks.by("node", node_id)):
        if at_work(task) and view.services.get(task.service_id):
            for name in get_mounts(view, task):
                found.pop(name, None)
    return {name: sorted(nodes, key=lambda one: one.description.hostname) for name, nodes in found.items()}


def _is_in_spec(view: View, name: str) -> bool:
    if any(user.service.one_off is None for user in data_map.list_users(view, name)):
        return True
    return any(slot_volumes.is_declared(view, claim) for claim in view.volume_claims.by("volume", name))
