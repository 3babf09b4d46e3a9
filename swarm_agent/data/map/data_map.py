"""The map of the data: each volume's users, its current copy, and its group with the group's policy. Pure.

Nothing is stored. An entry is derived when it is first read, and kept until a write can change it.
A backed-up host path counts as a volume. ``other_copies`` has the copies that are not current.

The first evidence that exists decides where the current copy is:

1. The volume's record, once the volume has data.
2. The claims of the slots that still write to it.
3. The claims of former writers.
4. The last task of a writer that has no claims, such as a global service.
5. The nodes' reports of a volume with that name.

A group has all volumes that are connected by these ties, each of which includes the earlier ones:

1. ``writers``: a slot writes to both volumes.
2. ``label``: ``standby-group`` joins them, and one is new or they are on the same node.
3. ``readers``: a slot reads one of them, which is pinned, and is bound by the other too.

A volume whose writers use separate copies joins no group.
"""

from __future__ import annotations

import enum
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Literal

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.control.tasks import at_work, get_mounts, live, lost_node
from swarm_agent.core.objects.held_services import as_run
from swarm_agent.core.objects.kept_volumes import complete_spec
from swarm_agent.core.objects.labels import backup_scope
from swarm_agent.core.objects.labels.volume_options import VolumePolicy
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Node, Service, Task, VolumeClaim
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import classify_mount, has_copy, resolve_mounts, resolve_path_mounts
from swarm_agent.core.store import View, slot_index_key
from swarm_agent.core.store.tables import remember
from swarm_agent.core.store.volume_index import list_lookup_keys, make_group_key
from swarm_agent.data.map import claims, groups, operation_traits, sharing
from swarm_agent.data.map.groups import VolumeUser

Tie = Literal["writers", "label", "readers"]


class PlaceEvidence(enum.Flag):
    """What shows where a volume is. A decision that a stray copy must not affect accepts fewer kinds."""

    RECORD = enum.auto()
    CLAIM = enum.auto()
    FORMER_CLAIM = enum.auto()
    TASK = enum.auto()
    REPORT = enum.auto()
    IN_USE = RECORD | CLAIM
    STORED = IN_USE | FORMER_CLAIM
    ANY = STORED | TASK | REPORT


def list_slot_numbers(view: View, service: Service) -> list[int]:
    slots = {task.slot for task in view.tasks.by("service", service.id) if live(task)}
    slots = slots or {c.slot for c in view.volume_claims.by("service", service.spec.name) if not c.retired}
    return sorted(slots) or [1]


def list_candidates(view: View, name: str) -> list[tuple[Service, int]]:
    """Return the slots whose mounts may resolve to this name, ordered by service name and slot."""
    found: dict[tuple[str, int], Service] = {}
    for key, wanted in list_lookup_keys(name).items():
        for service in view.services.by("volume", key):
            for slot in _list_matching(view, service, wanted):
                found[service.spec.name or "", slot] = service
    return [(found[key], key[1]) for key in sorted(found)]


def _list_matching(view: View, service: Service, wanted: int | None) -> list[int]:
    if wanted is not None and any(map(live, view.tasks.by("slot", slot_index_key(service.id, wanted)))):
        return [wanted]
    return [slot for slot in list_slot_numbers(view, service) if wanted in (None, slot)]


def list_slots(view: View, service: Service) -> list[VolumeUser]:
    return [_resolve_present(view, service, slot) for slot in list_slot_numbers(view, service)]


def resolve_slot(service: Service, slot: int) -> VolumeUser:
    service = as_run(service)
    mounts = resolve_mounts(complete_spec(service).task_template, slot_volumes.sketch_task(service, slot))
    local = {name: mount for name, mount in mounts.items() if not classify_mount(mount).shared}
    paths = resolve_path_mounts(service.spec.labels, service.spec.task_template)
    return VolumeUser(service, slot, local | paths)


def _resolve_present(view: View, service: Service, slot: int) -> VolumeUser:
    """Leave out the kept volumes whose data a task still has in anonymous ones: a copy would be empty."""
    user = resolve_slot(service, slot)
    if not service.kept_paths:
        return user
    paths = slot_volumes.list_uninherited(service, _list_own_tasks(view, user))
    return user._replace(mounts={name: one for name, one in user.mounts.items() if one.target not in paths})


@remember
def list_users(view: View, name: str) -> list[VolumeUser]:
    users = (_resolve_stored(view, service.id, slot) for service, slot in list_candidates(view, name))
    return [user for user in users if name in user.mounts]


@remember
def _resolve_stored(view: View, service_id: str, slot: int) -> VolumeUser:
    """Resolve a slot's mounts once for all its volumes."""
    service = view.services.get(service_id)
    assert service is not None
    return _resolve_present(view, service, slot)


@remember
def list_writers(view: View, name: str) -> list[VolumeUser]:
    return [user for user in list_users(view, name) if name in user.written]


def list_group_users(view: View, names: Iterable[str]) -> list[VolumeUser]:
    """The slots that mount any of these volumes."""
    return list({user.name: user for name in names for user in list_users(view, name)}.values())


def list_slot_tasks(view: View, users: Iterable[VolumeUser]) -> list[Task]:
    return [task for user in users for task in _list_own_tasks(view, user)]


def _list_own_tasks(view: View, user: VolumeUser) -> Iterable[Task]:
    if defaults.is_global(user.service.spec):
        return view.tasks.by("service", user.service.id)
    return view.tasks.by("slot", slot_index_key(user.service.id, user.slot))


def list_followers(view: View, name: str) -> list[VolumeUser]:
    """Return the users that can change their node with a volume, which a global service cannot."""
    return [user for user in list_users(view, name) if not defaults.is_global(user.service.spec)]


@remember
def locate(view: View, name: str, evidence: PlaceEvidence = PlaceEvidence.ANY) -> Mapping[str, str]:
    """Return the host name of the node with a volume's current copy, by its id; nothing for a new volume.

    Writers with separate copies give several nodes, of which the one that was used last comes first.
    """
    if PlaceEvidence.RECORD in evidence and (volume := view.volumes.get(name)) and volume.epoch:
        return {volume.owner: volume.hostname}
    stored = sorted(view.volume_claims.by("volume", name), key=lambda claim: -claim.used_at)
    found = [c.current for c in stored if PlaceEvidence.CLAIM in evidence and slot_volumes.is_active(view, c)]
    if not found and PlaceEvidence.FORMER_CLAIM in evidence:
        found = [claim.current for claim in stored]
    if not found and PlaceEvidence.TASK in evidence:
        found = [claims.make_copy(view, task.node_id) for task in _list_unclaimed(view, name)[-1:]]
    if not found and PlaceEvidence.REPORT in evidence:
        holders = sorted(node.id for node in view.nodes.all() if name in node.description.volumes)
        found = [claims.make_copy(view, node_id) for node_id in holders]
    return {copy.node_id: copy.hostname for copy in found}


def list_owners(view: View, name: str, evidence: PlaceEvidence) -> list[str]:
    """Return the ids from ``locate``, except that a record counts even before its volume has data."""
    volume = view.volumes.get(name)
    return [volume.owner] if volume else list(locate(view, name, evidence))


def list_active_claims(view: View, name: str) -> list[VolumeClaim]:
    """Return the claims of the slots that still write to a volume."""
    return [claim for claim in view.volume_claims.by("volume", name) if slot_volumes.is_active(view, claim)]


def list_claimed(view: View, name: str) -> set[str]:
    """Return the ids of the nodes on which present or former writers last used a volume."""
    return {claim.current.node_id for claim in view.volume_claims.by("volume", name)}


def _list_unclaimed(view: View, name: str) -> list[Task]:
    """Return the tasks that have written to an existing copy without claiming it, oldest first."""
    writers = (user for user in list_writers(view, name) if not slot_volumes.is_tracked(user.service))
    ran = (task for task in list_slot_tasks(view, writers) if task.ready or task.status.started_at)
    used = (t for t in ran if name in get_mounts(view, t) and has_copy(view.nodes.get(t.node_id), name))
    return sorted(used, key=lambda task: task.created_at)


def locate_slot(view: View, name: str, user: VolumeUser) -> Mapping[str, str]:
    """Like ``locate``, for the copy of one slot. Unless the volume is pinned, each slot may have its own."""
    if volume := find_binding(view, name):
        return {volume.owner: volume.hostname}
    own = view.volume_claims.by("slot", (user.service.spec.name, user.slot))
    found = [claim.current for claim in own if claim.volume == name] or [
        claims.make_copy(view, task.node_id)
        for task in _list_own_tasks(view, user)
        if task.node_id and at_work(task) and name in get_mounts(view, task)
    ]
    return {copy.node_id: copy.hostname for copy in found} or locate(view, name, PlaceEvidence.REPORT)


def find_binding(view: View, name: str) -> ManagedVolume | None:
    """Return a volume's record if that, and not each slot's claim, decides which copy tasks use."""
    volume = view.volumes.get(name)
    return volume if volume and is_pinned(view, volume) and not is_unplaced(view, volume) else None


def locate_arrival(view: View, name: str) -> Mapping[str, str]:
    """Like ``locate``, for the node that is receiving a volume, or was chosen to create it."""
    volume = view.volumes.get(name)
    if volume and (operation := volume.operation) and operation_traits.brings_volume(operation):
        return {operation.target: claims.make_copy(view, operation.target).hostname}
    if volume and not volume.epoch and not is_unplaced(view, volume):
        return {volume.owner: volume.hostname}
    return {}


def list_holders(view: View, names: Iterable[str]) -> list[Node]:
    """Return the reachable nodes on which these volumes are in use, or are about to be."""
    places = (locate_arrival(view, name) or locate(view, name, PlaceEvidence.IN_USE) for name in names)
    ids = dict.fromkeys(node_id for place in places for node_id in place)
    return [node for node in map(view.nodes.get, ids) if node and not lost_node(node)]


def list_settled(view: View, names: Iterable[str]) -> list[str] | None:
    """Return the ids of the nodes that a new volume must share with these; None while one changes its node.

    A node that was only chosen for another new volume does not count, because that choice can still change.
    """
    found: list[str] = []
    for name in names:
        volume = view.volumes.get(name)
        if volume and volume.operation and operation_traits.changes_node(volume.operation):
            return None
        if volume is None or volume.epoch or is_busy(volume):
            found += locate_arrival(view, name) or locate(view, name)
    return found


def connect(first: str, list_tied: Callable[[str], Iterable[str]]) -> Iterator[str]:
    """Yield ``first`` and all that is tied to it, directly or through others. The nearest come first."""
    found, seen = [first], {first}
    for member in found:
        yield member
        others = [other for other in dict.fromkeys(list_tied(member)) if other not in seen]
        seen.update(others)
        found += others


@remember
def list_group(view: View, name: str, tie: Tie = "label") -> list[str]:
    """Return the volumes whose writers all run on one node. This one comes first, and then the nearest."""
    seen = {name: None}
    labelled: set[str] = set()

    def list_tied(member: str) -> Iterator[str]:
        others = _list_bound(view, member) if tie == "readers" else list_siblings(view, member)
        if tie != "writers" and member not in labelled and (joined := list_labelled(view, member)):
            labelled.update(joined)
            names = (*seen, *others, *joined)
            places = {n: next(iter(locate(view, n, PlaceEvidence.STORED)), "") for n in names}
            home = next(filter(None, places.values()), "")
            others += [other for other in joined if places[other] in ("", home)]
        others = [other for other in others if other not in seen]
        seen.update(dict.fromkeys(others))
        return (other for other in others if not _find_split(view, other))

    return list(connect(name, list_tied))


@remember
def list_siblings(view: View, name: str) -> list[str]:
    """The other volumes that this one's writers write to: the scope of backups and restores."""
    return sorted({other for user in list_writers(view, name) for other in user.written} - {name})


def list_beside(view: View, name: str) -> list[str]:
    """Return all volumes that this one's followers mount, even read-only."""
    return list(dict.fromkeys(other for user in list_followers(view, name) for other in user.mounts))


def _list_bound(view: View, name: str) -> list[str]:
    """Return the volumes that keep a slot on their node, of each slot that this volume keeps there."""
    bound = (
        [*u.written, *(n for n in u.mounts if _binds_readers(view, n))] for u in list_followers(view, name)
    )
    return sorted({other for names in bound if name in names for other in names})


def _binds_readers(view: View, name: str) -> bool:
    volume = view.volumes.get(name)
    return is_pinned(view, volume) if volume else wants_standbys(view, name)


@remember
def _find_split(view: View, name: str) -> str:
    return sharing.find_split(view, name, list_writers(view, name))


@remember
def list_labelled(view: View, name: str) -> list[str]:
    """The volumes that ``standby-group`` joins, wherever they are. If any, they include this one."""
    writers = list_writers(view, name) if groups.is_in_use(view) else []
    found: set[str] = set()
    for key in {make_group_key(user.service) for user in writers} - {""}:
        joined = _list_joined(view, key)
        found.update(joined if name in joined else ())
    return sorted(found)


@remember
def _list_joined(view: View, key: str) -> list[str]:
    services = view.services.by("volume-group", key)
    return groups.list_joined([user for service in services for user in list_slots(view, service)])


def partition(users: Mapping[str, Iterable[str]]) -> list[list[str]]:
    """Split data into the sets that common users connect. ``users``: services or stacks, by data's name."""
    used: defaultdict[str, list[str]] = defaultdict(list)
    for name, own in users.items():
        for user in own:
            used[user].append(name)
    parts: list[list[str]] = []
    for name in users:
        if not any(name in part for part in parts):
            parts.append(sorted(connect(name, lambda one: (n for u in users[one] for n in used.pop(u, ())))))
    return parts


@remember
def find_policy(view: View, name: str) -> VolumePolicy | None:
    """The policy of the volume's group if that moves, or else that of its writers.

    None also while the writers use separate copies, because no single node then has the data.
    """
    writers = list_writers(view, name)
    policy = next(filter(None, (options_of(user.service).volume for user in writers)), None)
    may_move = bool(writers) and groups.is_in_use(view) and not backup_scope.is_path_volume(name)
    if may_move and (common := _combine_policies(view, frozenset(list_group(view, name)))):
        if _find_split(view, name):
            return None
        policy = VolumePolicy(on_drain=common.on_drain) if groups.is_opted_out(name, writers) else common
    return None if policy is None or is_split(view, name, writers) else policy


@remember
def _combine_policies(view: View, names: frozenset[str]) -> VolumePolicy | None:
    writers = (user for name in sorted(names) for user in list_writers(view, name))
    return groups.combine_policies({user.service.id: user.service for user in writers}.values())


def is_split(view: View, name: str, writers: list[VolumeUser]) -> bool:
    return sharing.allows_several(writers) and bool(sharing.find_split(view, name, writers))


def wants_standbys(view: View, name: str) -> bool:
    policy = find_policy(view, name)
    return policy is not None and policy.standbys > 0


def starts_in_pool(view: View, name: str) -> bool:
    """Return whether a new volume is created in a pool. Compose's data is taken over outside it."""
    if not wants_standbys(view, name):
        return False
    return not any(list_compose_nodes(view, user.service, user.slot) for user in list_writers(view, name))


def list_compose_nodes(view: View, service: Service, slot: int) -> list[Node]:
    """Return the nodes within the constraints on which the slot's Compose container has anonymous volumes."""
    holders = list(view.nodes.by("compose-replica", f"{service.spec.name}.{slot}"))
    if not holders or STACK_LABEL not in service.spec.labels:
        return []
    return [node for node in holders if node_matches(defaults.constraints(service.spec.task_template), node)]


def is_pinned(view: View, volume: ManagedVolume) -> bool:
    """Whether tasks run only on the owner. A volume that was merely moved by hand follows its claim."""
    is_in_operation = volume.operation is not None and operation_traits.pins_volume(volume.operation)
    return volume.replicated or is_in_operation or find_policy(view, volume.id) is not None


def is_unplaced(view: View, volume: ManagedVolume) -> bool:
    """Whether the record only holds a lookup, and the volume is created wherever its first task starts."""
    if volume.lookup is None or volume.epoch or "restore" in volume.results:
        return False
    return not is_busy(volume) and not starts_in_pool(view, volume.id)


def is_busy(volume: ManagedVolume) -> bool:
    """Whether a request has to wait. An automatic operation gives way at some steps, and begins again."""
    return volume.operation is not None and not operation_traits.gives_way(volume.operation)
