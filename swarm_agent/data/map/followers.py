"""Lists the volumes that change their owner together with one that moves or fails over. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import has_copy, is_shared
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.map.data_map import PlaceEvidence


def list_moving(
    view: View, volume: ManagedVolume, target: Node, load: Callable[[str, str], ManagedVolume]
) -> list[ManagedVolume]:
    """Return the volume's group, and all else on its node that a moving task would otherwise leave behind.

    ``load``: as ``OperationPlanner.load``.
    """
    source = view.nodes.get(volume.owner)

    def list_tied(member: str) -> Iterator[str]:
        group = data_map.list_group(view, member)
        written = {*group, *(name for user in data_map.list_followers(view, member) for name in user.written)}
        for name in (*data_map.list_beside(view, member), *group):
            place = data_map.list_owners(view, name, PlaceEvidence.STORED)
            is_needed = volume.owner in place if place else name in written or not has_copy(target, name)
            if is_needed and has_copy(source, name) and not is_shared(source, name):
                yield name

    return [volume, *(load(name, volume.owner) for name in list(data_map.connect(volume.id, list_tied))[1:])]


def list_emptied(view: View, volume: ManagedVolume) -> list[ManagedVolume]:
    """Return the volumes of the group that have opted out of standbys, and start empty after a failover."""
    others = filter(None, map(view.volumes.get, data_map.list_group(view, volume.id)[1:]))
    return [v for v in others if v.epoch and v.owner == volume.owner and managed.is_opted_out(view, v.id)]
