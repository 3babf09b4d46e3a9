"""A replication: the owner sends a new snapshot of each volume of a unit to one standby. Pure.

``data.policy.standbys`` chooses the standbys and the time. A replication runs beside the volume's other
operation, if that allows it, and its result is stored in the standby's entry.

1. It takes the snapshots of all volumes at one instant, and gives them one number.
2. The standby is confirmed for all of them in one write, or for none. It keeps the previous set until then.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation, VolumeStandby
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.kind import OperationKind


def plan_replication(unit: Sequence[ManagedVolume], node_id: str, id_: str, now: int) -> list[ManagedVolume]:
    operation = VolumeOperation(id=id_, kind=REPLICATE.name, target=node_id, automatic=True)
    if len(unit) > 1:
        operation = replace(operation, steps=("snapshot", "copy"), **operations.plan_set(unit, now))
    return [REPLICATE.begin(volume, operation, now) for volume in unit]


def advance(tx: Transaction, volume: ManagedVolume) -> bool:
    """End the current step of at most one of the volume's replications. Returns whether there was one."""
    store = tx.view.base
    for operation in volume.replications:
        names = operation.group or (volume.id,)
        unit = filter(None, map(tx.view.volumes.get, names))
        members = [(member, own) for member in unit for own in member.operations if own.id == operation.id]
        error = next(filter(None, (REPLICATE.find_error(store, *member, tx.now) for member in members)), "")
        if len(members) < len(names):  # another operation has displaced it on one volume
            changed = [operations.drop(*member) for member in members]
        elif error or all(own.done for _, own in members):
            changed = REPLICATE.end_step(store, members, error, tx.now)
        else:
            if operation.deadline > tx.now:
                tx.wake(Key(KeyKind.MANAGED_VOLUME, volume.id), operation.deadline)
            continue
        for member in changed:
            tx.put(member)
        return True
    return False


class ReplicateKind(OperationKind):
    name = "replicate"
    steps = ("copy",)

    def build_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep
    ) -> VolumeStep:
        return replace(step, existing="keep")

    def find_obstacle(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
        """A snapshot that has arrived counts, even if a node is lost before the leader confirms it."""
        return "" if operation.done else super().find_obstacle(view, volume, operation)

    def finish(self, volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
        standbys = (
            _record_attempt(volume, standby, operation, now)
            if standby.node_id == operation.target
            else standby
            for standby in volume.standbys
        )
        return replace(operations.drop(volume, operation), standbys=tuple(standbys))


REPLICATE = ReplicateKind()


def _record_attempt(
    volume: ManagedVolume, standby: VolumeStandby, operation: VolumeOperation, now: int
) -> VolumeStandby:
    standby = replace(standby, attempted_at=operation.started_at, error=operation.error)
    if operation.error:
        return replace(standby, failures=standby.failures + 1, failed_at=now)
    return replace(
        standby, snapshot=operation.snapshot, epoch=volume.epoch, failures=0, failed_at=0, lost_snapshot=0
    )
