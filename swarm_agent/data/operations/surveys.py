"""Compares a volume's record with what a node really stores. Pure.

A record can lack snapshots: it was restored from a backup or is newer than the pool, or a node has rejoined.

1. No step deletes snapshots on a node before that node is surveyed.
2. While the owner is lost, every node with a pool is surveyed, because it may have the last copy.
   If no standby can take over, former standbys are surveyed again, because the record lacks their snapshots.
3. A snapshot that the record does not account for is kept as a diverged copy.
4. The entry of a partial copy is removed if its node has nothing left to prune.
"""

from __future__ import annotations

from hashlib import blake2b

from msgspec.structs import replace

from swarm_agent.core.objects.stored.volume_records import KeptCopy, ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.engine.steps import TRANSFERS
from swarm_agent.data.map import managed

MAX_SNAPSHOTS = 64  # per report; a node has two, and those that were kept


def _has_tools(view: View, node_id: str) -> bool:
    node = view.nodes.get(node_id)
    return node is not None and bool(node.description.volume_tools)


def _is_unsurveyed(view: View, volume: ManagedVolume, node_id: str) -> bool:
    node = view.nodes.get(node_id)
    has_pool = node is not None and "btrfs" in node.description.volume_tools
    return has_pool and node_id not in volume.surveyed


def list_awaited(view: View, volume: ManagedVolume, operation: VolumeOperation) -> list[str]:
    """The nodes whose survey the operation's current step has to wait for."""
    step = operation.steps[0]
    if step == "prune":
        node_ids = [operation.target]
    elif volume.replicated and step in ("snapshot", *TRANSFERS):
        node_ids = [volume.owner, operation.target]
    else:
        return []
    return [node_id for node_id in node_ids if _is_unsurveyed(view, volume, node_id)]


def _find_unverified(volume: ManagedVolume, node_id: str) -> KeptCopy | None:
    partial = (c for c in volume.copies if (c.node_id, c.reason) == (node_id, "partial") and not c.verified)
    return None if volume.operation else next(partial, None)


def _find_last_resort(view: View, volume: ManagedVolume, node_id: str) -> KeptCopy | None:
    """Return a node's leftovers if they may be the best copy, and were not surveyed during this loss."""
    own = (c for c in volume.copies if (c.node_id, c.reason) == (node_id, "partial") and c.verified)
    found = next((copy for copy in own if copy.at < volume.lost_at), None)
    return found if found and not volume.operation and not managed.list_promotable(view, volume) else None


def is_due(view: View, volume: ManagedVolume, node_id: str) -> bool:
    if _find_unverified(volume, node_id) or _find_last_resort(view, volume, node_id):
        return _has_tools(view, node_id)
    if volume.lost_at:
        return _is_unsurveyed(view, volume, node_id)
    return any(node_id in list_awaited(view, volume, operation) for operation in volume.operations)


def make_step_id(volume: ManagedVolume, node_id: str) -> str:
    """It changes with every result, so that a report from before an operation matches nothing."""
    partial = _find_unverified(volume, node_id)
    ended = max(
        (result.finished_at for result in volume.results.values() if result.steps or not result.error),
        default=0,
    )
    state = f"{volume.id}/{node_id}/{ended}/{partial.at if partial else 0}"
    return f"survey-{volume.epoch}-{blake2b(state.encode(), digest_size=8).hexdigest()}"


def build_step(volume: ManagedVolume, node_id: str) -> VolumeStep:
    """It names a restore that has failed before its activation, so that the node deletes the download."""
    step = VolumeStep(id=make_step_id(volume, node_id), action="survey", volume=volume.id)
    partial, restore = _find_unverified(volume, node_id), volume.results.get("restore")
    if partial and restore and restore.finished_at == partial.at and "activate" in restore.steps[1:]:
        return replace(step, operation="restore", operation_id=restore.id)
    return step


def apply_report(view: View, volume: ManagedVolume, node_id: str, report: VolumeReport) -> ManagedVolume:
    if not report.done or report.id != make_step_id(volume, node_id) or not is_due(view, volume, node_id):
        return volume
    if leftovers := _find_last_resort(view, volume, node_id):
        volume = replace(
            volume,
            copies=tuple(replace(c, at=volume.lost_at) if c == leftovers else c for c in volume.copies),
            surveyed=tuple(other for other in volume.surveyed if other != node_id),
        )
    known = {s.snapshot for s in volume.standbys if s.epoch == volume.epoch and s.node_id == node_id}
    is_current = any(known)  # its other snapshots precede the confirmed one
    known |= {copy.snapshot for copy in volume.copies if copy.node_id == node_id}
    unknown = sorted(number for number in set(report.snapshots) - known if number > 0)[-MAX_SNAPSHOTS:]
    if _is_unsurveyed(view, volume, node_id):
        found = (KeptCopy(node_id=node_id, name="", reason="diverged", at=n, snapshot=n) for n in unknown)
        volume = replace(
            volume,
            copies=volume.copies if is_current else (*volume.copies, *found),
            surveyed=(*filter(view.nodes.get, volume.surveyed), node_id),
        )
        unknown = []
    partial = _find_unverified(volume, node_id)
    if partial is None:
        return volume
    replicates = node_id in (volume.owner, *(standby.node_id for standby in volume.standbys))
    remains = report.staged or (unknown and not replicates) or _has_unrecorded_copy(view, volume, node_id)
    others = tuple(copy for copy in volume.copies if copy != partial)
    return replace(volume, copies=(*others, replace(partial, verified=True)) if remains else others)


def _has_unrecorded_copy(view: View, volume: ManagedVolume, node_id: str) -> bool:
    """Whether an abandoned step has renamed data. The controller looks for it only beside a partial copy."""
    node, known = view.nodes.get(node_id), {c.name for c in volume.copies if c.node_id == node_id}
    names = node.description.volumes if node else ()
    return any(name.startswith(f"{volume.id[:200]}.kept-") and name not in known for name in names)
