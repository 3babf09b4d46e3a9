"""The state machine of an operation on a volume: its steps, and what its end changes. Pure.

Ownership changes in a single write after the last step, so a failure at any earlier point leaves the old
owner in charge. See ``docs/design/volumes.md``.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import blake2b

from msgspec.structs import replace

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.stored.host_name_records import limit_host_names
from swarm_agent.core.objects.stored.volume_records import (
    BackupRepository,
    KeptCopy,
    ManagedVolume,
    VolumeBackup,
    VolumeOperation,
    VolumeStandby,
)
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.core.objects.volumes import has_copy
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups, outside_data, verification
from swarm_agent.data.backups.control import retention as backup_retention
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.departures import finality
from swarm_agent.data.engine.steps import compute_deadline, get_rule
from swarm_agent.data.failover import owners, standby_pools, writes
from swarm_agent.data.kinds import arrival, table, verify
from swarm_agent.data.kinds.table import get_kind
from swarm_agent.data.map import data_map, managed

STEPS = {
    "move": ("check", "image", "copy", "stop", "seal", "sync", "activate"),
    "adopt": ("check", "stop", "seal", "adopt"),
    "replicate": ("copy",),
    "failover": ("stop", "activate"),
    "backup": ("check", "stop", "seal", "backup", "forget"),
    "restore": ("fetch", "image", "stop", "seal", "activate"),
    "lookup": ("lookup",),
    "rekey": ("rekey",),
    "prune": ("prune",),
    "remove": ("prune",),
}
STAGED_ADOPTION = ("check", "copy", "stop", "seal", "sync", "adopt")
RETURN = ("stop", "seal", "return")
CANCELLED = verification.CANCELLED
MAX_GAPS = 16
TRANSFERS = ("copy", "sync")
NEW_EPOCH = ("move", "adopt", "failover", "restore")


def get_executor(volume: ManagedVolume, operation: VolumeOperation) -> str:
    """The node whose report completes the current step."""
    return {"target": operation.target, "source": operation.source}.get(
        get_rule(operation).executor, volume.owner
    )


def make_step_id(volume: ManagedVolume, operation: VolumeOperation) -> str:
    digest = blake2b(f"{volume.id}/{operation.target}".encode(), digest_size=6).hexdigest()
    return f"{operation.id}-{volume.epoch}-{operation.steps[0]}-{digest}"


def make_kept_name(volume: ManagedVolume, operation: VolumeOperation) -> str:
    return f"{volume.id[:200]}.kept-{operation.id[:8]}"


def is_irrevocable(volume: ManagedVolume, operation: VolumeOperation) -> bool:
    """Whether the owner's own copy is being replaced. No task may start until the node has reported."""
    return operation.target == volume.owner and get_rule(operation).installs


def has_moved(operation: VolumeOperation) -> bool:
    """Whether a move has changed the owner, and only waits for its task or takes it back."""
    return operation.steps[:1] == ("start",) or operation.steps[-1:] == ("return",)


def list_group(view: View, volume: ManagedVolume) -> list[tuple[ManagedVolume, VolumeOperation]]:
    """The volumes that take each step of this one's operation together, with their operations."""
    if volume.operation is None:
        return []
    id_ = volume.operation.id
    return [
        (v, v.operation) for v in view.volumes.all() if v.operations and v.operation and v.operation.id == id_
    ]


def update(volume: ManagedVolume, operation: VolumeOperation) -> ManagedVolume:
    return replace(volume, operations=(*(o for o in volume.operations if o.id != operation.id), operation))


def drop(volume: ManagedVolume, operation: VolumeOperation) -> ManagedVolume:
    return replace(volume, operations=tuple(o for o in volume.operations if o.id != operation.id))


def plan_set(volumes: Sequence[ManagedVolume], now: int) -> dict[str, object]:
    """The fields of an operation whose step ``snapshot`` covers these volumes."""
    number = max(now, *(volume.last_snapshot + 1 for volume in volumes))
    return {"group": tuple(sorted(volume.id for volume in volumes)), "snapshot": number}


def apply_report(
    view: View, volume: ManagedVolume, node_id: str, report: VolumeReport, *, now: int = 0
) -> ManagedVolume:
    """Record a step's result. One for another step, operation or epoch, or from another node, is ignored."""
    for operation in volume.operations:
        if report.id != make_step_id(volume, operation) or operation.done or operation.error:
            continue
        if table.has_module(operation):
            return get_kind(volume, operation).apply_report(view, volume, operation, node_id, report, now)
        executes = node_id == get_executor(volume, operation)
        if report.error and executes and (operation.kind, operation.steps[0]) == ("restore", "image"):
            return update(volume, replace(operation, done=True))  # the data matters even without an image
        continues = executes and operation.steps[0] == "repair"
        if report.error and (executes or node_id == volume.owner) and not continues:
            error = f"{operation.steps[0]} on {managed.get_hostname(view, node_id)}: {report.error}"
            return update(volume, replace(operation, error=error))
        if executes and (report.done or report.error):
            volume, changed = verification.apply_backup_report(volume, operation, report, now)
            volume = backups.apply_report(volume, changed, report)
            volume, refusal = lookups.apply_report(volume, operation, report)
            volume, changed = outside_data.apply_check(view, volume, changed, report)
            if refusal:
                return update(volume, replace(operation, error=refusal))
            if operation.steps[0] == "fetch" and report.backups:
                volume = _note_fetched(view, volume, operation, report.backups[0])
                restored = backups.summarize(report.backups[0])
                names = limit_host_names(report.host_names)
                changed = replace(changed, restored=restored, host_names=names)
            if report.removed_keys is not None:
                changed = replace(changed, removed_keys=report.removed_keys)
            done = replace(changed, done=True, size=max(operation.size, report.total))
            return update(volume, backup_retention.record_deleted(done, report))
    return volume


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
    backup = replace(backup, at=min(backup.at, operation.started_at))  # a later time would hide failures
    results = {k: r for k, r in volume.results.items() if k != "backup" or r.started_at > backup.at}
    return replace(
        volume, last_backup=VolumeBackup(id=backup.id, at=backup.at, size=backup.size), results=results
    )


def postpone(volume: ManagedVolume, step_id: str, period: int) -> ManagedVolume:
    """Move the deadline of a transfer that has made progress during ``period``."""
    for operation in volume.operations:
        if make_step_id(volume, operation) == step_id and get_rule(operation).renewable:
            return update(volume, replace(operation, deadline=operation.deadline + period))
    return volume


def begin(volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    return _enter(volume, replace(operation, started_at=now), operation.steps or STEPS[operation.kind], now)


def _enter(
    volume: ManagedVolume, operation: VolumeOperation, steps: tuple[str, ...], now: int
) -> ManagedVolume:
    # the first volume's step takes the snapshots of all
    operation = replace(
        operation, steps=steps, done=steps[0] == "snapshot" and volume.id != operation.group[0]
    )
    if verification.is_skipped(volume, operation):
        operation = replace(operation, done=True)
    elif steps[0] == "repair":
        volume = verify.cancel(volume, now, "a backup has begun to repair the repository")
    hold = get_rule(operation).hold
    holds = operation.holds if hold == "unchanged" else hold == "begins"
    operation = replace(operation, holds=holds, deadline=compute_deadline(operation, now))
    from_snapshot = steps[0] == "backup" and operation.backup and operation.backup.consistency == "snapshot"
    if operation.group:
        volume = replace(volume, last_snapshot=max(operation.snapshot, volume.last_snapshot))
    elif volume.replicated and (steps[0] in TRANSFERS or from_snapshot):
        volume = replace(volume, last_snapshot=max(now, volume.last_snapshot + 1))
        operation = replace(operation, snapshot=volume.last_snapshot, parent=operation.snapshot)
    if steps[0] in TRANSFERS:
        volume = standby_pools.record_offer(volume, operation.target, operation.snapshot)
    volume = update(volume, operation)
    kept = (o for o in volume.operations if o.kind != "replicate" or may_replicate(volume, o.target))
    return replace(volume, operations=tuple(kept))


def get_deadline(view: View, volume: ManagedVolume, operation: VolumeOperation) -> int:
    """The deadline of the current step, with the time that its tasks may take to stop."""
    if operation.steps[0] == "stop":
        return operation.deadline + managed.get_stop_period(view, volume)
    return operation.deadline


def may_replicate(volume: ManagedVolume, node_id: str) -> bool:
    operation = volume.operation
    if operation is None or operation.kind in ("backup", "rekey"):
        return True
    if operation.kind == "prune":  # it deletes snapshots on the node that it works on
        return operation.target not in (node_id, volume.owner)
    involved = node_id in (operation.target, operation.source if has_moved(operation) else "")
    return operation.kind in ("move", "restore") and not operation.holds and not involved


def is_opted_out(view: View, volume: ManagedVolume, operation: VolumeOperation) -> bool:
    """Whether a volume is being copied into the pool although no service asks for its standbys any longer."""
    return "adopt" in operation.steps and bool(volume.epoch) and not data_map.wants_standbys(view, volume.id)


def find_error(view: View, volume: ManagedVolume, operation: VolumeOperation, now: int) -> str:
    """Why the operation has to be abandoned; "" if it can continue."""
    if operation.error:
        return operation.error
    if is_irrevocable(volume, operation) and view.nodes.get(volume.owner) is not None:
        return ""
    overdue = get_deadline(view, volume, operation) <= now
    if operation.steps[0] == "start":
        return (
            "" if arrival.has_arrived(view, volume) else _find_start_error(view, volume, operation, overdue)
        )
    if overdue and not is_step_complete(view, volume, operation):
        host = managed.get_hostname(view, get_executor(volume, operation))
        return f"{operation.steps[0]} on {host} timed out: check its engine and its disk"
    if table.has_module(operation):
        return get_kind(volume, operation).find_error(view, volume, operation, now)
    if operation.kind == "prune" and not operation.done and managed.is_lost(view, volume):
        return managed.format_location(view, volume)  # a kept copy may be the only one now
    if operation.kind == "prune" and not operation.done:
        return _find_prune_error(view, volume, operation)
    if operation.kind == "replicate" and operation.done:
        return ""
    if is_opted_out(view, volume, operation):
        return CANCELLED
    target = view.nodes.get(operation.target) if operation.kind == "move" else None
    if target and not has_moved(operation) and (target.departure or managed.is_evacuating(target)):
        why = "is leaving the swarm" if target.departure else "was drained"
        return f"node {managed.get_hostname(view, operation.target)} {why}"
    needs_owner = not {"seal", *TRANSFERS}.isdisjoint(operation.steps)
    sources = [operation.source] if "compare-source" in operation.steps else []
    for node_id in (operation.target, *([volume.owner] if needs_owner else []), *sources):
        if lost_node(view.nodes.get(node_id)):
            return f"{operation.steps[0]}: node {managed.get_hostname(view, node_id)} is unavailable"
    return ""


def _find_prune_error(view: View, volume: ManagedVolume, operation: VolumeOperation) -> str:
    if lost_node(view.nodes.get(operation.target)):
        return f"prune: node {managed.get_hostname(view, operation.target)} is unavailable"
    return managed.find_copy_user(view, volume, list_pruned(volume, operation))


def _find_start_error(view: View, volume: ManagedVolume, operation: VolumeOperation, overdue: bool) -> str:
    if lost_node(view.nodes.get(volume.owner)):
        return "the node is unavailable"
    if managed.is_missing(view, volume):
        return "the volume was deleted"
    late = "the task did not become healthy in time" if overdue else ""
    return arrival.find_failure(view, volume, operation) or late


def is_step_complete(view: View, volume: ManagedVolume, operation: VolumeOperation) -> bool:
    if operation.steps[0] == "start":
        return arrival.has_arrived(view, volume)
    if operation.steps[0] != "stop":
        return operation.done or operation.steps[0] == "return"
    # The owner's copy of a volume without standbys is given up, so its writers need no fence.
    is_given_up = operation.kind == "failover" and not operation.snapshot
    is_off = (operation.forced or is_given_up) and bool(lost_node(view.nodes.get(volume.owner)))
    return (is_off or managed.is_stopped(view, volume)) and not finality.is_awaited(view, volume, operation)


def advance(view: View, volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    """The record after the current step has succeeded."""
    if get_rule(operation).installs or operation.steps[0] == "reattach":
        if operation.kind == "restore":
            operation = replace(operation, written_until=writes.find_end(view, [volume]))
        volume = _commit(view, volume, operation, now)
    if operation.steps[1:]:
        operation = backup_retention.spare_readers(view, volume, operation)
        return _enter(volume, operation, operation.steps[1:], now)
    if operation.steps == ("prune",):
        pruned = list_pruned(volume, operation)
        volume = replace(volume, copies=tuple(c for c in volume.copies if c not in pruned))
        if operation.kind == "remove":
            volume = replace(
                volume, standbys=tuple(s for s in volume.standbys if s.node_id != operation.target)
            )
        if operation.remaining:
            following = replace(operation, target=operation.remaining[0], remaining=operation.remaining[1:])
            return _enter(volume, following, operation.steps, now)
    return finish(volume, replace(operation, steps=()), now)


def begin_return(volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    return _enter(volume, operation, RETURN, now)


def complete_return(
    view: View, volume: ManagedVolume, operation: VolumeOperation, cause: str, now: int
) -> ManagedVolume:
    """Make the source the owner again. The target's copy is protected in case a start went unreported."""
    error = f"start on {volume.hostname}: {cause or 'the task did not start in time'}"
    volume = change_owner(view, volume, operation.source, "diverged", now)
    return finish(volume, replace(operation, error=f"{error}; it has returned to {volume.hostname}"), now)


def undo_failover(view: View, volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    """Make the source the owner again. Both copies equal the snapshot, so the other node stays a standby."""
    former, volume = volume.owner, change_owner(view, volume, operation.source, "moved", now)
    standby = VolumeStandby(node_id=former, snapshot=operation.snapshot, epoch=volume.epoch)
    volume = replace(volume, standbys=(standby, *volume.standbys))
    return finish(volume, replace(operation, steps=(), target=operation.source, source=former), now)


def is_superseded(copy: KeptCopy) -> bool:
    """Whether the owner's data descends from a copy. Only then is it deleted or replaced without force."""
    return copy.reason != "diverged"


def list_pruned(volume: ManagedVolume, operation: VolumeOperation) -> list[KeptCopy]:
    here = (copy for copy in volume.copies if copy.node_id == operation.target)
    return [copy for copy in here if operation.forced or is_superseded(copy)]


def _classify_displaced(volume: ManagedVolume, operation: VolumeOperation) -> str:
    """The reason for keeping the data that had the volume's name on the target."""
    known = (c.reason for c in volume.copies if (c.node_id, c.name) == (operation.target, volume.id))
    return "moved" if operation.kind == "adopt" else next(known, "diverged")


def abort(
    view: View, volume: ManagedVolume, operation: VolumeOperation, error: str, now: int
) -> ManagedVolume:
    """The record after a failure, with whatever may have been left on the target."""
    if operation.kind == "replicate":
        standbys = (
            replace(s, failures=s.failures + 1, failed_at=now) if s.node_id == operation.target else s
            for s in volume.standbys
        )
        volume = replace(volume, standbys=tuple(standbys))
    elif operation.kind == "lookup":
        volume = lookups.note_failure(view, volume, error)
    elif has_moved(operation):
        back = f"swarmctl volume move {volume.id} {managed.get_hostname(view, operation.source)}"
        error = f"start on {volume.hostname}: {error}. The volume stays there. To move it back, run {back}"
    elif is_irrevocable(volume, operation) and operation.done:  # the rest of its group was given up
        volume = _commit(view, volume, operation, now)
    else:
        volume = _keep_remains(view, volume, replace(operation, error=error), now)
    return finish(volume, replace(operation, error=error), now)


def _keep_remains(view: View, volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    step, aside = operation.steps[0], make_kept_name(volume, operation)
    creates = operation.kind == "adopt" and (not volume.epoch or "reattach" in operation.steps)
    if operation.kind in NEW_EPOCH and step != "check" and not creates:
        volume = keep_copy(volume, operation.target, "", "partial", now)
    if operation.kind == "remove":  # the snapshot may be gone, so a failover cannot rely on it
        volume = keep_snapshots(volume, now, operation.target)
        rest = (replace(s, epoch=0) if s.node_id == operation.target else s for s in volume.standbys)
        volume = replace(volume, standbys=tuple(rest))
    if step != "activate":
        return volume
    if operation.target == volume.owner and operation.error == CANCELLED:
        # the node may yet complete the installation
        volume = mark_diverged(keep_snapshots(volume, now))
    reason = _classify_displaced(volume, operation)
    if has_copy(view.nodes.get(operation.target), aside):
        volume = keep_copy(volume, operation.target, aside, reason, now)
    if operation.target != volume.owner:
        # unless the node has confirmed the step, the name may belong to other data
        reason = "moved" if operation.done and operation.kind != "restore" else reason
        volume = keep_copy(volume, operation.target, volume.id, reason, now)
    if operation.kind == "failover":
        standbys = (
            replace(s, attempted_at=now, error=operation.error) if s.node_id == operation.target else s
            for s in volume.standbys
        )
        volume = replace(volume, standbys=tuple(standbys))
    return volume


def finish(volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    volume = drop(volume, operation)
    if operation.kind == "lookup":  # the record's ``lookup`` has the result
        return volume
    if operation.kind != "replicate":
        result = replace(operation, finished_at=now, backup=None)
        return replace(volume, results={**volume.results, operation.kind: result})
    standbys = (
        _record_attempt(volume, s, operation) if s.node_id == operation.target else s for s in volume.standbys
    )
    return replace(volume, standbys=tuple(standbys))


def _record_attempt(
    volume: ManagedVolume, standby: VolumeStandby, operation: VolumeOperation
) -> VolumeStandby:
    standby = replace(standby, attempted_at=operation.started_at, error=operation.error)
    if operation.error:
        return standby
    return replace(
        standby, snapshot=operation.snapshot, epoch=volume.epoch, failures=0, failed_at=0, lost_snapshot=0
    )


def keep_copy(volume: ManagedVolume, node_id: str, name: str, reason: str, now: int) -> ManagedVolume:
    others = (c for c in volume.copies if c.snapshot or (c.node_id, c.name) != (node_id, name))
    return replace(volume, copies=(*others, KeptCopy(node_id=node_id, name=name, reason=reason, at=now)))


def keep_snapshots(volume: ManagedVolume, now: int, node_id: str = "") -> ManagedVolume:
    """Record the standbys' snapshots as diverged copies. The owner's disk may have failed unnoticed."""
    kept = (
        KeptCopy(node_id=s.node_id, name="", reason="diverged", at=now, snapshot=s.snapshot)
        for s in volume.standbys
        if s.snapshot and s.epoch == volume.epoch and node_id in ("", s.node_id)
    )
    return replace(volume, copies=(*volume.copies, *kept))


def mark_diverged(volume: ManagedVolume) -> ManagedVolume:
    """The owner's data no longer descends from the other copies, so none may be replaced or promoted."""
    standbys = tuple(replace(standby, epoch=0) for standby in volume.standbys)
    # a former or unconfirmed standby has snapshots whose numbers the record lacks
    known = {volume.owner, *(s.node_id for s in volume.standbys if s.epoch == volume.epoch)}
    surveyed = tuple(node_id for node_id in volume.surveyed if node_id in known)
    return replace(backups.end_history(protect_copies(volume)), standbys=standbys, surveyed=surveyed)


def protect_copies(volume: ManagedVolume, since: int = 0) -> ManagedVolume:
    """Mark the copies that were kept at or after ``since`` as diverged."""
    copies = (replace(c, reason="diverged") if c.name and c.at >= since else c for c in volume.copies)
    return replace(volume, copies=tuple(copies))


def reset_restored(volume: ManagedVolume) -> ManagedVolume:
    """A backup of the swarm lacks later moves and snapshots, so any other copy may be the newer one."""
    volume = volume if volume.epoch else lookups.set_state(volume, "due")
    volume = replace(volume, repository=volume.repository and replace(volume.repository, other_writer=None))
    return replace(mark_diverged(volume), operations=(), surveyed=(), verification=None)


def change_owner(view: View, volume: ManagedVolume, node_id: str, reason: str, now: int) -> ManagedVolume:
    """Begin the next epoch. ``reason``: of the previous owner's copy."""
    volume = keep_copy(writes.forget(volume), volume.owner, volume.id, reason, now)
    return replace(
        volume,
        owner=node_id,
        hostname=managed.get_hostname(view, node_id),
        epoch=volume.epoch + 1,
        lost_at=0,
        copies=tuple(
            c for c in volume.copies if c.snapshot or c.node_id != node_id or c.name not in ("", volume.id)
        ),
        standbys=tuple(s for s in volume.standbys if s.node_id != node_id),
        operations=(),
    )


def switch_copy(view: View, volume: ManagedVolume, node_id: str, now: int) -> ManagedVolume:
    """The record once the copy on a node is the current one. No other copy is known to be part of it."""
    volume = mark_diverged(keep_snapshots(volume, now))
    volume = change_owner(view, volume, node_id, "diverged", now)
    # it is adopted again, at once, if the labels ask for it
    results = {kind: result for kind, result in volume.results.items() if kind != "adopt"}
    return replace(volume, replicated=False, results=results)


def _record_gap(volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    """Note the writes that a restore undoes. The restored data keeps the gaps from before it was saved."""
    copy, backup = operation.copy, operation.restored
    saved_at = (copy.snapshot or copy.at) if copy else backup.at if backup else 0
    if not saved_at:
        return volume
    earlier = (gap for gap in volume.gaps if gap[1] < saved_at)
    return replace(volume, gaps=(*earlier, (saved_at, now))[-MAX_GAPS:])


def _commit(view: View, old: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    kind, aside = operation.kind, make_kept_name(old, operation)
    volume = old
    if kind == "restore":
        volume = replace(mark_diverged(keep_snapshots(old, now)), lookup=None)
        volume = _record_gap(volume, operation, now)
    elif kind == "failover" and not operation.snapshot:  # it starts empty
        volume = mark_diverged(old)
    reason = _classify_displaced(volume, operation)
    if kind == "failover":  # the standby may be older than the source of the last move
        volume = protect_copies(volume, since=operation.snapshot)
        first = old.diverged_since or old.results.get("failover", operation).snapshot
        volume = replace(volume, diverged_since=first or operation.snapshot)
    is_complete = kind == "move" or (kind == "failover" and writes.is_final(view, old, operation.snapshot))
    volume = change_owner(view, volume, operation.target, "moved" if is_complete else "diverged", now)
    if has_copy(view.nodes.get(operation.target), aside):
        volume = keep_copy(volume, operation.target, aside, reason, now)
    # a snapshot up to the promoted one is part of the new history too
    standbys = [
        replace(s, epoch=volume.epoch, lost_snapshot=0)
        if s.epoch == old.epoch and s.snapshot <= operation.snapshot
        else s
        for s in volume.standbys
    ]
    if operation.snapshot and len(standbys) < len(old.standbys):
        attempted_at = now if kind == "move" else 0
        snapshot = 0 if owners.is_rewound(view, old) else operation.snapshot
        standbys.append(
            VolumeStandby(node_id=old.owner, snapshot=snapshot, epoch=volume.epoch, attempted_at=attempted_at)
        )
    return replace(volume, standbys=tuple(standbys), replicated=old.replicated or kind == "adopt")
