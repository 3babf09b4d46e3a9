"""A move: the volumes of a group go to another node with all their writes. Pure.

1. ``check``, ``image`` and ``copy`` prepare the target while the tasks run.
2. ``stop`` and ``seal`` end the writes, ``sync`` sends the rest, and ``activate`` installs the copy.
3. The target becomes the owner in one write. The source keeps its copy.
4. If a task was running, ``start`` waits for its successor. If that never starts, the move takes the steps
   ``RETURN``, after which the source is the owner again.
"""

from __future__ import annotations

import shlex
from typing import ClassVar

from msgspec.structs import replace

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volumes import has_copy
from swarm_agent.core.store import View
from swarm_agent.data.engine import handover, planning
from swarm_agent.data.engine.copies import find_displaced, keep_remains
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.failover import left_directories
from swarm_agent.data.kinds import arrival
from swarm_agent.data.map import data_map, followers, managed, other_copies

RETURN = ("stop", "seal", "return")
_NOT_STARTED = "the task did not start in time"


def plan_move(
    planner: OperationPlanner, volume: ManagedVolume, target: Node, *, leaves_directories: bool = False
) -> list[ManagedVolume]:
    view = planner.view
    if volume.owner == target.id:
        planning.check_idle(volume)
        return []
    group = followers.list_moving(view, volume, target, planner.load)
    for other in filter(None, map(view.volumes.get, data_map.list_group(view, volume.id))):
        planning.check_idle(other)  # also a new one, which is being created on the source
    fields: dict[str, object] = {"target": target.id}
    if any(task.ready for member in group for task in arrival.list_writer_tasks(view, member)):
        fields |= {"steps": (*MOVE.steps, "start"), "source": volume.owner}
    changed = []
    for member in group:
        _check_movable(planner, member, target)
        existing = planning.classify_existing(member, target)
        if existing == "fail" and has_copy(target, member.id):
            raise FailedPrecondition(_describe_namesake(view, member.id, target))
        changed.append(planner.begin(MOVE, member, existing=existing, **fields))
    users = data_map.list_group_users(view, [member.id for member in group])
    if misfit := planner.describe_refusal(users, target):
        raise FailedPrecondition(misfit)
    if not leaves_directories:
        _check_directories(view, group)
    return changed


def plan_evacuation(planner: OperationPlanner, volume: ManagedVolume) -> list[ManagedVolume]:
    """Move to the best node that accepts it. The target of a move that has just failed comes last."""
    tool, last = _get_tool(volume), volume.results.get(MOVE.name)
    planner.check_source(volume, tool)
    error = FailedPrecondition(f"no other active node has {tool} and can run its tasks")
    for node in planner.list_candidates(volume.id, tool, failed=last.target if last and last.error else ""):
        try:
            return plan_move(planner, volume, node)
        except FailedPrecondition as refusal:
            error = refusal
    raise error


def _get_tool(volume: ManagedVolume) -> str:
    return "btrfs" if volume.replicated else "rsync"


def _check_movable(planner: OperationPlanner, volume: ManagedVolume, target: Node) -> None:
    if path := managed.find_host_path(planner.view, volume.id):
        raise FailedPrecondition(f"host path {path} cannot be moved: back it up, and restore it with --node")
    planning.check_followers(data_map.list_writers(planner.view, volume.id), volume.id)
    planner.check_source(volume, _get_tool(volume))
    planner.check_plain(volume)
    planner.check_target(volume, target, _get_tool(volume))


def _check_directories(view: View, moved: list[ManagedVolume]) -> None:
    """Refuse to take a task off a host directory that it waits for, unless its service has opted it out."""
    if (claim := left_directories.find_left(view, moved)) is None:
        return
    is_followed = left_directories.is_followed(view, moved)
    label = f"no-standby={claim.volume}" if is_followed else "volume-affinity=prefer during the move"
    raise FailedPrecondition(
        f"{claim.service} also writes to host path {claim.volume} on {claim.current.hostname}, which cannot "
        "move: copy that directory to the other node yourself, and give the service the label "
        f"{PREFIX}{label}"
    )


def _describe_namesake(view: View, name: str, node: Node) -> str:
    """Why a volume cannot move to a node that has one of its name, which may hold the task's earlier data."""
    host = node.description.hostname
    if node.id in other_copies.list_nodes(view, name, "left"):
        return (
            f"node {host} has earlier data of volume {name}, which the current copy lacks. Choose another "
            f"node, or return to that data with swarmctl volume use {shlex.quote(name)} {shlex.quote(host)}"
        )
    was_moved = (volume := view.volumes.get(name)) is not None and volume.epoch > 1
    doubt = ", or an earlier copy that the swarm has not recorded" if was_moved else ""
    return (
        f"node {host} already has an unrelated volume named {name}{doubt}. Choose another node. If nobody "
        "needs that volume's data, you can instead delete it there with docker volume rm"
    )


def has_moved(operation: VolumeOperation) -> bool:
    """Whether a move has changed the owner, and only waits for its task or takes it back."""
    return operation.steps[:1] == ("start",) or operation.steps[-1:] == ("return",)


class MoveKind(OperationKind):
    name = "move"
    steps: ClassVar[tuple[str, ...]] = ("check", "image", "copy", "stop", "seal", "sync", "activate")

    def allows_replication(self, volume: ManagedVolume, operation: VolumeOperation, node_id: str) -> bool:
        is_involved = node_id == operation.target or (has_moved(operation) and node_id == operation.source)
        return not operation.holds and not is_involved

    def describe_timeout(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
        if operation.steps[0] == "start":
            return _find_start_error(view, volume, operation) or "the task did not become healthy in time"
        return super().describe_timeout(view, volume, operation)

    def find_obstacle(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
        if operation.steps[0] == "start":
            return "" if arrival.has_arrived(view, volume) else _find_start_error(view, volume, operation)
        target = view.nodes.get(operation.target)
        if target and not has_moved(operation) and (target.departure or managed.is_evacuating(target)):
            why = "is leaving the swarm" if target.departure else "was drained"
            return f"node {managed.get_hostname(view, operation.target)} {why}"
        return super().find_obstacle(view, volume, operation)

    def is_step_complete(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> bool:
        if operation.steps[0] == "start":
            return arrival.has_arrived(view, volume)
        return operation.steps[0] == "return" or super().is_step_complete(view, volume, operation)

    def install(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> ManagedVolume:
        displaced = find_displaced(view, volume, operation, now)
        return handover.hand_over(
            view,
            volume,
            operation.target,
            now,
            is_complete=True,
            snapshot=operation.snapshot,
            replicated_at=now,
            displaced=displaced,
        )

    def end_step(self, view: View, members: list[Member], error: str, now: int) -> list[ManagedVolume]:
        """A task that never started goes back to the source, while that copy is the same as the owner's."""
        first = members[0][1]
        step = first.steps[0]
        if step != "return" and not (step == "start" and error):
            return super().end_step(view, members, error, now)
        can_return = not lost_node(view.nodes.get(first.target)) and all(
            not operation.error and arrival.can_return(view, volume, operation)
            for volume, operation in members
        )
        if can_return and step == "start":
            return [self.enter(*member, RETURN, now) for member in members]
        cause = next(filter(None, (arrival.find_failure(view, *member) for member in members)), _NOT_STARTED)
        if can_return:
            return [self._return(view, *member, cause, now) for member in members]
        return super().end_step(view, members, error or cause, now)

    def _return(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, cause: str, now: int
    ) -> ManagedVolume:
        """Make the source the owner again. The target's copy is protected in case a start went unreported."""
        returned = handover.hand_over(view, volume, operation.source, now, is_complete=False)
        error = f"start on {volume.hostname}: {cause}; it has returned to {returned.hostname}"
        return self.finish(returned, replace(operation, error=error), now)

    def record_failure(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        if not has_moved(operation):
            return keep_remains(view, volume, operation, now, is_owners_data=True), operation
        error = (
            f"start on {volume.hostname}: {operation.error}. The volume stays there. To move it back, run "
            f"swarmctl volume move {volume.id} {shlex.quote(managed.get_hostname(view, operation.source))}"
        )
        return volume, replace(operation, error=error)

    def has_interrupted(self, volume: ManagedVolume, result: VolumeOperation) -> bool:
        return has_moved(result) or super().has_interrupted(volume, result)

    def update_related(
        self, tx: Transaction, old: ManagedVolume, new: ManagedVolume, operation: VolumeOperation
    ) -> None:
        if new.epoch != old.epoch or not has_moved(operation):
            handover.update_claims(tx, old, new)


MOVE = MoveKind()


def _find_start_error(view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
    if lost_node(view.nodes.get(volume.owner)):
        return "the node is unavailable"
    if managed.is_missing(view, volume):
        return "the volume was deleted"
    return arrival.find_failure(view, volume, operation)
