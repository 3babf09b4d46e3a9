"""The state machine of an operation on one volume, and the rules in which the kinds differ. Pure.

``begin`` enters the first step, and ``apply_report`` stores a node's result. The controller then asks
``find_error`` and ``is_step_complete``, and ends the step with ``advance`` or the operation with ``abort``.
"""

from __future__ import annotations

from typing import ClassVar, final

from msgspec.structs import replace

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.stored.loss_records import VolumeLoss
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import outside_data
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.engine.steps import TRANSFERS, compute_deadline, find_retired, get_rule
from swarm_agent.data.failover import standby_pools
from swarm_agent.data.map import managed


class OperationKind:
    """A kind overrides the rules in which it differs. The methods marked as final are the same for all."""

    name: ClassVar[str]  # as in ``VolumeOperation.kind``
    steps: ClassVar[tuple[str, ...]]  # unless its plan chooses others
    waits_for_migrations: ClassVar[bool] = True  # the step ``stop`` lets them end
    has_schedule: ClassVar[bool] = False  # which then also decides when a failed one is repeated

    # --- entering a step ---

    @final
    def begin(self, volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
        return self.enter(volume, replace(operation, started_at=now), operation.steps or self.steps, now)

    @final
    def enter(
        self, volume: ManagedVolume, operation: VolumeOperation, steps: tuple[str, ...], now: int
    ) -> ManagedVolume:
        """Begin the first of these steps, with its hold, its deadline and the number of its snapshot."""
        # the first volume's step takes the snapshots of all
        is_done = steps[0] == "snapshot" and volume.id != operation.group[0]
        volume, operation = self.prepare_step(volume, replace(operation, steps=steps, done=is_done), now)
        hold = get_rule(operation).hold
        holds = operation.holds if hold == "unchanged" else hold == "begins"
        operation = replace(operation, holds=holds, deadline=self.compute_deadline(operation, now))
        if operation.group:
            volume = replace(volume, last_snapshot=max(operation.snapshot, volume.last_snapshot))
        elif volume.replicated and self.takes_snapshot(operation):
            volume = replace(volume, last_snapshot=max(now, volume.last_snapshot + 1))
            operation = replace(operation, snapshot=volume.last_snapshot, parent=operation.snapshot)
        if steps[0] in TRANSFERS:
            volume = standby_pools.record_offer(volume, operation.target, operation.snapshot)
        volume = operations.update(volume, operation)
        for other in volume.replications if volume.operation is operation else ():
            if not self.allows_replication(volume, operation, other.target):
                volume = operations.drop(volume, other)
        return volume

    def prepare_step(self, volume: ManagedVolume, operation: VolumeOperation, now: int) -> Member:
        """Return the records with which the current step begins."""
        return volume, operation

    def compute_deadline(self, operation: VolumeOperation, now: int) -> int:
        return compute_deadline(operation, now)

    def takes_snapshot(self, operation: VolumeOperation) -> bool:
        """Return whether the current step reads a replicated volume from a new snapshot."""
        return operation.steps[0] in TRANSFERS

    def allows_replication(self, volume: ManagedVolume, operation: VolumeOperation, node_id: str) -> bool:
        """Return whether the volume may be replicated to a node during the current step."""
        return False

    # --- the node's part ---

    def build_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep
    ) -> VolumeStep:
        """Return the step for the node, with what only this kind adds to it."""
        return step

    @final
    def apply_report(
        self,
        view: View,
        volume: ManagedVolume,
        operation: VolumeOperation,
        node_id: str,
        report: VolumeReport,
        now: int,
    ) -> ManagedVolume:
        """Store the current step's result. Only its executor completes it, but the owner can fail it too."""
        executes = node_id == operations.get_executor(volume, operation)
        is_fatal = not self.is_optional(operation) if executes else node_id == volume.owner
        if report.error and is_fatal:
            error = f"{operation.steps[0]} on {managed.get_hostname(view, node_id)}: {report.error}"
            return operations.update(volume, replace(operation, error=error))
        if not executes or not (report.done or report.error):
            return volume
        done = replace(operation, done=True, size=max(operation.size, report.total))
        return operations.update(*self.record_report(view, volume, done, report, now))

    def is_optional(self, operation: VolumeOperation) -> bool:
        """Return whether the operation continues if the current step fails."""
        return False

    def record_report(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport, now: int
    ) -> Member:
        """Return the records with the findings of a completed step. An error in them ends the operation."""
        return outside_data.apply_check(view, volume, operation, report)

    # --- judging the step ---

    @final
    def find_error(self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int) -> str:
        """Return why the operation has to be abandoned; "" if it can continue."""
        if operation.error:
            return operation.error
        if step := find_retired(operation):
            return f"an earlier release began this operation, and its step {step} no longer exists"
        if operations.is_irrevocable(volume, operation) and view.nodes.get(volume.owner) is not None:
            return ""
        is_overdue = operations.get_deadline(view, volume, operation) <= now
        if is_overdue and not self.is_step_complete(view, volume, operation):
            return self.describe_timeout(view, volume, operation)
        return self.find_obstacle(view, volume, operation)

    def describe_timeout(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
        host = managed.get_hostname(view, operations.get_executor(volume, operation))
        return f"{operation.steps[0]} on {host} timed out: check its engine and its disk"

    def find_obstacle(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
        """Return why the remaining steps cannot succeed, or "". Every kind needs the nodes that run them."""
        needed = [operation.target]
        if not {"seal", *TRANSFERS}.isdisjoint(operation.steps):
            needed.append(volume.owner)
        for node_id in needed:
            if lost_node(view.nodes.get(node_id)):
                return f"{operation.steps[0]}: node {managed.get_hostname(view, node_id)} is unavailable"
        return ""

    def is_step_complete(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> bool:
        if operation.steps[0] != "stop":
            return operation.done
        is_off = not self.needs_fence(operation) and bool(lost_node(view.nodes.get(volume.owner)))
        return is_off or managed.is_stopped(view, volume)

    def needs_fence(self, operation: VolumeOperation) -> bool:
        """Return whether the step ``stop`` needs proof that the tasks of a lost owner have ended."""
        return not operation.forced

    # --- ending the step ---

    @final
    def advance(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> ManagedVolume:
        """Return the record after the current step has succeeded."""
        volume, operation = self.complete_step(view, volume, operation, now)
        if operation.steps[1:]:
            return self.enter(volume, operation, operation.steps[1:], now)
        return self.finish(volume, replace(operation, steps=()), now)

    def complete_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        """Return the records with what the current step has changed."""
        if get_rule(operation).installs:
            return self.install(view, volume, operation, now), operation
        return volume, operation

    def install(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> ManagedVolume:
        """Return the record once the target has installed the data. It is the result of ``hand_over``."""
        raise NotImplementedError(f"{self.name} installs no data")

    @final
    def abort(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, error: str, now: int
    ) -> ManagedVolume:
        """Return the record after a failure."""
        operation = replace(operation, error=error)
        if operations.is_irrevocable(volume, operation) and operation.done:
            volume = self.install(view, volume, operation, now)  # only the rest of its group was given up
        else:
            volume, operation = self.record_failure(view, volume, operation, now)
        return self.finish(volume, operation, now)

    def record_failure(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        """Return the records with what the failed operation may have left behind."""
        return volume, operation

    def finish(self, volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
        """Remove the operation from the record, and store its result."""
        return operations.store_result(volume, operation, now)

    def complete_loss(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, loss: VolumeLoss
    ) -> VolumeLoss:
        """Add what the data continues from, if the operation replaces that of a lost owner."""
        return loss

    def has_interrupted(self, volume: ManagedVolume, result: VolumeOperation) -> bool:
        """Return whether a failed attempt has stopped a service, so that the next one has to wait longer."""
        return bool(result.holds and volume.epoch)

    # --- the volumes of one operation together ---

    def list_leaving(self, view: View, members: list[Member], *, must_complete: bool) -> list[Member]:
        """Return the members that fail without the others, each with its error."""
        return []

    def describe_group_error(self, members: list[Member], failed: ManagedVolume, error: str) -> str:
        """Return the error that all members get for that of one."""
        return error

    def end_step(self, view: View, members: list[Member], error: str, now: int) -> list[ManagedVolume]:
        """Return each member's record once all have completed the step, or one has failed."""
        if error:
            return [self.abort(view, *member, error, now) for member in members]
        return [self.advance(view, *member, now) for member in members]

    def update_related(
        self, tx: Transaction, old: ManagedVolume, new: ManagedVolume, operation: VolumeOperation
    ) -> None:
        """Write the other records that change together with a volume's at the end of a step."""
