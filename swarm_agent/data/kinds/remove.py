"""A removal: a forced prune of every node with a copy or a standby, and last of the volume itself. Pure.

The controller deletes the record once it has the result.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.remedies import FORCE
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.engine.copies import keep_snapshots
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.kinds import prune
from swarm_agent.data.map import data_map, managed


def plan_removal(planner: OperationPlanner, volume: ManagedVolume, *, force: bool) -> list[ManagedVolume]:
    users = [user.name for user in data_map.list_users(planner.view, volume.id)]
    users = users or [task.name for task in managed.list_tasks(planner.view, volume)]
    if users:
        raise FailedPrecondition(f"volume {volume.id} is in use by {', '.join(users)}").with_cause(
            Cause.IN_USE
        )
    if not force:
        raise FailedPrecondition(
            f"this deletes volume {volume.id} with its standbys and kept copies: {FORCE}"
        ).with_cause(Cause.DELETES_DATA, FORCE)
    others = {copy.node_id for copy in volume.copies} | {standby.node_id for standby in volume.standbys}
    nodes = [*sorted(others - {volume.owner}), volume.owner]
    begun = prune.begin_on_each(planner, REMOVE, volume, nodes, force=True)
    return begun or [REMOVE.finish(volume, planner.build(REMOVE), planner.now)]


class RemoveKind(OperationKind):
    name = "remove"
    steps = ("prune",)

    def build_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep
    ) -> VolumeStep:
        step = prune.build_deletion(volume, operation, step)
        return replace(step, names=(*step.names, volume.id)) if operation.target == volume.owner else step

    def complete_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        standbys = tuple(standby for standby in volume.standbys if standby.node_id != operation.target)
        return prune.complete_node(replace(volume, standbys=standbys), operation)

    def record_failure(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        """The node's snapshot may be gone, so a failover cannot rely on it."""
        standbys = (
            replace(standby, epoch=0) if standby.node_id == operation.target else standby
            for standby in volume.standbys
        )
        return replace(keep_snapshots(volume, now, operation.target), standbys=tuple(standbys)), operation


REMOVE = RemoveKind()
