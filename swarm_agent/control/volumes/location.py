"""Decides when another existing copy of a managed volume becomes the current one. Pure.

Besides operations and ``swarmctl volume use``, only these events change the owner, in this order:

1. The owner's host has joined again under a new node id, with the volume.
2. The only writer has started on another copy, which is possible while the volume is not pinned. Several
   writers of such a volume, or of one with backups, count as one once they all use the same copy.
3. A release before 0.5.0 has stored an operator's choice in the writer's claim, and not yet applied it.
"""

from __future__ import annotations

from swarm_agent.control.data import data_map, other_copies
from swarm_agent.control.volumes import claims, managed
from swarm_agent.objects.stored.records import Node, VolumeClaim
from swarm_agent.objects.stored.volume_records import ManagedVolume
from swarm_agent.objects.volumes import has_copy
from swarm_agent.store import View


def locate(view: View, claim: VolumeClaim) -> str:
    """The id of the node with a slot's data. For a pinned volume, the record decides."""
    volume = data_map.find_binding(view, claim.volume)
    return (find_successor(view, volume) or volume.owner) if volume else claim.current.node_id


def find_successor(view: View, volume: ManagedVolume) -> str:
    """The id of the node that one of the events above makes the owner; otherwise ""."""
    last = managed.find_last_claim(view, volume)
    since = last.used_at if last else volume.created_at
    if node := claims.find_rejoined(view, volume.id, managed.get_owner_copy(view, volume), since):
        return node.id
    active = [c for c in view.volume_claims.by("volume", volume.id) if claims.is_active(view, c)]
    is_agreed = len({claim.current.node_id for claim in active}) == 1
    is_one = is_agreed and (managed.find_backup(view, volume.id) or not data_map.is_pinned(view, volume))
    if len(active) != 1 and not is_one:
        return ""
    claim = claims.refresh(view, active[0]) or active[0]  # the stored one may lag behind a rejoined host
    node_id = claim.current.node_id
    if node_id == volume.owner:
        emptied = claim.pending and not claim.confirmed and not has_copy(view.nodes.get(node_id), volume.id)
        return node_id if volume.replicated and emptied else ""
    running = any(task.ready and task.node_id == node_id for task in claims.list_tasks(view, claim))
    return node_id if running or claim.pending or not data_map.is_pinned(view, volume) else ""


def describe_namesake(view: View, name: str, node: Node) -> str:
    """Why a volume cannot move to a node that has one of its name, which may hold the task's earlier data."""
    host = node.description.hostname
    if node.id in other_copies.list_nodes(view, name, "left"):
        return (
            f"node {host} has earlier data of volume {name}, which the present copy lacks: "
            f"to return to that data, run swarmctl volume use {name} {host}; otherwise choose another node"
        )
    has_moved = (volume := view.volumes.get(name)) is not None and volume.epoch > 1
    doubt = ", or an earlier copy of which there is no record" if has_moved else ""
    return (
        f"node {host} already has an unrelated volume named {name}{doubt}: choose another node, or "
        "check that nobody needs that volume's data, and delete it there with docker volume rm"
    )
