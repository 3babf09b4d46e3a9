"""Withdraws what the records claim about data, after a restore or ``--force-new-cluster``."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice

from msgspec.structs import replace

from swarm_agent.core.control.loop import Propose
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import Group, Put, Store
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.departures.requests import cancel as cancel_departure
from swarm_agent.data.engine.copies import mark_diverged
from swarm_agent.data.failover import writes
from swarm_agent.data.map.claims import mark_restored

BATCH_SIZE = 256


async def mark_restored_claims(store: Store, propose: Propose) -> None:
    """Tasks may have moved since the backup was made, and the hosts with their data have yet to rejoin."""
    while batch := list(islice((c for c in store.volume_claims.all() if c != mark_restored(c)), BATCH_SIZE)):
        await propose(tuple(Group(f"volume/{c.volume}", (Put(mark_restored(c), c.version),)) for c in batch))
    await _change_volumes(store, propose, lambda volume: writes.forget(reset_restored(volume)))
    # Their hosts may never return, and the restore decides where their data goes.
    while leaving := [cancel_departure(node) for node in store.nodes.all() if node.departure]:
        await propose(tuple(Group(f"node/{n.id}", (Put(n, n.version),)) for n in leaving[:BATCH_SIZE]))


def reset_restored(volume: ManagedVolume) -> ManagedVolume:
    """A backup of the swarm lacks later moves and snapshots, so any other copy may be the newer one."""
    volume = volume if volume.epoch else lookups.set_state(volume, "due")
    volume = replace(volume, repository=volume.repository and replace(volume.repository, other_writer=None))
    return replace(mark_diverged(volume), operations=(), surveyed=(), verification=None)


async def forget_write_times(store: Store, propose: Propose) -> None:
    """Drop the times at which volumes were last written: the others may have gone on without this manager."""
    await _change_volumes(store, propose, writes.forget)


async def _change_volumes(
    store: Store, propose: Propose, change: Callable[[ManagedVolume], ManagedVolume]
) -> None:
    """Change each record once. The controllers run meanwhile, and may add new evidence."""
    left = sorted(volume.id for volume in store.volumes.all())
    while stale := [v for v in map(store.volumes.get, left) if v and v != change(v)][:BATCH_SIZE]:
        result = await propose(tuple(Group(f"volume/{v.id}", (Put(change(v), v.version),)) for v in stale))
        done = {volume.id for volume, accepted in zip(stale, result.accepted, strict=True) if accepted}
        left = [name for name in left if name not in done]
