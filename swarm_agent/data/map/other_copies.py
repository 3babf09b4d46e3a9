"""The part of the map that lists a volume's copies besides the current one, with their ages. Pure.

``standby``
    A standby's snapshot of the present data, whether or not the rest of the group has one.
``kept``
    Complete data that an operation has set aside.
``partial``
    Data from which no task can continue, such as that of a standby without a confirmed snapshot.
``left``
    The data that a slot used before it started on an empty or older copy. No user has chosen between them.
``unrecorded``
    Any other volume of this name. It may be unrelated, or its host may have left the swarm and joined again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.stored.records import Node, VolumeClaim
from swarm_agent.core.objects.stored.volume_records import KeptCopy, ManagedVolume
from swarm_agent.core.objects.volumes import is_directory, is_shared
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map
from swarm_agent.data.map.data_map import PlaceEvidence

CopyKind = Literal["standby", "kept", "partial", "left", "unrecorded"]


class OtherCopy(NamedTuple):
    """``source`` is the copy as a restore takes it. ``is_recorded``: the volume's record has it."""

    kind: CopyKind
    source: KeptCopy
    is_recorded: bool = True


def list_all(view: View, name: str) -> list[OtherCopy]:
    """Return each copy once, also those on nodes that are down."""
    volume = view.volumes.get(name)
    found = list(_list_recorded(view, volume)) if volume else []
    known = {one.source.node_id for one in found if one.source.name == name}
    known.update(data_map.list_owners(view, name, PlaceEvidence.STORED))
    for node_id in data_map.locate(view, name, PlaceEvidence.REPORT):
        if node_id not in known:
            source = KeptCopy(node_id=node_id, name=name, reason="diverged")
            found.append(OtherCopy(_classify(view, source) or "unrecorded", source, is_recorded=False))
    return found


def _list_recorded(view: View, volume: ManagedVolume) -> Iterator[OtherCopy]:
    for copy in volume.copies:
        yield OtherCopy(_classify(view, copy) or ("kept" if copy.id else "partial"), copy)
    for standby in volume.standbys:
        snapshot = standby.snapshot if standby.epoch == volume.epoch else 0
        source = KeptCopy(node_id=standby.node_id, name="", reason="moved", snapshot=snapshot)
        yield OtherCopy("standby" if snapshot else "partial", source)


def _classify(view: View, copy: KeptCopy) -> CopyKind | None:
    """Return what the claims show about a copy."""
    own = list(view.volume_claims.by("volume", copy.name))
    is_left = any(node.id == copy.node_id for claim in own for node in list_left(view, claim))
    return "left" if is_left else None


def list_left(view: View, claim: VolumeClaim) -> Iterator[Node]:
    """Yield the nodes on which a slot has left data. A host that has joined again precedes its old node."""
    for copy in (one for one in claim.previous if not one.deleted):
        node = view.nodes.get(copy.node_id)
        if lost_node(node):
            yield from (one for one in view.nodes.by("hostname", copy.hostname.lower()) if one is not node)
        if node is not None:
            yield node


def map_former(volume: ManagedVolume | None) -> dict[str, KeptCopy]:
    """Return the kept copies that still have the volume's name, by node id. The latest comes last."""
    return {copy.node_id: copy for copy in volume.copies if copy.name == volume.id} if volume else {}


def list_on_node(view: View, node: Node) -> list[str]:
    """Return the local volumes of which a node has any data, current or not."""
    used = (claim for claim in view.volume_claims.all() if not claim.current.deleted)
    names = {*node.description.volumes, *(c.volume for c in used if c.current.node_id == node.id)}
    for one in view.volumes.all():
        if node.id in (one.owner, *(c.node_id for c in one.copies), *(s.node_id for s in one.standbys)):
            names.add(one.id)
    return sorted(name for name in names if not is_directory(name) and not is_shared(node, name))


def is_absent(view: View, name: str, copy: KeptCopy) -> bool:
    """Return whether a pool lacks a copy of this volume. The record keeps it, because the disk may return."""
    node = view.nodes.get(copy.node_id)
    pool = node.description.pool if node else None
    return pool is not None and (copy.name or name, copy.snapshot) in pool.absent


def get_saved_at(copy: KeptCopy) -> int:
    """Return the time up to which a copy may have writes; 0 if that is unknown."""
    return copy.snapshot or copy.at


def find_joined_at(view: View, name: str, node_id: str) -> int:
    """Return when the host of an unrecorded copy joined; 0 if a task may have written to it since."""
    node = view.nodes.get(node_id)
    for claim in view.volume_claims.by("volume", name):
        if claim.restored or any(one.node_id == node_id for one in (claim.current, *claim.previous)):
            return 0
    return node.created_at if node else 0


def list_nodes(view: View, name: str, *kinds: CopyKind) -> set[str]:
    """Return the ids of the nodes that have a copy of one of these kinds."""
    return {one.source.node_id for one in list_all(view, name) if one.kind in kinds}


def list_existing(view: View) -> set[str]:
    """Return the volumes that a node or a record has, without the names under which copies are set aside."""
    names = {name for node in view.nodes.all() for name in node.description.volumes}
    aside = {copy.name for volume in view.volumes.all() for copy in volume.copies if copy.name != volume.id}
    return names.union(volume.id for volume in view.volumes.all()) - aside


def list_restorable(view: View, volume: ManagedVolume) -> list[KeptCopy]:
    """Return the complete copies that the record has."""
    return [one.source for one in _list_recorded(view, volume) if one.kind != "partial"]


def list_snapshots(view: View, volumes: Sequence[ManagedVolume]) -> list[KeptCopy]:
    """Return the snapshots that a standby has of all these volumes from one instant, newest first."""
    each = ({one.source for one in _list_recorded(view, v) if one.kind == "standby"} for v in volumes)
    return sorted(set.intersection(*each), key=lambda copy: (-copy.snapshot, copy.node_id))


def list_unrecorded(view: View, volume: ManagedVolume) -> list[KeptCopy]:
    """Return the reachable copies that the record lacks."""
    found = (one.source for one in list_all(view, volume.id) if not one.is_recorded)
    return [copy for copy in found if is_reachable(view, volume.id, copy)]


def is_reachable(view: View, name: str, copy: KeptCopy) -> bool:
    is_missing = is_absent(view, name, copy) or is_empty(view, copy)
    return not lost_node(view.nodes.get(copy.node_id)) and not is_missing


def is_empty(view: View, copy: KeptCopy) -> bool:
    """Return whether a volume of unknown age has no files, so that it is no copy of the data at all."""
    node = view.nodes.get(copy.node_id)
    return not get_saved_at(copy) and node is not None and copy.name in node.description.empty_volumes


def find_partner(view: View, volume: ManagedVolume, copy: KeptCopy, other: ManagedVolume) -> KeptCopy | None:
    """The copy of another volume that was kept together with this one."""
    if copy.snapshot:
        wanted = copy.id
    else:
        wanted = other.id if copy.name == volume.id else other.id[:200] + copy.name[len(volume.id[:200]) :]
    is_recorded = copy in list_restorable(view, volume)
    copies = list_restorable(view, other) if is_recorded else list_unrecorded(view, other)
    return next((c for c in copies if (c.node_id, c.id) == (copy.node_id, wanted)), None)
