"""An operator's choice between the copies of a volume: ``swarmctl volume use`` and ``accept``. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.feasibility import demand_of, options_of, preferences_of
from swarm_agent.core.control.scheduler.rejections import reasons, refusal_of
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.tasks import at_work, get_mounts, lost_node
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec, NotFound
from swarm_agent.core.objects.labels.backup_scope import name_path_volume
from swarm_agent.core.objects.stored.pool_records import NO_DATA
from swarm_agent.core.objects.stored.records import Node, VolumeClaim
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import has_copy, is_directory
from swarm_agent.core.store import Store
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.engine.copies import keep_snapshots, mark_diverged
from swarm_agent.data.failover import owners
from swarm_agent.data.kinds.lookup import dismiss_backups
from swarm_agent.data.kinds.switch import switch_copy
from swarm_agent.data.map import claims, data_map, managed, sharing, task_data
from swarm_agent.data.placement.host_paths import build_filter, replace_filter


def select_claims(store: Store, volume: str, service: str = "", slot: int | None = None) -> list[VolumeClaim]:
    """The claims on a volume, optionally of one service or slot. Raises NotFound if there are none."""
    found = [
        claim
        for claim in _list_claims(store, volume)
        if service in ("", claim.service) and slot in (None, claim.slot)
    ]
    if not found:
        scope = (f" of service {service}" if service else "") + ("" if slot is None else f" in slot {slot}")
        # no similar name is suggested, because the choice would take that volume's task off its data
        raise NotFound(f"no task{scope} has used a local volume named {volume}: see swarmctl volume ls")
    return sorted(found, key=lambda claim: (claim.service, claim.slot))


def _list_claims(store: Store, name: str) -> list[VolumeClaim]:
    """The claims on a volume, with a new one if a writer of a managed volume has not run yet."""
    found, volume = list(store.volume_claims.by("volume", name)), store.volumes.get(name)
    writers = data_map.list_writers(store, name) if volume else []
    if volume is None or (len(writers) != 1 and not managed.find_backup(store, name)):
        return found
    for user in writers:
        task = slot_volumes.sketch_task(user.service, user.slot)
        claim = claims.make_claim(task, name, managed.get_owner_copy(store, volume))
        found += [] if store.volume_claims.get(claim.id) else [claim]
    return found


def accept_copies(store: Store, selected: list[VolumeClaim]) -> list[ManagedVolume | VolumeClaim]:
    """The changed records after the claims' current copies are accepted."""
    volume = store.volumes.get(selected[0].volume)
    displaces = volume is not None and lookups.get_state(volume) == "late"
    changed: list[ManagedVolume | VolumeClaim] = []
    if volume is not None and displaces:
        changed.append(dismiss_backups(volume))
    for claim in selected:
        accepted = replace(claim, previous=(), restored=False)
        # No node reports that a host directory was deleted.
        is_gone = is_directory(claim.volume) or store.nodes.get(claim.current.node_id) is None
        if slot_volumes.find_service(store, claim) is None and is_gone:
            changed.append(replace(accepted, current=replace(claim.current, deleted=True)))  # accept the loss
        elif claim.previous or displaces:
            changed.append(accepted)
    return changed


def use_copy(
    store: Store, usage: ClusterUsage, selected: list[VolumeClaim], node: Node, *, allow_empty: bool = False
) -> list[ManagedVolume | VolumeClaim]:
    """The one write with which slots switch to the copy on ``node``, with the other volumes of those slots.

    Raises:
        InvalidSpec: the slots use different copies.
        FailedPrecondition: the node has no copy, or cannot run a task.
    """
    selected = [claim for claim in selected if slot_volumes.is_active(store, claim)] or selected
    if accepted := _accept_older(store, selected[0].volume, node):
        return [*accepted, *selected]
    places = {task_data.locate_claim(store, claim) for claim in selected}
    is_lost = all(lost_node(store.nodes.get(place)) for place in places)  # so all its users need another
    # Replicas are meant to have copies of their own, unless the volume is to be backed up as one.
    has_replicas = len({c.service for c in selected}) < len(selected)
    name = selected[0].volume
    is_one = sharing.allows_several(data_map.list_writers(store, name)) or managed.find_backup(store, name)
    if not is_one and (len(places) > 1 or (has_replicas and not is_lost)):
        users = ", ".join(f"{c.service}.{c.slot} on {c.current.hostname}" for c in selected[:10])
        raise InvalidSpec(
            f"volume {selected[0].volume} is used by {users}: choose one with --service and --slot"
        )
    by_volume: dict[str, list[VolumeClaim]] = {}
    for claim in selected:
        _check_node(store, usage, claim, node)
        siblings = _list_siblings(store, claim)
        _check_siblings_keep_data(store, claim, siblings, node)
        for sibling in siblings:
            by_volume.setdefault(sibling.volume, []).append(sibling)
    return [row for chosen in by_volume.values() for row in switch_claims(store, chosen, node, allow_empty)]


def _accept_older(store: Store, name: str, node: Node) -> list[ManagedVolume]:
    """The records of a group that continues on its owner's older pool. The standbys' snapshots are kept."""
    volume = store.volumes.get(name)
    if volume is None or volume.owner != node.id or not owners.is_rewound(store, volume):
        return []
    if managed.is_missing(store, volume):
        return []
    unit = managed.list_unit(store, volume)
    for member in unit:
        if data_map.is_busy(member):
            raise FailedPrecondition(
                f"volume {member.id} has an operation in progress: wait for it, or cancel it"
            )
        if owners.find_rewind(store, member) == NO_DATA:
            warning = managed.find_last_standbys(store, member) or "see swarmctl doctor"
            raise FailedPrecondition(f"the pool of {member.hostname} lacks volume {member.id}: {warning}")
    kept = (keep_snapshots(member, store.now) for member in unit)
    return [replace(mark_diverged(member), operations=()) for member in kept]


def _find_holder(store: Store, claim: VolumeClaim) -> Node | None:
    """The reachable node that has the claim's data."""
    node, volume = store.nodes.get(task_data.locate_claim(store, claim)), store.volumes.get(claim.volume)
    if lost_node(node) or (volume and lookups.is_waiting(volume)):
        return None
    is_missing = managed.is_missing(store, volume) if volume else claim.current.deleted
    return None if is_missing or not claims.may_have_data(node, claim) else node


def _check_siblings_keep_data(
    store: Store, claim: VolumeClaim, siblings: list[VolumeClaim], node: Node
) -> None:
    """Giving up a lost volume or a host directory must not take the task off its other volumes."""
    others = [other for other in siblings if not (is_directory(claim.volume) and is_directory(other.volume))]
    for other in others if is_directory(claim.volume) or not _find_holder(store, claim) else ():
        if (holder := _find_holder(store, other)) and not claims.may_have_data(node, other):
            raise FailedPrecondition(
                f"{claim.service} also writes to {_name_data(other.volume)}, which would start empty on "
                f"{node.description.hostname}: choose {holder.description.hostname}, which has its data"
            )


def _list_siblings(store: Store, claim: VolumeClaim) -> list[VolumeClaim]:
    """The claims on all volumes that the slot's task writes to."""
    service, slot = slot_volumes.find_service(store, claim), (claim.service, claim.slot)
    if service is None:
        return list(store.volume_claims.by("slot", slot))
    names = {c.volume for c in store.volume_claims.by("slot", slot)}
    names.update(get_mounts(store, slot_volumes.sketch_task(service, claim.slot)))
    own = (c for name in sorted(names) for c in _list_claims(store, name) if (c.service, c.slot) == slot)
    return [c for c in own if c.id == claim.id or slot_volumes.is_declared(store, c)]


def switch_claims(
    store: Store, chosen: list[VolumeClaim], node: Node, allow_empty: bool
) -> list[ManagedVolume | VolumeClaim]:
    """The changed records of one volume. Its owner stays if it is not pinned and other slots have copies."""
    name, target = chosen[0].volume, claims.make_copy(store, node.id)
    volume, exists = store.volumes.get(name), has_copy(node, name)
    if volume and data_map.is_busy(volume):
        raise FailedPrecondition(f"volume {name} has an operation in progress: wait for it, or cancel it")
    others = [c for c in store.volume_claims.by("volume", name) if c not in chosen]
    if (
        volume
        and not data_map.is_pinned(store, volume)
        and any(slot_volumes.is_active(store, c) for c in others)
    ):
        volume = None
    replaced = volume is not None and (volume.owner != node.id or managed.is_missing(store, volume))
    rows: list[ManagedVolume | VolumeClaim] = []
    is_known = exists or all(claims.may_have_data(node, claim) for claim in chosen)
    is_known = is_known and name not in node.description.empty_volumes
    chosen = [replace(claim, previous=(), restored=False) for claim in chosen]
    if volume and volume.lookup and not volume.epoch:  # no data is replaced
        rows.append(dismiss_backups(replace(volume, owner=node.id, hostname=target.hostname)))
    elif volume and lookups.is_waiting(volume) and not replaced:
        rows.append(dismiss_backups(volume))
    elif volume and replaced:
        # A standby that is down cannot take over. Its snapshot becomes a kept copy.
        if managed.list_promotable(store, volume) and (warning := managed.find_last_standbys(store, volume)):
            raise FailedPrecondition(f"{warning} first")
        volume = dismiss_backups(volume) if lookups.is_waiting(volume) else volume
        rows.append(switch_copy(store, volume, node.id, store.now))
        chosen += [c for c in others if c.current.node_id == volume.owner and not c.retired]
    for claim in chosen:
        if claim.current == target and not replaced:
            rows.append(claim)
        elif is_known or allow_empty:
            rows.append(replace(claim, current=target, confirmed=exists, pending=True, used_at=store.now))
        else:
            raise FailedPrecondition(
                f"node {target.hostname} has no {'known ' * is_directory(name)}copy of {_name_data(name)}, "
                f"which {claim.service} uses, and this "
                "command transfers no data. Copy the data there first. With --allow-empty, each of the "
                "task's volumes that the node lacks starts empty"
            )
    return rows


def _name_data(name: str) -> str:
    return f"{'host path' if is_directory(name) else 'volume'} {name}"


def _check_node(store: Store, usage: ClusterUsage, claim: VolumeClaim, node: Node) -> None:
    """Refuse a node on which the slot's next task would stay pending."""
    service = slot_volumes.find_service(store, claim)
    revision = store.revisions.get(service.revision_id) if service else None
    placed = {task.node_id for task in slot_volumes.list_tasks(store, claim) if at_work(task)}
    if service is None or revision is None or not placed or node.id in placed:
        return
    # The node reports a restored directory only with its next check.
    paths = {path: store.volumes.get(name_path_volume(path)) for path in options_of(service).backed_up_paths}
    restored = [path for path, volume in paths.items() if volume and volume.owner == node.id]
    requirements = demand_of(revision, store)
    preferences = preferences_of(revision, service, store, usage, preset=True)
    preferences = replace_filter(preferences, build_filter(store, service, revision, restored))
    if code := refusal_of(usage, requirements, preferences, usage.rows.get(node.id, node)):
        (reason,) = reasons(usage, store, requirements, preferences, {code: 1}, node.id)
        why = reason.best or reason.text
        raise FailedPrecondition(f"{claim.service} cannot run on {node.description.hostname}: {why}")
