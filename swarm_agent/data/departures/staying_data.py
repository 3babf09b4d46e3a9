"""Judges the data that stays on a node which is drained or removed without a departure. Pure.

1. Tasks wait for a volume of which the node is the pinned owner, and for a copy whose claim is awaited.
2. Such data refuses the removal, as does the last copy of a global service's volume.
3. A volume that a drain moves refuses it only if it is still there after the drain.
4. Of a host that is gone, only pinned volumes refuse it, because nothing can recover the others.
"""

from __future__ import annotations

from collections.abc import Collection

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.volumes import MAINTENANCE_LABEL, has_copy, is_directory
from swarm_agent.core.store import View
from swarm_agent.data.departures import data
from swarm_agent.data.map import claims, data_map, managed, other_copies


def list_drain_warnings(view: View, node: Node, moved: Collection[str] = ()) -> list[str]:
    """Return what stays on the node when its tasks leave. ``moved``: the volumes that leave before."""
    awaited, moving = list_awaited(view, node), _list_moving(view, node).union(moved)
    effects = (
        (awaited - moving, "Its tasks wait for this node, and do not start on another one."),
        (_list_used(view, node) - awaited - moving, "Tasks that move to another node start without it."),
    )
    host = node.description.hostname
    return [f"This data stays on {host}: {name_data(names)}. {effect}" for names, effect in effects if names]


def describe_refusal(
    view: View, node: Node, leaving: Collection[str], *, is_reachable: bool, is_drained: bool
) -> str:
    """Return why the node must stay, or "". ``is_reachable``: its host runs, even if the node is down."""
    if lost_node(node) and not is_reachable:
        names, remedy = _list_pinned(view, node), "swarmctl doctor shows how to fail over or restore the data"
    else:
        names = list_awaited(view, node) - (set() if is_drained else _list_moving(view, node))
        staying = [one for one in view.nodes.all() if one.id not in leaving and not one.departure]
        of_global = (name for name, _ in data.list_global_volumes(view, node, names))
        names.update(name for name in of_global if not any(has_copy(one, name) for one in staying))
        remedy = "Start its agent with the playbook swarm.cluster.site, and repeat the removal"
    text = f"it has the only current copy of {name_data(names)}." if names else ""
    return f"{text} The node is down. {remedy}." if text and lost_node(node) else text


def list_removal_warnings(view: View, node: Node) -> list[str]:
    """Return what a removal that is not refused gives up."""
    host, awaited = node.description.hostname, list_awaited(view, node)
    if not lost_node(node):
        return list(data.list_left_behind(view, node, awaited | _list_used(view, node)))
    text = (
        f"{host} is down, and has the only current copy of {name_data(awaited)}. After its removal, the "
        "tasks wait until the host joins again. swarmctl doctor shows how to continue without the data."
    )
    return [text] if awaited else []


def list_held(view: View, node: Node) -> list[str]:
    """Return the data that a task uses on the node or has left there, for which its record must stay."""
    names = {volume.id for volume in view.volumes.all() if volume.owner == node.id}
    for claim in view.volume_claims.all():
        if node.id in (claim.current.node_id, *(one.id for one in other_copies.list_left(view, claim))):
            names.add(claim.volume)
    return sorted(names)


def _list_used(view: View, node: Node) -> set[str]:
    names = {one.name for one in data.list_needed(view, node)}
    names.update(name for name, _ in data.list_global_volumes(view, node, ()))
    return names.union(path for path, _ in data.list_written_paths(view, node))


def _list_pinned(view: View, node: Node) -> set[str]:
    return {volume.id for volume in managed.list_owned_by(view, [node.id])}


def list_awaited(view: View, node: Node) -> set[str]:
    """Return the volumes and host paths of rule 1."""
    names = _list_pinned(view, node)
    for claim in view.volume_claims.all():
        if claim.current.node_id == node.id and not claim.current.deleted:
            volume = view.volumes.get(claim.volume)
            if not (volume and data_map.is_pinned(view, volume)) and claims.is_next_awaited(view, claim):
                names.add(claim.volume)
    return names


def _list_moving(view: View, node: Node) -> set[str]:
    if node.spec.labels.get(MAINTENANCE_LABEL) == "true":
        return set()
    owned = (one for one in managed.list_owned_by(view, [node.id]) if not managed.is_lost(view, one))
    return {one.id for one in owned if (p := data_map.find_policy(view, one.id)) and p.on_drain == "move"}


def name_data(names: Collection[str]) -> str:
    """Return a phrase such as "volume a, b and host path /c"."""
    paths = sorted(filter(is_directory, names))
    kinds = (("volume", sorted(set(names).difference(paths))), ("host path", paths))
    return " and ".join(f"{kind} {', '.join(found)}" for kind, found in kinds if found)
