"""Records the copies of a volume that are kept besides the owner's. Pure.

A ``moved`` copy is an earlier state of the owner's data. A ``diverged`` one may have writes that the owner
lacks, and a ``partial`` one is what an unfinished transfer has left.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.stored.volume_records import KeptCopy, ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volumes import has_copy
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups
from swarm_agent.data.engine import operations


def is_superseded(copy: KeptCopy) -> bool:
    """Whether the owner's data descends from a copy. Only then is it deleted or replaced without force."""
    return copy.reason != "diverged"


def keep_copy(volume: ManagedVolume, node_id: str, name: str, reason: str, now: int) -> ManagedVolume:
    """Record a copy, in place of an earlier one of that name on the node."""
    others = (copy for copy in volume.copies if copy.snapshot or (copy.node_id, copy.name) != (node_id, name))
    return replace(volume, copies=(*others, KeptCopy(node_id=node_id, name=name, reason=reason, at=now)))


def keep_snapshots(volume: ManagedVolume, now: int, node_id: str = "") -> ManagedVolume:
    """Record the standbys' snapshots as diverged copies. The owner's disk may have failed unnoticed."""
    kept = (
        KeptCopy(node_id=standby.node_id, name="", reason="diverged", at=now, snapshot=standby.snapshot)
        for standby in volume.standbys
        if standby.snapshot and standby.epoch == volume.epoch and node_id in ("", standby.node_id)
    )
    return replace(volume, copies=(*volume.copies, *kept))


def mark_diverged(volume: ManagedVolume) -> ManagedVolume:
    """Record that the owner's data descends from no other copy, so that none is replaced or promoted."""
    standbys = tuple(replace(standby, epoch=0) for standby in volume.standbys)
    # a former or unconfirmed standby has snapshots whose numbers the record lacks
    known = {volume.owner, *(standby.node_id for standby in volume.standbys if standby.epoch == volume.epoch)}
    surveyed = tuple(node_id for node_id in volume.surveyed if node_id in known)
    return replace(backups.end_history(protect_copies(volume)), standbys=standbys, surveyed=surveyed)


def protect_copies(volume: ManagedVolume, since: int = 0) -> ManagedVolume:
    """Mark the copies that were kept at or after ``since`` as diverged."""
    copies = (
        replace(copy, reason="diverged") if copy.name and copy.at >= since else copy for copy in volume.copies
    )
    return replace(volume, copies=tuple(copies))


def _classify_displaced(volume: ManagedVolume, operation: VolumeOperation) -> str:
    """Return the reason for keeping the data that had the volume's name on the target."""
    known = (copy for copy in volume.copies if (copy.node_id, copy.name) == (operation.target, volume.id))
    return next((copy.reason for copy in known), "diverged")


def find_displaced(
    view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
) -> KeptCopy | None:
    """Return the data that the target has renamed to make room for the volume."""
    name = operations.make_kept_name(volume, operation)
    if not has_copy(view.nodes.get(operation.target), name):
        return None
    return KeptCopy(
        node_id=operation.target, name=name, reason=_classify_displaced(volume, operation), at=now
    )


def keep_remains(
    view: View, volume: ManagedVolume, operation: VolumeOperation, now: int, *, is_owners_data: bool
) -> ManagedVolume:
    """Record what a failed operation may have left on its target.

    ``is_owners_data``: what it installs there is a state of the owner's data, and not a restored one.
    """
    step = operation.steps[0]
    if step != "check":
        volume = keep_copy(volume, operation.target, "", "partial", now)
    if step != "activate":
        return volume
    if operation.target == volume.owner and operation.error == operations.CANCELLED:
        volume = mark_diverged(keep_snapshots(volume, now))  # the node may yet complete the installation
    if displaced := find_displaced(view, volume, operation, now):
        volume = keep_copy(volume, displaced.node_id, displaced.name, displaced.reason, now)
    if operation.target == volume.owner:
        return volume
    # Unless the node has confirmed the step, the name may belong to other data.
    reason = "moved" if operation.done and is_owners_data else _classify_displaced(volume, operation)
    return keep_copy(volume, operation.target, volume.id, reason, now)
