"""Finds a former owner's copy that has all writes of another choice, and more. Pure.

After a failover, a copy counts if all of this holds:

1. The failover has made the present owner, and may have lost writes or has emptied a volume.
2. The former owner still keeps each volume of the group, and its disk has not gone back in time.
3. The data that the group would otherwise continue from has no write from after the failover. Either it is a
   snapshot from before, or no task has written to any volume of the group since.

After a move, the source's copy has more than any snapshot from before the move's last one.
"""

from __future__ import annotations

from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects.stored.volume_records import KeptCopy, ManagedVolume, VolumeOperation
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map, other_copies


def find_newer(view: View, volume: ManagedVolume, snapshot: int) -> KeptCopy | None:
    """Return a former owner's copy that has more writes than a standby's snapshot, for the whole group."""
    return find_unsent(view, volume, snapshot) or _find_moved(view, volume, snapshot)


def find_unsent(view: View, volume: ManagedVolume, snapshot: int = 0) -> KeptCopy | None:
    """Apply rules 1 to 3. ``snapshot``: that of a standby, if the alternative is not the owner's data."""
    last = volume.results.get("failover")
    if last is None or not is_latest(volume, last):
        return None
    members = [view.volumes.get(name) for name in data_map.list_group(view, volume.id)]
    group = [
        (one, result)
        for one in members
        if one and (result := one.results.get("failover")) and result.id == last.id
    ]
    if len(group) < len(members) or not any(_has_lost(result) for _, result in group):
        return None
    node_id = max(result.former_owner for _, result in group)  # an emptied volume has none
    is_before = 0 < snapshot <= max(result.snapshot for _, result in group)
    for one, result in group:
        if not (_find_copy(view, one, result, node_id) and (is_before or _is_unused(view, one, result))):
            return None
    return _find_copy(view, volume, last, node_id)


def is_latest(volume: ManagedVolume, failover: VolumeOperation) -> bool:
    """Return whether a failover has made the present owner, and nothing has replaced its data since."""
    others = filter(None, map(volume.results.get, ("move", "adopt", "restore")))
    is_replaced = any(one.finished_at > failover.finished_at and not one.error for one in others)
    return not failover.error and volume.owner == failover.target and not is_replaced


def _find_moved(view: View, volume: ManagedVolume, snapshot: int) -> KeptCopy | None:
    """Return the copy that the group's last move has left, if that move followed a standby's snapshot."""
    last = volume.results.get("move")
    if last is None or last.error or last.snapshot <= snapshot:
        return None
    members = (view.volumes.get(name) for name in data_map.list_group(view, volume.id))
    found = [one and _find_left(view, one, last) for one in members]
    is_whole = all(found) and len({copy.node_id for copy in found if copy}) == 1
    return _find_left(view, volume, last) if is_whole else None


def _find_left(view: View, volume: ManagedVolume, move: VolumeOperation) -> KeptCopy | None:
    own = (c for c in other_copies.map_former(volume).values() if move.started_at <= c.at <= move.finished_at)
    return next((copy for copy in own if copy.reason == "moved" and _is_intact(view, volume, copy)), None)


def _is_intact(view: View, volume: ManagedVolume, copy: KeptCopy) -> bool:
    is_gone = view.nodes.get(copy.node_id) is None or other_copies.is_absent(view, volume.id, copy)
    return not (is_gone or copy.may_be_older)


def _has_lost(failover: VolumeOperation) -> bool:
    return bool(failover.loss or failover.may_lose_more or not failover.snapshot)


def _find_copy(view: View, volume: ManagedVolume, failover: VolumeOperation, node_id: str) -> KeptCopy | None:
    copy = other_copies.map_former(volume).get(node_id)
    is_own = copy is not None and copy.at == failover.finished_at and is_latest(volume, failover)
    return copy if copy and is_own and _is_intact(view, volume, copy) else None


def _is_unused(view: View, volume: ManagedVolume, failover: VolumeOperation) -> bool:
    """Return whether no task has written since. The failover's claim also covers reaped tasks."""
    own = [
        claim for claim in view.volume_claims.by("volume", volume.id) if claim.current.node_id == volume.owner
    ]
    if not own or any(not claim.pending or claim.used_at != failover.finished_at for claim in own):
        return False
    started = (task for task in view.tasks.by("node", volume.owner) if task.status.started_at)
    mounts = (get_mounts(view, t).get(volume.id) for t in started if t.updated_at >= failover.finished_at)
    return not any(mount and not mount.read_only for mount in mounts)
