"""Words the ways on for a slot that waits for its data: to get that back, or to start without it. Pure."""

from __future__ import annotations

import itertools
import shlex
from collections.abc import Iterable, Iterator

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.feasibility import Preferences, Requirements, options_of
from swarm_agent.core.control.scheduler.rejections import refusal_of
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.tasks import get_mounts, lost_node
from swarm_agent.core.objects.databases import catalogue, servers
from swarm_agent.core.objects.databases.directories import is_server
from swarm_agent.core.objects.kept_volumes import AFFINITY, has_kept_name, is_added
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.records import Node, Service, VolumeClaim
from swarm_agent.core.objects.volumes import find_details, is_directory
from swarm_agent.core.store import View
from swarm_agent.data.failover import left_directories
from swarm_agent.data.map import claims, data_map, managed, other_copies
from swarm_agent.data.operations import advice
from swarm_agent.data.placement.host_paths import replace_filter

_INSTALL = "set swarm_agent_volumes: true, run the playbook swarm.cluster.site, and then "


def format_choices(
    view: View, usage: ClusterUsage, claim: VolumeClaim, requirements: Requirements, preferences: Preferences
) -> str:
    """Return the remedies that lose nothing, the command that gives up the data, and how to stop waiting."""
    node, used = usage.rows.get(claim.current.node_id), data_map.list_claimed(view, claim.volume)
    volume = view.volumes.get(claim.volume)
    is_backed_up = volume and volume.last_backup and managed.find_backup(view, volume.id)
    if volume and is_backed_up and used == {volume.owner} and managed.is_lost(view, volume):
        return advice.format_recovery(view, volume)
    own = view.volume_claims.by("slot", (claim.service, claim.slot))
    siblings = [one for one in own if one.volume != claim.volume and slot_volumes.is_declared(view, one)]
    siblings.sort(key=lambda one: one.volume)
    targets = _list_targets(view, usage, claim, siblings, used, requirements, preferences)
    target = next(targets, None)
    quoted_node = advice.name_node(view, target.id) if target else "NODE"
    scope = "" if lost_node(node) and len(used) == 1 else claims.format_scope(view, claim)
    command = f"swarmctl volume use {shlex.quote(claim.volume)} {quoted_node}{scope}"
    has_copy = target is not None and target is not node and _has_data(target, claim)
    lacking = [one.volume for one in siblings if not _has_data(target, one)]
    if lacking or not has_copy:
        command += " --allow-empty"
    command += advice.format_other_losses(view, target, lacking, siblings)
    is_same_host = target is not None and target.description.hostname == claim.current.hostname
    if is_directory(claim.volume) and has_copy and is_same_host:
        return f"a host of that name has joined again. To continue with its directory as it is, run {command}"
    if has_copy:
        copy = "another task's copy" if target and target.id in used else "the older copy"
        without = f"to continue from {copy} on {quoted_node}, run {command}"
    elif is_directory(claim.volume):
        without = f"to start without it, make sure that {quoted_node} has the directory, and run {command}"
    else:
        without = f"to start empty, run {command}"
    service = slot_volumes.find_service(view, claim)
    if service is not None and not _is_database(service):
        without += _format_declarations(view, service, claim)
    elif service is not None and not (has_copy or claim.current.deleted):
        without += "; that gives up the whole database, so do it only if its data is lost for good"
    if claim.current.deleted:
        return without
    move = _format_move(view, claim, node, itertools.chain([target], targets)) if node and target else ""
    return f"{_format_return(view, claim, node)}{move}; {without}"


def _is_database(service: Service) -> bool:
    """Return whether the service is a database server. Redis and its forks often are caches instead."""
    server = servers.recognize(defaults.container(service.spec.task_template), None)
    return is_server(service) and not (server and catalogue.get_origin(server.product) == "redis")


def _format_declarations(view: View, service: Service, claim: VolumeClaim) -> str:
    """Return how to declare that a mount has no data. A service whose labels make it wait gets no advice."""
    if claim.pending or options_of(service).volume_affinity:
        return ""
    text = f"; if the service is only a cache, give it the label {AFFINITY}=prefer"
    if has_kept_name(claim.service, claim.volume):
        mount = get_mounts(view, slot_volumes.sketch_task(service, claim.slot)).get(claim.volume)
        return text + (_format_ephemeral(mount) if mount and is_added(mount) else "")
    return f"{text}; if it only reads these files, mount them read-only"


def _format_ephemeral(mount: Mount) -> str:
    """The spec does not name this volume, and on Docker Swarm each task would get an empty one."""
    label = shlex.quote(f"{PREFIX}ephemeral-volumes={mount.target}")
    return f"; if each task can start with an empty {mount.target}, which this volume keeps, give it {label}"


def _format_move(view: View, claim: VolumeClaim, source: Node, targets: Iterable[Node]) -> str:
    """Offer a move if it can take the slot's only copy, and leaves none of its data behind."""
    name, details = claim.volume, find_details(source, claim.volume)
    if is_directory(name) or lost_node(source) or (details and details.digest):
        return ""
    if data_map.list_claimed(view, name) != {source.id} or left_directories.list_claims(view, [name]):
        return ""
    group = data_map.list_group(view, name)
    for node in sorted(targets, key=lambda one: not _has_rsync(one)):
        # A move sets aside the copy that an earlier move has left, but no other volume of that name.
        held = (one for one in group if one in node.description.volumes)
        if all(node.id in other_copies.map_former(view.volumes.get(one)) for one in held):
            command = f"swarmctl volume move {shlex.quote(name)} {advice.name_node(view, node.id)}"
            return f", or {'' if _has_rsync(source) and _has_rsync(node) else _INSTALL}run {command}"
    return ""


def _has_rsync(node: Node) -> bool:
    return "rsync" in node.description.volume_tools


def _has_data(node: Node | None, claim: VolumeClaim) -> bool:
    is_empty = node is not None and claim.volume in node.description.empty_volumes
    return claims.may_have_data(node, claim) and not is_empty


def _list_targets(
    view: View,
    usage: ClusterUsage,
    claim: VolumeClaim,
    siblings: list[VolumeClaim],
    used: set[str],
    requirements: Requirements,
    preferences: Preferences,
) -> Iterator[Node]:
    """Yield the nodes that accept the task, first those with older copies and without another task's.

    Of several older copies, the one that was in use last lacks the fewest writes.
    """
    kept = other_copies.map_former(view.volumes.get(claim.volume))
    former = [*(copy.node_id for copy in claim.previous if not copy.deleted), *kept]
    order = {node_id: number for number, node_id in enumerate(former, 1)}

    def rank(node: Node) -> tuple[bool, bool, int, bool, int, str]:
        is_own = node.id == claim.current.node_id
        is_empty = is_own or not claims.may_have_data(node, claim)
        lacking = sum(not claims.may_have_data(node, one) for one in siblings)
        is_other_host = node.description.hostname != claim.current.hostname
        is_shared, age = node.id in used and not is_own, 0 if is_empty else -order.get(node.id, 0)
        return is_shared, is_empty, lacking, is_other_host, age, node.description.hostname

    others = [one for one in usage.rows.values() if claim.current.deleted or one.id != claim.current.node_id]
    preferences = preferences._replace(held=())
    for wishes in (preferences, replace_filter(preferences, None)):  # a user can create a host directory
        yield from (n for n in sorted(others, key=rank) if not refusal_of(usage, requirements, wishes, n))


def _format_return(view: View, claim: VolumeClaim, node: Node | None) -> str:
    host = claim.current.hostname
    if node is None and any(view.nodes.by("hostname", host.lower())):
        return f"to get the data back, join the former {host} again (the present {host} is a new node)"
    if node is None:
        return f"to get the data back, join {host} again"
    if lost_node(node):
        return f"to keep the data, bring {host} back"
    if node.spec.availability != "active":
        return f"to keep the data, make {host} active again"
    return f"to keep the data, let the task run on {host}"
