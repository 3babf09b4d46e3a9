"""Words the ways on for a slot that waits for its data: to get that back, or to start without it. Pure."""

from __future__ import annotations

import shlex

from swarm_agent.core.control.scheduler.feasibility import Preferences, Requirements
from swarm_agent.core.control.scheduler.rejections import refusal_of
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.stored.records import Node, VolumeClaim
from swarm_agent.core.objects.volumes import find_details, is_directory
from swarm_agent.core.store import View
from swarm_agent.data.map import claims, data_map, task_data
from swarm_agent.data.operations import advice
from swarm_agent.data.placement.host_paths import replace_filter


def format_choices(
    view: View, usage: ClusterUsage, claim: VolumeClaim, requirements: Requirements, preferences: Preferences
) -> str:
    """Return the remedy that loses nothing, if there is one, and the command that gives up the data."""
    node, used = usage.rows.get(claim.current.node_id), data_map.list_claimed(view, claim.volume)
    scope = "" if lost_node(node) and len(used) == 1 else claims.format_scope(view, claim)
    target = _choose_target(usage, claim, used, requirements, preferences)
    host = advice.name_node(view, target.id) if target else "NODE"
    command = f"swarmctl volume use {shlex.quote(claim.volume)} {host}{scope}"
    has_copy = target is not None and target is not node and claims.may_have_data(target, claim)
    is_same_host = target is not None and target.description.hostname == claim.current.hostname
    if is_directory(claim.volume) and has_copy and is_same_host:
        return f"a host of that name has joined again. To continue with its directory as it is, run {command}"
    if has_copy:
        copy = "another task's copy" if target and target.id in used else "the older copy"
        without = f"to continue from {copy} on {host}, run {command}"
    elif is_directory(claim.volume):
        without = (
            f"to start without it, make sure that {host} has the directory, and run {command} --allow-empty"
        )
    else:
        without = f"to start empty, run {command} --allow-empty"
    if claim.current.deleted:
        return without
    may_move = node and target and not has_copy and _may_move(view, claim, node, target)
    move = f", or run swarmctl volume move {claim.volume} {host}" if may_move else ""
    return f"{_format_return(claim, node)}{move}; {without}"


def _may_move(view: View, claim: VolumeClaim, source: Node, target: Node) -> bool:
    """Return whether a move can take the slot's only copy, and leaves none of its data behind."""
    name, has_tools = claim.volume, all("rsync" in one.description.volume_tools for one in (source, target))
    details = find_details(source, name)
    if is_directory(name) or lost_node(source) or not has_tools or (details and details.digest):
        return False
    return data_map.list_claimed(view, name) == {source.id} and not task_data.list_directories(view, [name])


def _choose_target(
    usage: ClusterUsage,
    claim: VolumeClaim,
    used: set[str],
    requirements: Requirements,
    preferences: Preferences,
) -> Node | None:
    """Return a node that accepts the task, by preference with an older copy and without another task's."""

    def rank(node: Node) -> tuple[bool, bool, bool, str]:
        is_own = node.id == claim.current.node_id
        is_empty = is_own or not claims.may_have_data(node, claim)
        is_other_host = node.description.hostname != claim.current.hostname
        return node.id in used and not is_own, is_empty, is_other_host, node.description.hostname

    others = [one for one in usage.rows.values() if claim.current.deleted or one.id != claim.current.node_id]
    preferences = preferences._replace(held=())
    for wishes in (preferences, replace_filter(preferences, None)):  # a user can create a host directory
        for node in sorted(others, key=rank):
            if not refusal_of(usage, requirements, wishes, node):
                return node
    return None


def _format_return(claim: VolumeClaim, node: Node | None) -> str:
    host = claim.current.hostname
    if node is None:
        return f"to get the data back, join {host} again"
    if lost_node(node):
        return f"to keep the data, bring {host} back"
    if node.spec.availability != "active":
        return f"to keep the data, make {host} active again"
    return f"to keep the data, let the task run on {host}"
