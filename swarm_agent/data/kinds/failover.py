"""A failover: a standby's last snapshot becomes the volume, without the owner's help. Pure.

``data.failover.rules`` decides whether there is an outage, and when an automatic failover begins.

1. The plan chooses the best standby. It refuses a larger loss than the accepted one, and an owner whose
   tasks may still write. An automatic one also refuses whatever ``data.failover.readiness`` waits for.
2. An automatic failover begins with ``image``, because the standby's report can be an hour old.
3. ``stop`` waits until the group's tasks on the owner have ended or are fenced. They are held from the start.
4. ``activate`` has the standby install the snapshot. A volume that has opted out of standbys starts empty.
5. The standby becomes the owner in one write. Every copy that may have later writes is kept as diverged.

If the owner is back before that write, the data stays there. The failover does not wait for its tasks.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.remedies import SetOption
from swarm_agent.core.objects.stored.loss_records import VolumeLoss
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation, VolumeStandby
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import replacements
from swarm_agent.data.departures import finality
from swarm_agent.data.engine import handover, operations, planning
from swarm_agent.data.engine.copies import find_displaced, keep_remains, mark_diverged, protect_copies
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.failover import readiness, rules, standby_ranking, writes
from swarm_agent.data.map import data_map, followers, managed
from swarm_agent.data.placement import fit
from swarm_agent.shared.durations import duration_text


def plan_failover(
    planner: OperationPlanner, volume: ManagedVolume, node_id: str, max_loss: int, *, force: bool = False
) -> list[ManagedVolume]:
    """Fail the volume's group over to a node; with "", to the best standby."""
    view = planner.view
    unit = managed.list_unit(view, volume)
    if rules.find_outage(view, volume) is None:
        raise FailedPrecondition(
            f"volume {volume.id} needs no failover, because it is available on {volume.hostname}. To "
            "move it without losing data, use swarmctl volume move"
        )
    volume = max(unit, key=lambda member: member.lost_at)
    standby = _choose_standby(planner, volume, unit, node_id, max_loss)
    target = planner.usage.rows[standby.node_id]
    _check_standby(planner, volume, target)
    loss = writes.estimate_loss(view, volume, standby, planner.now)
    if loss > max_loss:
        stated = duration_text(writes.forecast_loss(view, volume, standby, planner.now))
        remedy = SetOption("accept_loss", stated)
        raise FailedPrecondition(
            f"the standby on {target.description.hostname} may lack {stated} of writes: to confirm, {remedy}"
        ).with_cause(Cause.DELETES_DATA, remedy)
    for member in unit:
        planner.check_fenced(member, force=force)
    emptied = followers.list_emptied(view, volume)
    # Without the hold, a writer could start again on a broken owner during the first step.
    common: dict[str, object] = {"target": target.id, "forced": force, "holds": True}
    if planner.automatic:
        common["steps"] = ("image", *FAILOVER.steps)
    promoted = [
        planner.begin(
            FAILOVER,
            member,
            former_owner=volume.owner,
            snapshot=standby.snapshot,
            loss=loss,
            may_lose_more=writes.may_continue(view, member),
            existing="replace" if planning.classify_existing(member, target) == "replace" else "keep",
            **common,
        )
        for member in unit
    ]
    # without a snapshot, the target installs an empty volume
    return promoted + [planner.begin(FAILOVER, other, existing="keep", **common) for other in emptied]


def _choose_standby(
    planner: OperationPlanner,
    volume: ManagedVolume,
    unit: Sequence[ManagedVolume],
    node_id: str,
    max_loss: int,
) -> VolumeStandby:
    view = planner.view
    ranked = standby_ranking.rank_standbys(view, volume, planner.usage, max_loss=max_loss, now=planner.now)
    if planner.automatic:
        within = (one for one in ranked if writes.estimate_loss(view, volume, one, planner.now) <= max_loss)
        ready = (one for one in within if not _find_misfit(planner, volume, planner.usage.rows[one.node_id]))
        node_id = node_id or next((one.node_id for one in ready), "")
    for standby in ranked:
        if node_id in ("", standby.node_id):
            return standby
    where = f" on {managed.get_hostname(view, node_id)}" if node_id else ""
    whole = f" of {' and '.join(member.id for member in unit)} from one instant" if unit[1:] else ""
    raise FailedPrecondition(f"volume {volume.id} has no available standby with a snapshot{whole}{where}")


def _find_misfit(planner: OperationPlanner, volume: ManagedVolume, node: Node) -> fit.Misfit | None:
    """Return what rules a standby out. An image that it has not reported is left to the step ``image``."""
    least = fit.MisfitKind.UNCHECKED if planner.automatic else fit.MisfitKind.REFUSED
    misfit = standby_ranking.find_group_misfit(planner.view, planner.usage, volume.id, node)
    return misfit if misfit is not None and misfit.kind >= least else None


def _check_standby(planner: OperationPlanner, volume: ManagedVolume, node: Node) -> None:
    planning.check_tool(node, "btrfs")
    if planner.automatic and (directory := readiness.describe_directory(planner.view, volume)):
        raise FailedPrecondition(directory)
    if misfit := _find_misfit(planner, volume, node):
        raise FailedPrecondition(misfit.text)


class FailoverKind(OperationKind):
    name = "failover"
    steps = ("stop", "activate")
    waits_for_migrations = False

    def build_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep
    ) -> VolumeStep:
        """The step ``image`` asks only for the images of tasks that will start, and refreshes no tag."""
        if operation.steps[0] != "image":
            return step
        services = (user.service for user in data_map.list_users(view, volume.id))
        needed = {image for one in services if fit.runs_tasks(one) for image in fit.list_images(view, one)}
        images = {image: logins for image, logins in step.other_images.items() if image in needed}
        return replace(step, image="", logins=(), writer=None, other_images=images)

    def find_obstacle(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
        if all(rules.is_owner_back(view, member) for member, _ in operations.list_group(view, volume)):
            return f"node {volume.hostname} is back with the current data"
        return super().find_obstacle(view, volume, operation)

    def needs_fence(self, operation: VolumeOperation) -> bool:
        """The owner's copy of a volume without standbys is given up, so its writers need no fence."""
        return super().needs_fence(operation) and bool(operation.snapshot)

    def is_step_complete(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> bool:
        return super().is_step_complete(view, volume, operation) and not finality.is_awaited(
            view, volume, operation
        )

    def install(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> ManagedVolume:
        snapshot = operation.snapshot
        is_complete = writes.is_final(view, volume, snapshot)
        first = volume.diverged_since or volume.results.get(self.name, operation).snapshot
        volume = replacements.record_failover(volume, operation, now)
        if not snapshot:  # it starts empty
            volume = mark_diverged(volume)
        displaced = find_displaced(view, volume, operation, now)
        # the standby may be older than the source of the last move
        volume = replace(protect_copies(volume, since=snapshot), diverged_since=first or snapshot)
        return handover.hand_over(
            view,
            volume,
            operation.target,
            now,
            is_complete=is_complete,
            snapshot=snapshot,
            displaced=displaced,
        )

    def record_failure(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        """A standby that has failed in its own step comes last in the next attempt."""
        step = operation.steps[0]
        if step != "image":
            volume = keep_remains(view, volume, operation, now, is_owners_data=True)
        if step == "stop" or (step == "image" and rules.is_owner_back(view, volume)):
            return volume, operation
        standbys = (
            replace(standby, attempted_at=now, error=operation.error)
            if standby.node_id == operation.target
            else standby
            for standby in volume.standbys
        )
        return replace(volume, standbys=tuple(standbys)), operation

    def complete_loss(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, loss: VolumeLoss
    ) -> VolumeLoss:
        if not operation.snapshot:
            return replace(loss, method="empty")
        until = operation.snapshot + operation.loss
        return replace(loss, saved_at=operation.snapshot, until=until, may_lose_more=operation.may_lose_more)

    def has_interrupted(self, volume: ManagedVolume, result: VolumeOperation) -> bool:
        return False  # the service was down before

    def update_related(
        self, tx: Transaction, old: ManagedVolume, new: ManagedVolume, operation: VolumeOperation
    ) -> None:
        handover.update_claims(tx, old, new)


FAILOVER = FailoverKind()


def get_running_failover(volume: ManagedVolume) -> VolumeOperation | None:
    """Return the volume's failover in progress."""
    operation = volume.operation
    return operation if operation and operation.kind == FAILOVER.name else None
