"""Decides whether a failover would give a volume's group a running service with all of its data. Pure.

An automatic failover gives up writes, so it waits while one of these holds. A manual one does not.

1. A task would leave a host directory behind, and its service has not opted that out of standbys.
2. Every standby lacks an image or a host path of the group's tasks, or the scheduler refuses them there.
"""

from __future__ import annotations

from collections.abc import Sequence

from swarm_agent.core.control.scheduler.usage import takes_tasks
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeStandby
from swarm_agent.core.store import View
from swarm_agent.data.failover import left_directories, standby_ranking
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.placement import fit


def describe_wait(view: View, volume: ManagedVolume, standbys: Sequence[VolumeStandby] | None = None) -> str:
    """Return why an automatic failover of the volume's group would wait; "" if it would not, or is manual.

    The owner need not be lost. ``standbys``: the candidates, if not all promotable ones are.
    """
    if not is_automatic(view, volume):
        return ""
    candidates = managed.list_promotable(view, volume) if standbys is None else standbys
    lacks = [describe_lack(view, volume, standby) for standby in candidates]
    return describe_directory(view, volume) or (lacks[0] if lacks and all(lacks) else "")


def is_automatic(view: View, volume: ManagedVolume) -> bool:
    policy = data_map.find_policy(view, volume.id)
    return policy is not None and policy.failover == "auto"


def describe_directory(view: View, volume: ManagedVolume) -> str:
    """Return the host directory that any failover of the volume's group would leave behind, or ""."""
    claim = left_directories.find_left(view, managed.list_unit(view, volume))
    if claim is None:
        return ""
    return f"{claim.service} would start without host path {claim.volume} of {claim.current.hostname}"


def describe_lack(view: View, volume: ManagedVolume, standby: VolumeStandby) -> str:
    """Return what a standby is known to lack for the tasks of the volume's group, or ""."""
    if (node := view.nodes.get(standby.node_id)) is None:
        return ""
    usage = fit.compute_usage(view, node.id) if takes_tasks(node) else None  # maintenance is no lack
    misfit = standby_ranking.find_group_misfit(view, usage, volume.id, node)
    return misfit.text if misfit and misfit.kind > fit.MisfitKind.UNCHECKED else ""


def rank_for_policy(view: View, volume: ManagedVolume) -> list[VolumeStandby]:
    """Return the promotable standbys, best first. With ``failover: auto``, one without a lack is the best."""
    standbys = standby_ranking.rank_standbys(view, volume)
    if standbys[1:] and is_automatic(view, volume):
        standbys.sort(key=lambda standby: bool(describe_lack(view, volume, standby)))
    return standbys
