"""An adoption: the owner puts a volume into its btrfs pool, from where it can be replicated. Pure.

- A volume with data is copied while its tasks run, and once more after they have stopped (``STAGED``).
- A new one is created in the pool.
- After ``docker volume rm``, the subvolume that has remained gets a Docker volume again (``REATTACH``).

The data stays the same, so each volume of a group may have its own result.
"""

from __future__ import annotations

import contextlib

from msgspec.structs import replace

from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.errors import UserError
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.engine import handover, operations
from swarm_agent.data.engine.copies import find_displaced, keep_remains
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.engine.steps import TRANSFERS
from swarm_agent.data.map import data_map

STAGED = ("check", "copy", "stop", "seal", "sync", "adopt")
REATTACH = ("stop", "reattach")


def plan_adoption(planner: OperationPlanner, volume: ManagedVolume) -> list[ManagedVolume]:
    """Take the group's other volumes along, so that each task is stopped once. After a failure, take none."""
    view, changed = planner.view, [_begin(planner, volume)]
    is_joint = volume.epoch and not _has_tried(volume)
    for name in data_map.list_group(view, volume.id)[1:] if is_joint else ():
        with contextlib.suppress(UserError):  # its own attempt reports the cause
            other = planner.load(name)
            is_due = other.epoch and not (other.replicated or _has_tried(other) or lookups.is_waiting(other))
            if is_due and other.owner == volume.owner and data_map.wants_standbys(view, name):
                changed.append(_begin(planner, other))
    return changed


def _has_tried(volume: ManagedVolume) -> bool:
    """Return whether an adoption has failed after it began. A refusal has no steps."""
    last = volume.results.get(ADOPT.name)
    return last is not None and bool(last.steps)


def _begin(planner: OperationPlanner, volume: ManagedVolume) -> ManagedVolume:
    if volume.epoch:
        planner.check_source(volume, "btrfs")
        planner.check_plain(volume)
    steps = STAGED if volume.epoch else ADOPT.steps
    return planner.begin(ADOPT, volume, target=volume.owner, steps=steps, existing="keep")


def plan_reattachment(planner: OperationPlanner, volume: ManagedVolume) -> ManagedVolume:
    return ADOPT.begin(volume, planner.build(ADOPT, target=volume.owner, steps=REATTACH), planner.now)


def _is_opted_out(view: View, volume: ManagedVolume, operation: VolumeOperation) -> bool:
    """Return whether a volume is being copied although no service asks for its standbys any longer."""
    return "adopt" in operation.steps and bool(volume.epoch) and not data_map.wants_standbys(view, volume.id)


class AdoptKind(OperationKind):
    name = "adopt"
    steps = ("check", "stop", "seal", "adopt")

    def build_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep
    ) -> VolumeStep:
        if step.action in TRANSFERS:  # it has no peer
            return replace(step, action="stage", final=step.action == "sync")
        return step

    def find_obstacle(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
        if _is_opted_out(view, volume, operation):
            return operations.CANCELLED
        return super().find_obstacle(view, volume, operation)

    def list_leaving(self, view: View, members: list[Member], *, must_complete: bool) -> list[Member]:
        if must_complete:
            is_done = all(operation.done for _, operation in members)
            return (
                [] if is_done else [(volume, operation) for volume, operation in members if operation.error]
            )
        leaving = [
            (volume, replace(operation, error=operations.CANCELLED))
            for volume, operation in members
            if _is_opted_out(view, volume, operation)
        ]
        return leaving if len(leaving) < len(members) else []

    def complete_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        if operation.steps[0] == "reattach":
            return self.install(view, volume, operation, now), operation
        return super().complete_step(view, volume, operation, now)

    def install(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> ManagedVolume:
        displaced = find_displaced(view, volume, operation, now)
        original = displaced and replace(displaced, reason="moved")
        volume = handover.hand_over(
            view,
            volume,
            operation.target,
            now,
            is_complete=False,
            snapshot=operation.snapshot,
            displaced=original,
        )
        return replace(volume, replicated=True)

    def record_failure(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        if volume.epoch and "reattach" not in operation.steps:  # otherwise nothing was copied
            volume = keep_remains(view, volume, operation, now, is_owners_data=True)
        return volume, operation

    def update_related(
        self, tx: Transaction, old: ManagedVolume, new: ManagedVolume, operation: VolumeOperation
    ) -> None:
        handover.update_claims(tx, old, new, is_in_place=True)


ADOPT = AdoptKind()
