"""Lists the data on a node, and the tasks that need it. Pure.

Tasks need a node's volume if the first of these rules that applies says so:

1. A slot has a claim on this copy, and its service still mounts the volume. That includes services without
   replicas and finished jobs. It excludes a slot that was scaled away while others use another copy.
2. The volume has a record: the node is its owner, and a service follows the volume or has labels for it.
3. A service follows the volume without a claim, as a reader does, and no staying node has a copy.

A global service follows no volume: each of its tasks has the copy of its own node.
"""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from typing import NamedTuple

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.control.tasks import at_work, get_mounts, live, lost_node
from swarm_agent.core.objects import wording
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels import backup_scope
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Node, Service, VolumeClaim
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import has_copy, is_directory, is_shared
from swarm_agent.core.store import View
from swarm_agent.data.map import claims, data_map, homes, other_copies, task_data
from swarm_agent.data.map.data_map import PlaceEvidence

_REMAINS = {
    "current": "the only current copies of volumes that are not in use",
    "unrecorded": "volumes that no task needs on that host",
    "diverged": "older copies with data that the current ones may lack. The swarm stops tracking them",
    "moved": "earlier copies of volumes",
}


class NeededVolume(NamedTuple):
    name: str
    services: tuple[Service, ...]
    is_awaited: bool  # its tasks would wait for the node even if the departure abandoned the data

    @property
    def stacks(self) -> set[str]:
        return {stack for service in self.services if (stack := service.spec.labels.get(STACK_LABEL))}


def list_needed(view: View, node: Node) -> list[NeededVolume]:
    """Apply the rules above. A backed-up host path counts as a volume."""
    found = (_judge(view, node, name) for name in other_copies.list_on_node(view, node))
    return [volume for volume in found if volume is not None]


def _judge(view: View, node: Node, name: str) -> NeededVolume | None:
    everybody, claimed = data_map.list_users(view, name), task_data.map_claims(view, name)
    services = [user.service for user in everybody if _follows(user.service)]
    own = [claim for claim in claimed.pop(node.id, ()) if _may_exist(node, claim)]
    owner = data_map.locate(view, name, PlaceEvidence.RECORD)
    is_pinned = bool(owner and data_map.find_binding(view, name))
    if own:
        services += filter(None, (slot_volumes.find_service(view, claim) for claim in own))
    elif view.volumes.get(name):
        services = [user.service for user in everybody] if is_pinned else services
        if node.id not in owner or not (is_pinned or has_copy(node, name)):
            return None
    elif claimed or not _has_last_copy(view, node, name):
        return None
    if not services:
        return None
    requires = any(options_of(service).volume_affinity == "require" for service in services)
    is_awaited = is_pinned or requires or any(claim.pending for claim in own)
    return NeededVolume(name, tuple({one.id: one for one in services}.values()), is_awaited)


def _may_exist(node: Node, claim: VolumeClaim) -> bool:
    """A chosen empty volume exists only once a task has started. A lost node may not have reported that."""
    is_uncreated = claim.pending and not (claim.confirmed or has_copy(node, claim.volume) or lost_node(node))
    return not (claim.current.deleted or is_uncreated)


def _follows(service: Service) -> bool:
    is_ignoring = options_of(service).volume_affinity == "ignore"
    return not (defaults.is_global(service.spec) or is_ignoring or service.one_off is not None)


def _has_last_copy(view: View, node: Node, name: str) -> bool:
    """Return whether only leaving nodes report a volume, and this is the first of them."""
    ids = list(data_map.locate(view, name, PlaceEvidence.REPORT))
    return ids[:1] == [node.id] and all(other and other.departure for other in map(view.nodes.get, ids[1:]))


def find_new_data(view: View, node: Node) -> str:
    """Return the name of a task that is starting on the node with a volume that has no claim yet, or ""."""
    for task in view.tasks.by("node", node.id):
        service = view.services.get(task.service_id)
        if not at_work(task) or task.desired_state < TaskState.RUNNING or service is None:
            continue
        mounts = get_mounts(view, task) if slot_volumes.is_tracked(service) else {}
        for name in claims.list_owned(view, task) if mounts else ():
            is_path = is_directory(name) or backup_scope.is_path_volume(name)
            is_local = not is_path and not is_shared(node, name, mounts[name])
            is_known = data_map.list_owners(view, name, PlaceEvidence.STORED)
            if is_local and not (is_known and has_copy(node, name)) and not task.failures:
                return f"{task.service_name}.{task.slot}"
    return ""


def list_global_volumes(view: View, node: Node, needed: Container[str]) -> Iterator[tuple[str, Service]]:
    """Yield the node's volumes that a global service writes to."""
    for name in node.description.volumes:
        writers = () if name in needed or is_shared(node, name) else data_map.list_writers(view, name)
        if service := next((one.service for one in writers if defaults.is_global(one.service.spec)), None):
            yield name, service


def list_written_paths(view: View, node: Node) -> list[tuple[str, Service]]:
    """Return the host paths whose current data is on the node, each with a service that writes to it."""
    return [(use.path, use.service) for use in homes.list_path_uses(view, node.id) if use.is_current]


def list_replicated(view: View, node: Node) -> list[Service]:
    """Return the replicated services that have a task at work on the node."""
    ids = {task.service_id for task in view.tasks.by("node", node.id) if at_work(task)}
    found = (one for one in map(view.services.get, ids) if one and defaults.is_replicated(one.spec))
    return sorted(found, key=lambda one: one.spec.name or "")


def list_anonymous(view: View, node: Node) -> Iterator[tuple[str, str]]:
    """Yield the service and the path of each volume that cannot move without a name."""
    for service in list_replicated(view, node):
        tasks = (task for task in view.tasks.by("node", node.id) if task.service_id == service.id)
        for path in sorted(slot_volumes.list_uninherited(service, tasks)):
            yield service.spec.name or "", path


def list_left_behind(view: View, node: Node, known: Container[str]) -> Iterator[str]:
    """Yield a sentence for each kind of data that stays on the host. ``known``: what the plan covers."""
    host, found = node.description.hostname, defaultdict(list)
    for kind, name in _list_remains(view, node, known):
        found[kind].append(name)
    for name in found["left"]:
        text = f"do not wipe {host}: it has earlier data of volume {name}, which the current copy lacks"
        yield text if lost_node(node) else f"{text}. {_format_return(view, node, name)}"
    yield from (
        f"{host} keeps {text}: {join_names(found[kind])}" for kind, text in _REMAINS.items() if found[kind]
    )
    for path, service, is_current in homes.list_path_uses(view, node.id):
        if not is_current:
            what = f"host path {path} of service {service.spec.name}"
            yield f"{host} may have data in {what}: check it before you wipe the host"


def _list_remains(view: View, node: Node, known: Container[str]) -> Iterator[tuple[str, str]]:
    """Yield "left" or a key of ``_REMAINS`` for each copy on the node, with its name."""
    names = other_copies.list_existing(view).intersection(node.description.volumes)
    names.update(v.id for v in view.volumes.all() for copy in v.copies if copy.node_id == node.id)
    for name in sorted(one for one in names if not is_shared(node, one)):
        if name not in known and node.id in data_map.locate(view, name, PlaceEvidence.STORED):
            yield "current", name
        for kind, copy, _ in (c for c in other_copies.list_all(view, name) if c.source.node_id == node.id):
            if kind == "kept":
                yield copy.reason, copy.name or f"a snapshot of {name}"
            elif kind in ("left", "unrecorded") and name not in known:
                yield kind, name


def _format_return(view: View, node: Node, name: str) -> str:
    stored = view.volume_claims.by("volume", name)
    claim = max(stored, key=lambda one: node.id in (left.id for left in other_copies.list_left(view, one)))
    scope = claims.format_scope(view, claim)
    command = f"swarmctl volume use {shlex.quote(name)} {shlex.quote(node.description.hostname)}{scope}"
    return f"To return to that data, keep the node and make it active, and run {command}"


def list_bundles(volumes: list[NeededVolume]) -> list[list[NeededVolume]]:
    """Join the volumes of a stack, and those that share a service."""
    parts = data_map.partition({one.name: [*one.stacks, *(s.id for s in one.services)] for one in volumes})
    return [[volume for volume in volumes if volume.name in part] for part in parts]


def list_slots(view: View, members: Sequence[ManagedVolume]) -> list[tuple[Service, int]]:
    """Return the slots whose tasks move with the volumes."""
    owners, slots = {volume.owner for volume in members}, {}
    for user in (user for volume in members for user in data_map.list_users(view, volume.id)):
        tasks = data_map.list_slot_tasks(view, [user]) if defaults.is_replicated(user.service.spec) else ()
        if any(live(task) and task.node_id in ("", *owners) for task in tasks):
            slots[user.name] = (user.service, user.slot)
    return list(slots.values())


def join_names(names: list[str] | tuple[str, ...], most: int = 10) -> str:
    return wording.join_names(names, most)
