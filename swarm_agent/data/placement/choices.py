"""Words the ways on for a slot that waits for its data: to get that back, or to start without it. Pure."""

from __future__ import annotations

from swarm_agent.core.control.scheduler.feasibility import Preferences, Requirements
from swarm_agent.core.control.scheduler.rejections import refusal_of
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.stored.records import Node, VolumeClaim
from swarm_agent.core.store import View
from swarm_agent.data.map import claims, data_map
from swarm_agent.data.map.data_map import PlaceEvidence
from swarm_agent.data.operations import advice


def format_choices(
    view: View, usage: ClusterUsage, claim: VolumeClaim, requirements: Requirements, preferences: Preferences
) -> str:
    """Return the remedy that loses nothing, if there is one, and the command that gives up the data."""
    name, node = claim.volume, usage.rows.get(claim.current.node_id)
    used = data_map.list_claimed(view, name)
    scope = "" if lost_node(node) and len(used) == 1 else claims.format_scope(view, claim)
    copies, preferences = data_map.locate(view, name, PlaceEvidence.REPORT), preferences._replace(held=())

    def rank(other: Node) -> tuple[bool, bool, bool, str]:
        """An older copy is better than none, and none is better than that of another replica."""
        is_own = other.id == claim.current.node_id
        is_taken = other.id in used and not is_own
        return is_taken, is_own or other.id not in copies, not is_own, other.description.hostname

    others = (one for one in usage.rows.values() if claim.current.deleted or one.id != claim.current.node_id)
    suitable = (
        one for one in sorted(others, key=rank) if not refusal_of(usage, requirements, preferences, one)
    )
    target = next(suitable, None)
    host = advice.name_node(view, target.id) if target else "NODE"
    command = f"swarmctl volume use {name} {host}{scope}"
    if target is None or target.id not in copies or target.id == claim.current.node_id:
        without = f"to start empty, run {command} --allow-empty"
    else:
        copy = "another replica's copy" if target.id in used else "the older copy"
        without = f"to continue from {copy} on {host}, run {command}"
    return without if claim.current.deleted else f"{_format_return(claim, node)}; {without}"


def _format_return(claim: VolumeClaim, node: Node | None) -> str:
    host = claim.current.hostname
    if node is None:
        return f"to get the data back, join {host} again"
    if lost_node(node):
        return f"to keep the data, bring {host} back"
    if node.spec.availability != "active":
        return f"to keep the data, make {host} active again"
    return f"to keep the data, let the task run on {host}"
