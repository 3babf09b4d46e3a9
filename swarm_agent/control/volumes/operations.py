"""The state machine of an operation on a volume: its steps, and what its end changes. Pure.

Ownership changes in a single write after the last step, so a failure at any earlier point leaves the old
owner in charge. See ``docs/design/volumes.md``.
"""

from __future__ import annotations

from hashlib import blake2b

from msgspec.structs import replace

from swarm_agent.control.tasks import MINUTE, lost_node
from swarm_agent.control.volumes import backups, managed
from swarm_agent.objects.defaults import SECOND
from swarm_agent.objects.volume_records import KeptCopy, ManagedVolume, VolumeOperation, VolumeStandby
from swarm_agent.objects.volume_steps import VolumeReport
from swarm_agent.objects.volumes import has_copy
from swarm_agent.store import View

STEPS = {
    "move": ("check", "image", "copy", "stop", "seal", "sync", "activate"),
    "adopt": ("check", "stop", "seal", "adopt"),
    "replicate": ("copy",),
    "failover": ("stop", "activate"),
    "backup": ("check", "stop", "seal", "backup", "forget"),
    "restore": ("fetch", "image", "stop", "seal", "activate"),
    "rekey": ("rekey",),
    "prune": ("prune",),
    "remove": ("prune",),
}
HELD_STEP_TIMEOUT = 3 * MINUTE
SLOWEST_RATE = 5_000_000  # bytes per second
TRANSFERS = ("copy", "sync")
NEW_EPOCH = ("move", "adopt", "failover", "restore")


def get_executor(volume: ManagedVolume, operation: VolumeOperation) -> str:
    """The node whose report completes the current step."""
    return volume.owner if operation.steps[0] in ("check", "stop", "seal") else operation.target


def make_step_id(volume: ManagedVolume, operation: VolumeOperation) -> str:
    digest = blake2b(f"{volume.id}/{operation.target}".encode(), digest_size=6).hexdigest()
    return f"{operation.id}-{volume.epoch}-{operation.steps[0]}-{digest}"


def make_kept_name(volume: ManagedVolume, operation: VolumeOperation) -> str:
    return f"{volume.id[:200]}.kept-{operation.id[:8]}"


def is_irrevocable(volume: ManagedVolume, operation: VolumeOperation) -> bool:
    """Whether the owner's own copy is being replaced. No task may start until the node has reported."""
    return operation.target == volume.owner and operation.steps[0] in ("activate", "adopt")


def update(volume: ManagedVolume, operation: VolumeOperation) -> ManagedVolume:
    return replace(volume, operations=(*(o for o in volume.operations if o.id != operation.id), operation))


def apply_report(view: View, volume: ManagedVolume, node_id: str, report: VolumeReport) -> ManagedVolume:
    """Record a step's result. One for another step, operation or epoch, or from another node, is ignored."""
    for operation in volume.operations:
        if report.id != make_step_id(volume, operation) or operation.done or operation.error:
            continue
        executes = node_id == get_executor(volume, operation)
        if report.error and (executes or node_id == volume.owner):
            error = f"{operation.steps[0]} on {managed.get_hostname(view, node_id)}: {report.error}"
            return update(volume, replace(operation, error=error))
        if report.done and executes:
            volume = backups.apply_report(view, volume, operation, report)
            return update(volume, replace(operation, done=True, size=max(operation.size, report.total)))
    return volume


def begin(volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    return _enter(volume, replace(operation, started_at=now), operation.steps or STEPS[operation.kind], now)


def _enter(
    volume: ManagedVolume, operation: VolumeOperation, steps: tuple[str, ...], now: int
) -> ManagedVolume:
    holds = steps[0] == "stop" or (operation.holds and steps[0] != "forget")
    operation = replace(operation, steps=steps, done=False, holds=holds)
    operation = replace(operation, deadline=_compute_deadline(operation, now))
    from_snapshot = steps[0] == "backup" and operation.backup and operation.backup.consistency == "snapshot"
    if volume.replicated and (steps[0] in TRANSFERS or from_snapshot):
        volume = replace(volume, last_snapshot=max(now, volume.last_snapshot + 1))
        operation = replace(operation, snapshot=volume.last_snapshot, parent=operation.snapshot)
    volume = update(volume, operation)
    kept = (o for o in volume.operations if o.kind != "replicate" or may_replicate(volume, o.target))
    return replace(volume, operations=tuple(kept))


def _compute_deadline(operation: VolumeOperation, now: int) -> int:
    """A node with a hung engine or disk still sends heartbeats, and must not keep a task stopped.

    Comparing content shows no progress, so the final pass gets time by its size and by the first pass.
    """
    step = operation.steps[0]
    if not operation.holds or step == "stop":
        return 0
    timeout = HELD_STEP_TIMEOUT
    if step == "sync":
        timeout += 3 * (now - operation.started_at) + operation.size * SECOND // SLOWEST_RATE
    elif step == "backup" and operation.backup is not None:
        timeout += operation.backup.timeout
    return min(now + timeout, (1 << 63) - 1)


def may_replicate(volume: ManagedVolume, node_id: str) -> bool:
    operation = volume.operation
    if operation is None or operation.kind in ("backup", "rekey"):
        return True
    return operation.kind in ("move", "restore") and not operation.holds and operation.target != node_id


def find_error(view: View, volume: ManagedVolume, operation: VolumeOperation, now: int) -> str:
    """Why the operation has to be abandoned; "" if it can continue."""
    if operation.error:
        return operation.error
    if is_irrevocable(volume, operation) and view.nodes.get(volume.owner) is not None:
        return ""
    if 0 < operation.deadline <= now and not operation.done:
        host = managed.get_hostname(view, get_executor(volume, operation))
        return f"{operation.steps[0]} on {host} timed out: check its engine and its disk"
    if operation.kind == "failover" and not managed.is_lost(view, volume):
        return f"node {volume.hostname} is back with the current data"
    if operation.kind == "prune" and not operation.done and managed.is_lost(view, volume):
        return managed.format_location(view, volume)  # a kept copy may be the only one now
    if operation.kind == "replicate" and operation.done:
        return ""
    if operation.kind == "move" and managed.is_evacuating(view.nodes.get(operation.target)):
        return f"node {managed.get_hostname(view, operation.target)} was drained"
    needs_owner = not {"seal", *TRANSFERS}.isdisjoint(operation.steps)
    for node_id in (operation.target, *([volume.owner] if needs_owner else [])):
        if lost_node(view.nodes.get(node_id)):
            return f"{operation.steps[0]}: node {managed.get_hostname(view, node_id)} is unavailable"
    return ""


def is_step_complete(view: View, volume: ManagedVolume, operation: VolumeOperation) -> bool:
    if operation.steps[0] != "stop":
        return operation.done
    is_off = operation.forced and bool(lost_node(view.nodes.get(volume.owner)))
    return is_off or managed.is_stopped(view, volume)


def advance(view: View, volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    """The record after the current step has succeeded."""
    if operation.steps[1:]:
        return _enter(volume, operation, operation.steps[1:], now)
    if operation.kind in NEW_EPOCH:
        volume = _commit(view, volume, operation, now)
    elif operation.steps == ("prune",):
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


def list_pruned(volume: ManagedVolume, operation: VolumeOperation) -> list[KeptCopy]:
    return [
        c
        for c in volume.copies
        if c.node_id == operation.target and (operation.forced or c.reason != "diverged")
    ]


def _classify_displaced(volume: ManagedVolume, operation: VolumeOperation) -> str:
    """The reason for keeping the data that had the volume's name on the target."""
    known = (c.reason for c in volume.copies if (c.node_id, c.name) == (operation.target, volume.id))
    return "moved" if operation.kind == "adopt" else next(known, "diverged")


def abort(volume: ManagedVolume, operation: VolumeOperation, error: str, now: int) -> ManagedVolume:
    """The record after a failure, with whatever may have been left on the target."""
    if operation.kind in ("move", "restore", "failover") and operation.steps[0] != "check":
        volume = keep_copy(volume, operation.target, "", "partial", now)
    if operation.steps[0] == "activate":
        reason = _classify_displaced(volume, operation)
        if operation.existing == "keep":
            volume = keep_copy(volume, operation.target, make_kept_name(volume, operation), reason, now)
        if operation.target != volume.owner:
            # unless the node has confirmed the step, the name may belong to other data
            reason = "moved" if operation.done else reason
            volume = keep_copy(volume, operation.target, volume.id, reason, now)
    return finish(volume, replace(operation, error=error), now)


def finish(volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    volume = replace(volume, operations=tuple(o for o in volume.operations if o.id != operation.id))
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
    return standby if operation.error else replace(standby, snapshot=operation.snapshot, epoch=volume.epoch)


def keep_copy(volume: ManagedVolume, node_id: str, name: str, reason: str, now: int) -> ManagedVolume:
    others = (c for c in volume.copies if (c.node_id, c.name) != (node_id, name))
    return replace(volume, copies=(*others, KeptCopy(node_id=node_id, name=name, reason=reason, at=now)))


def mark_diverged(volume: ManagedVolume) -> ManagedVolume:
    """The owner's data no longer descends from the other copies, so none may be replaced or promoted."""
    standbys = tuple(replace(standby, epoch=0) for standby in volume.standbys)
    return replace(protect_copies(volume), standbys=standbys, history="")


def protect_copies(volume: ManagedVolume, since: int = 0) -> ManagedVolume:
    """Mark the copies that were kept at or after ``since`` as diverged."""
    copies = (replace(c, reason="diverged") if c.name and c.at >= since else c for c in volume.copies)
    return replace(volume, copies=tuple(copies))


def reset_restored(volume: ManagedVolume) -> ManagedVolume:
    """A backup of the swarm lacks later moves and snapshots, so any other copy may be the newer one."""
    return replace(mark_diverged(volume), operations=())


def change_owner(view: View, volume: ManagedVolume, node_id: str, reason: str, now: int) -> ManagedVolume:
    """Begin the next epoch. ``reason``: of the previous owner's copy."""
    volume = keep_copy(volume, volume.owner, volume.id, reason, now)
    return replace(
        volume,
        owner=node_id,
        hostname=managed.get_hostname(view, node_id),
        epoch=volume.epoch + 1,
        lost_at=0,
        copies=tuple(c for c in volume.copies if c.node_id != node_id or c.name not in ("", volume.id)),
        standbys=tuple(s for s in volume.standbys if s.node_id != node_id),
        operations=(),
    )


def _commit(view: View, old: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    kind, aside = operation.kind, make_kept_name(old, operation)
    volume = mark_diverged(old) if kind == "restore" else old
    reason = _classify_displaced(volume, operation)
    if kind == "failover":  # the standby may be older than the source of the last move
        volume = protect_copies(volume, since=operation.snapshot)
    volume = change_owner(view, volume, operation.target, "moved" if kind == "move" else "diverged", now)
    if has_copy(view.nodes.get(operation.target), aside):
        volume = keep_copy(volume, operation.target, aside, reason, now)
    # a snapshot up to the promoted one is part of the new history too
    standbys = [
        replace(s, epoch=volume.epoch) if s.epoch == old.epoch and s.snapshot <= operation.snapshot else s
        for s in volume.standbys
    ]
    if operation.snapshot and len(standbys) < len(old.standbys):
        attempted_at = now if kind == "move" else 0
        standbys.append(
            VolumeStandby(
                node_id=old.owner, snapshot=operation.snapshot, epoch=volume.epoch, attempted_at=attempted_at
            )
        )
    return replace(volume, standbys=tuple(standbys), replicated=old.replicated or kind == "adopt")
