"""A restore: a backup or a kept copy replaces a volume's data. Pure.

``data.backups.restore`` chooses the backups, and the volumes that are restored together.

1. ``fetch`` or ``clone`` prepares the data on the target while the tasks run, and ``image`` their image.
2. ``stop`` and ``seal`` end the writes, and ``activate`` installs the data.
3. The target becomes the owner in one write. The replaced data and the standbys' snapshots are kept as
   diverged copies, and the record notes the period whose writes are undone.
"""

from __future__ import annotations

from collections.abc import Container, Mapping

from msgspec.structs import replace

from swarm_agent.core.control.scheduler.usage import takes_tasks
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition, NotFound
from swarm_agent.core.objects.labels.backup_scope import is_path_volume
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.remedies import FORCE
from swarm_agent.core.objects.stored.host_name_records import limit_host_names
from swarm_agent.core.objects.stored.loss_records import VolumeLoss
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import (
    BackupRepository,
    KeptCopy,
    ManagedVolume,
    VolumeBackup,
    VolumeOperation,
)
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.objects.volumes import has_copy
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups, outside_data, replacements
from swarm_agent.data.backups.control.credentials import check_secrets
from swarm_agent.data.departures import finality
from swarm_agent.data.engine import handover, operations, planning
from swarm_agent.data.engine.copies import find_displaced, keep_remains, keep_snapshots, mark_diverged
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.failover import writes
from swarm_agent.data.host_names.restores import list_restored
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.map.data_map import PlaceEvidence

MAX_GAPS = 16


def plan_restore(
    planner: OperationPlanner,
    name: str,
    target: Node | None,
    backup: BackupPolicy,
    backup_id: str,
    backup_of: str,
    *,
    force: bool,
    companions: Mapping[str, str] | None = None,
) -> list[ManagedVolume]:
    """Restore a backup. ``companions``: the backup ids of the volumes that are restored with this one."""
    check_secrets(planner.view, backup)
    wanted = {name: (backup_id, backup_of)} | {
        other: (id_, other) for other, id_ in (companions or {}).items()
    }
    placed = []
    for member in wanted:
        volume, target = _load(planner, member, target, "restic")
        if not force and (warning := managed.find_last_standbys(planner.view, volume)):
            refusal = FailedPrecondition(f"{warning}, or {FORCE} to restore the backup instead")
            raise refusal.with_cause(Cause.DELETES_DATA, FORCE)
        _check_restorable(planner, volume, target, wanted, force=force)
        placed.append((volume, target))
    return [
        planner.begin(
            RESTORE,
            volume,
            target=node.id,
            steps=_list_steps(planner.view, volume),
            existing="keep",
            forced=force,
            backup=backup,
            backup_id=wanted[volume.id][0],
            backup_of=wanted[volume.id][1],
        )
        for volume, node in placed
    ]


def plan_copy_restore(
    planner: OperationPlanner, copies: Mapping[str, KeptCopy], *, force: bool
) -> list[ManagedVolume]:
    """Restore each volume from a kept copy, on the node that has it. The copy stays."""
    view, changed = planner.view, []
    for name, copy in copies.items():
        node = view.nodes.get(copy.node_id)
        if node is None:
            raise FailedPrecondition(f"node {managed.get_hostname(view, copy.node_id)} has left the swarm")
        volume, _ = _load(planner, name, node, "rsync")
        if managed.is_lost(view, volume):  # its task waits anyway, and a move can follow
            planner.check_fenced(volume, force=force)
        else:
            _check_restorable(planner, volume, node, copies, force=force)
        steps = ("clone", *_list_steps(view, volume)[1:])
        changed.append(
            planner.begin(
                RESTORE, volume, target=node.id, steps=steps, existing="keep", forced=force, copy=copy
            )
        )
    return changed


def _load(planner: OperationPlanner, name: str, target: Node | None, tool: str) -> tuple[ManagedVolume, Node]:
    """Return the volume's record, which is new if no node has the volume, and the checked target."""
    view = planner.view
    _check_path_known(view, name)
    try:
        volume = planner.load(name, target.id if target and _is_unclaimed_copy(view, name, target) else "")
    except NotFound:
        target = target or _choose_target(planner, name)
        volume = planner.create(name, target.id, epoch=0)
    if volume.lookup and not volume.epoch:  # its owner has only run the lookup
        target = target or _choose_target(planner, name)
        volume = replace(volume, owner=target.id, hostname=managed.get_hostname(view, target.id))
    target = target or _choose_target(planner, name, volume)
    planner.check_target(volume, target, tool)
    planner.check_plain(replace(volume, owner=target.id))
    if volume.replicated:
        planning.check_tool(target, "btrfs")
    return volume, target


def _check_path_known(view: View, name: str) -> None:
    """Only a service's label has the directory. Without it, a restore would fill a Docker volume instead."""
    if is_path_volume(name) and not managed.find_host_path(view, name):
        raise FailedPrecondition(
            f"{name} is a host path, and no service backs it up. Deploy its stack with 0 replicas first, or "
            "restore it as another volume with --backup-of"
        )


def _is_unclaimed_copy(view: View, name: str, node: Node) -> bool:
    return not data_map.list_owners(view, name, PlaceEvidence.STORED) and has_copy(node, name)


def _choose_target(planner: OperationPlanner, name: str, volume: ManagedVolume | None = None) -> Node:
    """Return the node to which the task is bound, even if that is unsuitable, or else the best one."""
    view = planner.view
    owner = view.nodes.get(volume.owner) if volume else None
    nodes = data_map.list_holders(view, data_map.list_group(view, name, "writers")[1:])
    nodes += [owner] if owner and not lost_node(owner) else []
    needs_pool = volume is not None and volume.replicated
    ranked = planner.list_candidates(name, "restic") or planner.list_candidates(name, "restic", [name])
    nodes += [node for node in ranked if not needs_pool or "btrfs" in node.description.volume_tools]
    if nodes:
        return nodes[0]
    users, rows = data_map.list_users(view, name), planner.usage.rows.values()
    equipped = (node for node in rows if takes_tasks(node) and "restic" in node.description.volume_tools)
    if misfit := min(filter(None, (planner.describe_refusal(users, node) for node in equipped)), default=""):
        raise FailedPrecondition(
            f"no node can take volume {name}: {misfit}. Change the service or the node, and repeat"
        )
    tools = "restic and a btrfs pool" if needs_pool else "restic"
    raise FailedPrecondition(f"no active node has {tools} and can run the tasks of volume {name}")


def _check_restorable(
    planner: OperationPlanner, volume: ManagedVolume, target: Node, together: Container[str], *, force: bool
) -> None:
    connected = data_map.list_group(planner.view, volume.id, "writers")[1:]
    siblings = (name for name in connected if name not in together)
    if any(node.id != target.id for node in data_map.list_holders(planner.view, siblings)):
        raise FailedPrecondition(
            f"the service's other volumes are on another node. Restore {volume.id} on that node, and "
            "then move all of them"
        )
    planner.check_fenced(volume, force=force)


def _list_steps(view: View, volume: ManagedVolume) -> tuple[str, ...]:
    """A lost owner cannot seal. Its volume waits instead, to stay in step with the rest of its group."""
    owner = view.nodes.get(volume.owner)
    steps: tuple[str, ...] = RESTORE.steps
    tasks = data_map.list_slot_tasks(view, data_map.list_writers(view, volume.id))
    if not any(task.ready for task in tasks):  # the image only shortens the stop of a running task
        steps = tuple(step for step in steps if step != "image")
    if owner is None or lost_node(owner):
        return tuple("stop" if step == "seal" else step for step in steps)
    planning.check_tool(owner, "")
    return steps


class RestoreKind(OperationKind):
    name = "restore"
    steps = ("fetch", "image", "stop", "seal", "activate")

    def allows_replication(self, volume: ManagedVolume, operation: VolumeOperation, node_id: str) -> bool:
        return not operation.holds and node_id != operation.target

    def build_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep
    ) -> VolumeStep:
        holders = (volume.owner, *(copy.node_id for copy in volume.copies if copy.name == volume.id))
        step = replace(step, is_new_node=operations.get_executor(volume, operation) not in holders)
        if step.action == "clone" and (copy := operation.copy):
            return replace(
                step, snapshot=copy.snapshot, names=(copy.name,), needs_data=not (copy.snapshot or copy.at)
            )
        return step

    def is_optional(self, operation: VolumeOperation) -> bool:
        return operation.steps[0] == "image"  # the data matters even without an image

    def record_report(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport, now: int
    ) -> Member:
        if operation.steps[0] == "check":
            return outside_data.apply_restore_check(view, volume, operation, report)
        if operation.steps[0] == "fetch" and report.backups:
            fetched, names = report.backups[0], limit_host_names(report.host_names)
            volume = _note_fetched(view, volume, operation, fetched)
            operation = replace(operation, restored=backups.summarize(fetched), host_names=names)
        return volume, operation

    def find_obstacle(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
        if operation.source == volume.owner:  # the departure of the lost owner has begun it
            if not lost_node(view.nodes.get(volume.owner)):
                return f"node {volume.hostname} is back with the current data"
            if finality.is_cancelled(view, volume):
                return operations.CANCELLED
        return super().find_obstacle(view, volume, operation)

    def describe_group_error(self, members: list[Member], failed: ManagedVolume, error: str) -> str:
        return f"volume {failed.id}: {error}" if members[1:] and error != operations.CANCELLED else error

    def is_step_complete(self, view: View, volume: ManagedVolume, operation: VolumeOperation) -> bool:
        return super().is_step_complete(view, volume, operation) and not finality.is_awaited(
            view, volume, operation
        )

    def complete_step(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        if operation.steps[0] == "activate":
            operation = replace(operation, written_until=writes.find_end(view, [volume]))
        return super().complete_step(view, volume, operation, now)

    def install(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> ManagedVolume:
        volume = replacements.record_restore(volume, operation, now)
        volume = _record_gap(replace(mark_diverged(keep_snapshots(volume, now)), lookup=None), operation, now)
        displaced = find_displaced(view, volume, operation, now)
        return handover.hand_over(view, volume, operation.target, now, is_complete=False, displaced=displaced)

    def record_failure(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> Member:
        return keep_remains(view, volume, operation, now, is_owners_data=False), operation

    def complete_loss(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, loss: VolumeLoss
    ) -> VolumeLoss:
        """Until a backup is fetched, the last one counts."""
        if operation.copy:
            loss = replace(loss, saved_at=_find_saved_at(volume, operation.copy))
        elif backup := operation.restored or volume.last_backup:
            loss = replace(loss, backup=backup.id, saved_at=backup.at)
        # The writers may have ended long before the node went down, as on a broken owner.
        end = operation.written_until if operation.finished_at else writes.find_end(view, [volume])
        return replace(loss, until=min(loss.until, max(end, loss.saved_at))) if end else loss

    def update_related(
        self, tx: Transaction, old: ManagedVolume, new: ManagedVolume, operation: VolumeOperation
    ) -> None:
        handover.update_claims(tx, old, new)
        if new.epoch != old.epoch:
            for record in list_restored(tx.view, old.id, operation, tx.now):
                tx.put(record)


RESTORE = RestoreKind()


def _note_fetched(
    view: View, volume: ManagedVolume, operation: VolumeOperation, backup: VolumeBackup
) -> ManagedVolume:
    """Record a backup that is newer than the record or in a new location, as after a restore of the swarm."""
    policy, last = managed.find_backup(view, volume.id), volume.last_backup
    location = operation.backup.repository if operation.backup else ""
    if policy is None or policy.repository != location or operation.backup_of != volume.id:
        return volume
    if volume.repository and volume.repository.location != location:
        volume = replace(volume, repository=BackupRepository(location=location), backup_secret="")
    if last and (last.id == backup.id or not last.at < backup.at <= operation.started_at):
        return volume
    at = min(backup.at, operation.started_at)  # a later time would hide failures
    results = {
        kind: result for kind, result in volume.results.items() if kind != "backup" or result.started_at > at
    }
    return replace(volume, last_backup=VolumeBackup(id=backup.id, at=at, size=backup.size), results=results)


def _record_gap(volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    """Note the writes that a restore undoes. The restored data keeps the gaps from before it was saved."""
    copy, backup = operation.copy, operation.restored
    saved_at = (copy.snapshot or copy.at) if copy else backup.at if backup else 0
    if not saved_at:
        return volume
    earlier = (gap for gap in volume.gaps if gap[1] < saved_at)
    return replace(volume, gaps=(*earlier, (saved_at, now))[-MAX_GAPS:])


def _find_saved_at(volume: ManagedVolume, copy: KeptCopy) -> int:
    """Return the time of a copy's data, or 0. Only a move's source was current when it was set aside."""
    is_source = (copy.name, copy.reason) == (volume.id, "moved")
    move = volume.results.get("move")
    if is_source and move and not move.error and move.started_at <= copy.at <= move.finished_at:
        return copy.at
    return copy.snapshot
