"""Lists the volumes that change their owner together with one that moves or fails over. Pure."""

from __future__ import annotations

from collections.abc import Callable

from swarm_agent.control.volumes import managed
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.stored.records import Node
from swarm_agent.objects.stored.volume_records import ManagedVolume
from swarm_agent.objects.volumes import has_copy, is_shared
from swarm_agent.store import View


def list_moving(
    view: View, volume: ManagedVolume, target: Node, load: Callable[[str, str], ManagedVolume]
) -> list[ManagedVolume]:
    """Return the volume's group, and all else on its node that a moving task would otherwise leave behind.

    ``load``: as ``VolumePlanner.load``.
    """
    moving, pending = {volume.id: volume}, [volume.id]
    source = view.nodes.get(volume.owner)
    for member in pending:
        users = [u for u in managed.list_users(view, member) if not defaults.is_global(u.service.spec)]
        group = managed.list_group(view, member)
        written = {*group, *(name for user in users for name in user.written)}
        for name in dict.fromkeys((*(name for user in users for name in user.mounts), *group)):
            if name in moving or not has_copy(source, name) or is_shared(source, name):
                continue
            has_owner = view.volumes.get(name) or any(view.volume_claims.by("volume", name))
            if has_owner or name in written or not has_copy(target, name):
                other = load(name, "" if has_owner else volume.owner)
                if other.owner == volume.owner:
                    moving[name] = other
                    pending.append(name)
    return list(moving.values())


def list_emptied(view: View, volume: ManagedVolume) -> list[ManagedVolume]:
    """Return the volumes of the group that have opted out of standbys, and start empty after a failover."""
    others = filter(None, map(view.volumes.get, managed.list_group(view, volume.id)[1:]))
    return [v for v in others if v.epoch and v.owner == volume.owner and managed.is_opted_out(view, v.id)]
