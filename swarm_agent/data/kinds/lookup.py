"""A lookup: a node checks whether the repository of a new volume already has backups. Pure.

Its result is the state of the record's ``lookup``, which ``data.backups.restore.lookups`` describes.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.operations import Member


def plan_lookup(volume: ManagedVolume, backup: BackupPolicy, id_: str, now: int) -> ManagedVolume:
    operation = VolumeOperation(id=id_, kind=LOOKUP.name, target=volume.owner, backup=backup, automatic=True)
    return LOOKUP.begin(volume, operation, now)


class LookupKind(OperationKind):
    name = "lookup"
    steps = ("lookup",)

    def build_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep
    ) -> VolumeStep:
        return backups.add_renamed_secret(view, volume, step)

    def record_report(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport, now: int
    ) -> Member:
        return lookups.apply_report(volume, operation, report)[0], operation

    def record_failure(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        return lookups.note_failure(view, volume, operation.error), operation

    def finish(self, volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
        return operations.drop(volume, operation)


LOOKUP = LookupKind()


def dismiss_backups(volume: ManagedVolume) -> ManagedVolume:
    """Return the record once an operator has decided against the backups, even after a failed restore."""
    results = {kind: result for kind, result in volume.results.items() if kind not in ("restore", "backup")}
    running = tuple(operation for operation in volume.operations if operation.kind != LOOKUP.name)
    return replace(lookups.set_state(volume, "none"), results=results, operations=running)
