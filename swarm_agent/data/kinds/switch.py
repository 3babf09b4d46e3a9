"""A switch: another node's copy becomes the current one, in one write and without any step. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import replacements
from swarm_agent.data.engine import handover
from swarm_agent.data.engine.copies import keep_snapshots, mark_diverged
from swarm_agent.data.kinds.adopt import ADOPT


def switch_copy(view: View, volume: ManagedVolume, node_id: str, now: int) -> ManagedVolume:
    """Make the copy on a node the current one. No other is known to be part of it."""
    volume = replacements.record_switch(view, volume, node_id, now)
    volume = handover.hand_over(
        view, mark_diverged(keep_snapshots(volume, now)), node_id, now, is_complete=False
    )
    # it is adopted again, at once, if the labels ask for it
    results = {kind: result for kind, result in volume.results.items() if kind != ADOPT.name}
    return replace(volume, replicated=False, results=results)
