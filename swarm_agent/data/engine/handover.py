"""The only change of the owner of a volume that has data, with its copies, standbys and claims. Pure.

The owner changes in one write after an operation's last step, so a failure at any earlier point leaves the
former owner in charge.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.retry import retry_slot
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import is_replicated
from swarm_agent.core.objects.stored.volume_records import KeptCopy, ManagedVolume, VolumeStandby
from swarm_agent.core.objects.volumes import has_copy
from swarm_agent.core.store import View
from swarm_agent.data.engine.copies import keep_copy
from swarm_agent.data.engine.holds import WRITE_GROUP
from swarm_agent.data.failover import owners, writes
from swarm_agent.data.map import claims, data_map, managed


def hand_over(
    view: View,
    volume: ManagedVolume,
    node_id: str,
    now: int,
    *,
    is_complete: bool,
    snapshot: int | None = None,
    replicated_at: int = 0,
    displaced: KeptCopy | None = None,
) -> ManagedVolume:
    """Begin the next epoch with this node as the owner, and end all operations.

    The former owner's copy is kept. It counts as diverged unless the new data ``is_complete``, which means
    that it has all of its writes. ``displaced``: other data that the new owner has renamed.

    ``snapshot`` is the one that the new data continues from; without it, no standby stays current.
    ``replicated_at``: from when the interval of the first replication to the former owner counts.
    """
    kept = keep_copy(volume, volume.owner, volume.id, "moved" if is_complete else "diverged", now).copies
    others = (
        copy for copy in kept if copy.snapshot or copy.node_id != node_id or copy.name not in ("", volume.id)
    )
    changed = replace(
        writes.forget(volume),
        owner=node_id,
        hostname=managed.get_hostname(view, node_id),
        epoch=volume.epoch + 1,
        lost_at=0,
        copies=tuple(others),
        standbys=_list_next_standbys(view, volume, node_id, snapshot, replicated_at),
        operations=(),
    )
    return (
        keep_copy(changed, displaced.node_id, displaced.name, displaced.reason, now) if displaced else changed
    )


def _list_next_standbys(
    view: View, volume: ManagedVolume, node_id: str, snapshot: int | None, replicated_at: int
) -> tuple[VolumeStandby, ...]:
    """Return the standbys of the next epoch.

    1. A standby stays current if its snapshot is part of the new history. The others wait for a replication.
    2. If the new owner was a standby, the former owner takes its place, as the last one.
    """
    epoch = volume.epoch + 1
    standbys = [
        replace(standby, epoch=epoch, lost_snapshot=0)
        if snapshot is not None and standby.epoch == volume.epoch and standby.snapshot <= snapshot
        else standby
        for standby in volume.standbys
        if standby.node_id != node_id
    ]
    if snapshot and len(standbys) < len(volume.standbys):
        own = 0 if owners.is_rewound(view, volume) else snapshot
        standbys.append(
            VolumeStandby(node_id=volume.owner, snapshot=own, epoch=epoch, attempted_at=replicated_at)
        )
    return tuple(standbys)


def update_claims(
    tx: Transaction, old: ManagedVolume, new: ManagedVolume, *, is_in_place: bool = False
) -> None:
    """Bind the slots to the owner, once an operation that can change it has done so or has ended.

    A pending claim makes the next task wait for the owner, whatever its volume affinity.
    ``is_in_place``: the owner has put the same data into a new Docker volume, or has tried to.
    """
    view = tx.view
    if new.operation is not None and new.epoch == old.epoch:
        return
    exists = has_copy(view.nodes.get(new.owner), new.id)
    # A node reports its volumes before a step's result, so an absent one was deleted since. An unconfirmed
    # claim would allow an empty volume.
    current = replace(claims.make_copy(view, new.owner), deleted=not exists)
    is_replaced = new.epoch != old.epoch or (is_in_place and exists and not old.replicated)
    for claim in list(view.volume_claims.by("volume", old.id)):
        if claim.current.node_id not in (old.owner, new.owner):
            continue
        changed = replace(claim, pending=True, used_at=tx.now)
        if is_replaced:
            changed = replace(changed, current=current, confirmed=True, awaits_host=False)
        if is_replaced and not is_in_place:
            # a restored swarm took the new copy for an unknown one when the node first reported it
            previous = (copy for copy in claim.previous if not (copy.untracked and copy.node_id == new.owner))
            changed = replace(changed, restored=False, previous=tuple(previous))
        tx.put(changed)


def retry_rejected(tx: Transaction, left: Mapping[str, str]) -> None:
    """End the back-off of the slots that their former node has rejected, which may last five minutes.

    ``left``: the former owners, by volume.
    """
    for user in data_map.list_group_users(tx.view.base, left):
        tasks = data_map.list_slot_tasks(tx.view.base, [user])
        former = (task for task in tasks if task.node_id in left.values())  # the next one may exist already
        last = max(former, key=lambda task: task.created_at, default=None)
        is_rejected = last and last.status.state == TaskState.REJECTED
        if is_rejected and is_replicated(user.service.spec) and user.service.id not in tx.quarantined:
            tx.view.group(user.service.id)
            retry_slot(tx, user.service, user.slot)
    tx.view.group(WRITE_GROUP)
