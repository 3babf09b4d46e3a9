"""Keeps a volume's record in agreement with the pools of its standbys. Pure.

Either side can go back in time. Each surveyed node besides the owner therefore gets the record's account of
its snapshots. If its pool differs, it reports what it has, and deletes nothing until the account is correct.

1. A snapshot that the record has never offered to that node is kept as a diverged copy.
2. A standby that lacks its confirmed snapshot stops counting as current, and all its snapshots are kept.
   The owner must still have the writes up to the lost one.
3. A transfer or prune on that node ends, because its step would not spare the kept snapshots.
4. The volumes that such a standby keeps may have gone back in time too. So has that of an owner with an older
   pool, which becomes a standby without a snapshot.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.stored.pool_records import ExpectedSnapshots
from swarm_agent.core.objects.stored.volume_records import KeptCopy, ManagedVolume
from swarm_agent.core.store import View
from swarm_agent.data.failover import owners
from swarm_agent.data.map import operation_traits

MAX_OFFERS = 32  # unconfirmed ones for each node; the snapshot of an earlier one is kept needlessly


def _get_confirmed(volume: ManagedVolume, node_id: str) -> int:
    return next((s.snapshot for s in volume.standbys if (s.node_id, s.epoch) == (node_id, volume.epoch)), 0)


def record_offer(volume: ManagedVolume, node_id: str, number: int) -> ManagedVolume:
    """Return the record once a transfer may leave this snapshot on the node, confirmed or not."""
    if not (offered := volume.offered.get(node_id)):
        return volume
    until = max(offered[0], _get_confirmed(volume, node_id))
    later = [one for one in (*offered, number) if one > until][-MAX_OFFERS:]
    return replace(volume, offered={**volume.offered, node_id: (until, *later)})


def find_expected(volume: ManagedVolume, node_id: str) -> ExpectedSnapshots | None:
    """Return the record's account of a node's snapshots, or None if the node is not to compare them."""
    offered, operation = volume.offered.get(node_id), volume.operation
    if not offered or node_id == volume.owner or (operation and operation_traits.deletes_volume(operation)):
        return None
    kept = (copy.snapshot for copy in volume.copies if copy.node_id == node_id and copy.snapshot)
    return ExpectedSnapshots(
        confirmed=_get_confirmed(volume, node_id), until=offered[0], others=(*offered[1:], *kept)
    )


def reconcile(view: View, volume: ManagedVolume) -> ManagedVolume:
    """Open an account for each surveyed node, and apply the rules above to the nodes' reports."""
    surveyed = volume.surveyed if volume.replicated else ()
    offered = {n: volume.offered.get(n, (volume.last_snapshot,)) for n in surveyed if n != volume.owner}
    volume = replace(volume, offered=offered)
    for node in filter(None, map(view.nodes.get, offered)):
        found = node.description.pool.unexpected.get(volume.id) if node.description.pool else None
        expected = find_expected(volume, node.id)
        if found and expected and found.confirmed == expected.confirmed and not expected.fits(found.numbers):
            volume = _correct(volume, node.id, expected, found.numbers)
            volume = _end_deletions(volume, node.id, node.description.hostname)
    return _mark_older(volume)


def _mark_older(volume: ManagedVolume) -> ManagedVolume:
    """Apply rule 4. The mark is stored, because the standby's next replication ends the evidence."""
    older = {one.node_id for one in volume.standbys if one.epoch == volume.epoch and not one.snapshot}
    if not older:
        return volume
    copies = (replace(c, may_be_older=True) if c.name and c.node_id in older else c for c in volume.copies)
    return replace(volume, copies=tuple(copies))


def _correct(
    volume: ManagedVolume, node_id: str, expected: ExpectedSnapshots, numbers: tuple[int, ...]
) -> ManagedVolume:
    kept = expected.list_unknown(numbers)
    ahead = {one for one in kept if one > (expected.confirmed or owners.get_confirmed(volume))}
    if expected.is_lacking(numbers):
        kept = sorted(set(numbers) - {copy.snapshot for copy in volume.copies if copy.node_id == node_id})
        standbys = (
            replace(one, snapshot=0, lost_snapshot=one.snapshot) if one.node_id == node_id else one
            for one in volume.standbys
        )
        # If the node gets its newer disk back, those snapshots are then unknown, and kept too.
        volume = replace(volume, standbys=tuple(standbys), offered={**volume.offered, node_id: (0,)})
    copies = (
        KeptCopy(node_id=node_id, name="", reason="diverged", at=one, snapshot=one, is_ahead=one in ahead)
        for one in kept
    )
    return replace(volume, copies=(*volume.copies, *copies))


def _end_deletions(volume: ManagedVolume, node_id: str, host: str) -> ManagedVolume:
    """A replication is dropped instead of failed, so that it does not count against the standby."""
    error = (
        f"the snapshots on {host} differ from those that the swarm has recorded: check swarmctl volume ls, "
        "and repeat the request"
    )
    operations = (
        replace(one, error=error)
        if one.target == node_id and one.steps[0] in ("copy", "sync", "prune")
        else one
        for one in volume.operations
        if one.target != node_id or one not in volume.replications
    )
    return replace(volume, operations=tuple(operations))
