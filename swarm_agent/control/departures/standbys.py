"""Keeps a node in the swarm until the standbys on it have been replaced. Pure.

The replication controller chooses the new ones, because a leaving node no longer suits a standby.
"""

from __future__ import annotations

from swarm_agent.control.departures.data import join_names
from swarm_agent.control.departures.model import DataTransfer, DepartureScope
from swarm_agent.control.tasks import lost_node
from swarm_agent.control.volumes import managed
from swarm_agent.objects.stored.records import Node
from swarm_agent.objects.stored.volume_records import ManagedVolume


def list_replacements(scope: DepartureScope, node: Node) -> list[DataTransfer]:
    """A standby on a node that is down protects nothing, so the departure does not wait for its successor."""
    view, found = scope.view, []
    held = [v for v in view.volumes.all() if any(standby.node_id == node.id for standby in v.standbys)]
    seen: set[str] = set()
    for volume in sorted(held, key=lambda one: one.id) if not lost_node(node) else ():
        if volume.id not in seen and volume.replicated and managed.wants_standbys(view, volume.id):
            names = tuple(member.id for member in managed.list_unit(view, volume))
            seen.update(names)
            found.append(_describe(scope, node, volume, names))
    return found


def _describe(
    scope: DepartureScope, node: Node, volume: ManagedVolume, names: tuple[str, ...]
) -> DataTransfer:
    text = f"replace the standby of {join_names(names)} on {node.description.hostname}"
    transfer = DataTransfer("standby", names, node.id, "", text)
    staying = [standby for standby in volume.standbys if standby.node_id not in scope.leaving]
    if not staying:
        return transfer
    new = min(staying, key=lambda standby: standby.snapshot)
    return transfer._replace(target=new.node_id, state="failed" if new.error else "running", error=new.error)
