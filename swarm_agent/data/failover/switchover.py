"""Decides where a standby group continues while its owner is rebooted or upgraded. Pure.

1. Only volumes with the label ``standby-group`` and standbys switch, unless ``on-drain`` is ``wait``.
2. The target is the standby with the newest snapshot, among those that take tasks and keep up.
   One that lacks an image or a host path comes last.

The switch itself is an ordinary move, so it loses no write. The playbooks request it.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.control.scheduler.feasibility import state_of
from swarm_agent.core.objects.labels.volume_options import VolumePolicy
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeStandby
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.placement import fit
from swarm_agent.shared.durations import duration_text


class Switchover(NamedTuple):
    """Either the standby to switch to, or why there is none."""

    node_id: str = ""
    obstacle: str = ""


def choose(view: View, volume: ManagedVolume, policy: VolumePolicy | None, now: int) -> Switchover | None:
    """Return None for a volume that waits for its owner during maintenance."""
    if policy is None or not (policy.group and policy.standbys and policy.on_drain == "move"):
        return None
    if not volume.epoch or managed.is_lost(view, volume):
        return None
    if not volume.replicated:
        adoption = volume.results.get("adopt")
        return Switchover(
            obstacle=(adoption and adoption.error) or "it has not been copied into the volume pool yet"
        )
    users = data_map.list_group_users(view, data_map.list_group(view, volume.id))
    nodes = filter(None, (view.nodes.get(standby.node_id) for standby in volume.standbys))
    lacking = {node.id for node in nodes if fit.is_lacking(view, users, node)} if volume.standbys[1:] else ()
    standbys = sorted(volume.standbys, key=lambda standby: (standby.node_id in lacking, -standby.snapshot))
    obstacles = {s.node_id: _find_obstacle(view, volume, s, policy, now) for s in standbys}
    if target := next((node_id for node_id, obstacle in obstacles.items() if not obstacle), ""):
        return Switchover(target)
    return Switchover(obstacle="; ".join(obstacles.values()) or "no other suitable node has a btrfs pool")


def _find_obstacle(
    view: View, volume: ManagedVolume, standby: VolumeStandby, policy: VolumePolicy, now: int
) -> str:
    node, name = view.nodes.get(standby.node_id), f"standby {managed.get_hostname(view, standby.node_id)}"
    if node is None or state_of(node):
        return f"{name} is {state_of(node) if node else 'no longer in the swarm'}"
    if standby.error:
        return f"{name}: {standby.error}"
    if standby not in managed.list_current_standbys(view, volume):
        return f"{name} has no current snapshot yet"
    lag = now - standby.snapshot
    if lag > min(2 * policy.interval + MINUTE, policy.max_loss or lag):
        return f"{name} is {duration_text(lag // SECOND * SECOND)} behind"
    return ""
