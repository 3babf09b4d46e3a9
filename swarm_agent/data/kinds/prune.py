"""A prune: the nodes delete their kept copies of a volume, one node after another. Pure.

Without force, it deletes only copies from which the owner's data descends. It ends if the owner is lost, or
if a task uses one of the copies.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.remedies import FORCE
from swarm_agent.core.objects.stored.volume_records import KeptCopy, ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.engine import planning
from swarm_agent.data.engine.copies import is_superseded
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.map import managed


def plan_prune(
    planner: OperationPlanner, volume: ManagedVolume, node_id: str, *, force: bool
) -> list[ManagedVolume]:
    """Delete the copies on a node; with "", on all."""
    view = planner.view
    planner.check_source(volume, "")  # otherwise a kept copy may be the only one
    copies = [copy for copy in volume.copies if node_id in ("", copy.node_id)]
    if not node_id:  # the leftovers on a node that is down must not block the rest
        copies = [copy for copy in copies if copy.id or not lost_node(view.nodes.get(copy.node_id))]
    pruned = [copy for copy in copies if force or is_superseded(copy)]
    if error := managed.find_copy_user(view, volume, pruned):
        raise FailedPrecondition(error)
    if copies and not pruned:
        names = ", ".join(
            f"{copy.name or 'a snapshot'} on {managed.get_hostname(view, copy.node_id)}" for copy in copies
        )
        raise FailedPrecondition(
            f"{names} may have data that the current copy lacks: {FORCE} to delete it"
        ).with_cause(Cause.DELETES_DATA, FORCE)
    return begin_on_each(planner, PRUNE, volume, [copy.node_id for copy in pruned], force=force)


def begin_on_each(
    planner: OperationPlanner,
    kind: OperationKind,
    volume: ManagedVolume,
    node_ids: Iterable[str],
    *,
    force: bool,
) -> list[ManagedVolume]:
    """Begin an operation that visits these nodes in turn. Returns no record if all have left the swarm."""
    nodes = list(filter(None, map(planner.view.nodes.get, dict.fromkeys(node_ids))))
    if not nodes:
        return []
    for node in nodes:
        planning.check_tool(node, "")
    remaining = tuple(node.id for node in nodes[1:])
    return [planner.begin(kind, volume, target=nodes[0].id, remaining=remaining, forced=force)]


def list_pruned(volume: ManagedVolume, operation: VolumeOperation) -> list[KeptCopy]:
    """Return the copies that the current step deletes."""
    here = (copy for copy in volume.copies if copy.node_id == operation.target)
    return [copy for copy in here if operation.forced or is_superseded(copy)]


def list_all_pruned(volume: ManagedVolume, operation: VolumeOperation) -> list[KeptCopy]:
    """Return the copies that an operation which has just begun deletes on all its nodes."""
    steps = (replace(operation, target=node_id) for node_id in (operation.target, *operation.remaining))
    return [copy for step in steps for copy in list_pruned(volume, step)]


def build_deletion(
    volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep, needed: Iterable[int] = ()
) -> VolumeStep:
    """Name the Docker volumes to delete, and the snapshots that stay: the kept ones and the ``needed``."""
    pruned = list_pruned(volume, operation)
    kept = {*needed, *(copy.snapshot for copy in volume.copies if copy.node_id == operation.target)}
    kept -= {0, *(copy.snapshot for copy in pruned)}
    return replace(step, names=tuple(copy.name for copy in pruned if copy.name), retain=tuple(sorted(kept)))


def complete_node(volume: ManagedVolume, operation: VolumeOperation) -> Member:
    """Forget the deleted copies, and repeat the step on the next node."""
    pruned = list_pruned(volume, operation)
    volume = replace(volume, copies=tuple(copy for copy in volume.copies if copy not in pruned))
    if remaining := operation.remaining:
        operation = replace(
            operation, steps=(*operation.steps, "prune"), target=remaining[0], remaining=remaining[1:]
        )
    return volume, operation


class PruneKind(OperationKind):
    name = "prune"
    steps = ("prune",)

    def allows_replication(self, volume: ManagedVolume, operation: VolumeOperation, node_id: str) -> bool:
        """Allow a replication unless the prune is deleting snapshots on its source or its target."""
        return operation.target not in (node_id, volume.owner)

    def build_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep
    ) -> VolumeStep:
        replicates = operation.target in (volume.owner, *(standby.node_id for standby in volume.standbys))
        return build_deletion(volume, operation, step, step.retain if replicates else ())

    def find_obstacle(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
        if not operation.done and managed.is_lost(view, volume):
            return managed.format_location(view, volume)  # a kept copy may be the only one now
        error = super().find_obstacle(view, volume, operation)
        if error or operation.done:
            return error
        return managed.find_copy_user(view, volume, list_pruned(volume, operation))

    def complete_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        return complete_node(volume, operation)


PRUNE = PruneKind()
