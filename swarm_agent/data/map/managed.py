"""Queries about managed volumes: their tasks, standbys and backups, and why a task may not start. Pure."""

from __future__ import annotations

import difflib
from collections.abc import Iterable, Mapping, Sequence

from swarm_agent.core.control.scheduler.feasibility import options_of, state_of
from swarm_agent.core.control.tasks import at_work, get_mounts, lost_node, runs_under_lease, stopped
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.labels import backup_scope
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.records import Node, Service, Task, VolumeClaim, VolumeCopy
from swarm_agent.core.objects.stored.volume_records import KeptCopy, ManagedVolume, VolumeStandby
from swarm_agent.core.objects.volumes import (
    MAINTENANCE_LABEL,
    TEMPLATED,
    has_copy,
    is_directory,
    list_volume_keys,
)
from swarm_agent.core.store import View
from swarm_agent.core.store.tables import remember
from swarm_agent.data.backups.control import backups, default_target
from swarm_agent.data.failover import owners
from swarm_agent.data.map import claims, data_map, groups, operation_traits, sharing
from swarm_agent.data.map.groups import VolumeUser


def is_first_writer(view: View, service: Service, name: str) -> bool:
    """Whether findings about a volume belong to this service, so that each is reported once."""
    writers = data_map.list_writers(view, name) if name else []
    return not writers or writers[0].service.id == service.id


def list_unit(view: View, volume: ManagedVolume) -> list[ManagedVolume]:
    """The volumes of the group that fail over from one instant, by name."""
    names = () if is_opted_out(view, volume.id) else data_map.list_group(view, volume.id)[1:]
    others = (v for v in map(view.volumes.get, names) if v and v.epoch and not is_opted_out(view, v.id))
    return sorted((volume, *others), key=lambda member: member.id)


@remember
def is_opted_out(view: View, name: str) -> bool:
    return groups.is_opted_out(name, data_map.list_writers(view, name))


def list_misplaced(view: View, volume: ManagedVolume) -> list[Task]:
    """The tasks of readers that mount another node's volume of this name."""
    readers = (u for u in data_map.list_users(view, volume.id) if volume.id not in u.written)
    tasks = data_map.list_slot_tasks(
        view, (u for u in readers if defaults.mode(u.service.spec) == "replicated")
    )
    elsewhere = (task for task in tasks if at_work(task) and task.node_id not in ("", volume.owner))
    return [task for task in elsewhere if volume.id in get_mounts(view, task)]


def is_exclusive(view: View, name: str) -> bool:
    return sharing.is_exclusive(view, name, data_map.list_writers(view, name))


def find_host_path(view: View, name: str) -> str:
    """The directory that a volume stands for; "" for a Docker volume."""
    services = view.services.by("volume", name) if backup_scope.is_path_volume(name) else ()
    paths = (backup_scope.list_path_volumes(service.spec.labels).get(name) for service in services)
    return next(filter(None, paths), "")


def is_only_read(view: View, name: str) -> bool:
    """Whether a volume is a host path that is backed up although no service writes to it."""
    path = find_host_path(view, name)
    writers = data_map.list_writers(view, name) if path else []
    return bool(writers) and all(path in options_of(one.service).backed_up_read_paths for one in writers)


def is_held(volume: ManagedVolume) -> bool:
    return any(operation.holds for operation in volume.operations)


def is_ready(node: Node | None) -> bool:
    return node is not None and node.status.state == NodeState.READY


def is_evacuating(node: Node | None) -> bool:
    """Whether a node is drained for good, not for maintenance."""
    return (
        node is not None
        and node.spec.availability == "drain"
        and node.spec.labels.get(MAINTENANCE_LABEL) != "true"
    )


def moves_with_data(view: View, task: Task, node: Node | None) -> bool:
    """Whether a task may run on a drained node until its volume has moved."""
    if node is None or not len(view.volumes) or not is_evacuating(node):
        return False
    owned = (volume for volume in list_mounted(view, task) if volume.owner == node.id)
    return any((policy := data_map.find_policy(view, v.id)) and policy.on_drain == "move" for v in owned)


def list_leaving(view: View, node_id: str) -> list[str]:
    """The volumes that are moving off a node, or that may yet return there."""
    moves = ((v, move) for v in view.volumes.all() if (move := operation_traits.get_move(v)))
    return sorted(v.id for v, move in moves if node_id in (v.owner, move.source) and node_id != move.target)


def list_mounted(view: View, task: Task) -> list[ManagedVolume]:
    return list(filter(None, map(view.volumes.get, get_mounts(view, task))))


def writes_managed(view: View, task: Task) -> bool:
    mounts = get_mounts(view, task)
    return any(not mounts[volume.id].read_only for volume in list_mounted(view, task))


def list_tasks(view: View, volume: ManagedVolume) -> list[Task]:
    """The tasks on the owner that mount the volume and are not known to have ended."""
    return [
        task
        for task in _group_unfinished(view, volume.owner).get(volume.id, ())
        if not task.preset or stops_global_task(view, volume, task)
    ]


@remember
def _group_unfinished(view: View, node_id: str) -> Mapping[str, Sequence[Task]]:
    """Return a node's tasks that are not known to have ended, by the names of their volumes."""
    found: dict[str, list[Task]] = {}
    for task in view.tasks.by("node", node_id):
        if not task.status.state.terminal or _is_orphaned(view, task):
            for name in get_mounts(view, task):
                found.setdefault(name, []).append(task)
    return found


def stops_global_task(view: View, volume: ManagedVolume, task: Task) -> bool:
    """Whether a hold applies to a global service's task. It cannot follow a move, so that leaves it alone."""
    if task.preset != volume.owner:
        return False
    return operation_traits.stops_global_task(
        volume.operation, read_only=bool(get_mounts(view, task)[volume.id].read_only)
    )


def find_container(view: View, volume: ManagedVolume) -> str:
    """The id of the container of the volume's running writer; "" if there is none.

    Of several services, only the one that configures the backups is known to have the programs for a dump.
    """
    found = find_backup_writer(view, volume.id)
    writers = {user.service.id for user in ([found[0]] if found else data_map.list_writers(view, volume.id))}
    running = (t for t in list_tasks(view, volume) if t.ready and t.service_id in writers)
    return next((task.status.container.container_id for task in running if task.status.container), "")


def find_copy_user(view: View, volume: ManagedVolume, copies: Iterable[KeptCopy]) -> str:
    """An error if a task has fallen back to one of these copies. Its claim follows only once it runs."""
    for copy in copies:
        for task in view.tasks.by("node", copy.node_id) if copy.name == volume.id else ():
            if not task.status.state.terminal and volume.id in get_mounts(view, task):
                return (
                    f"the copy of volume {volume.id} on {get_hostname(view, copy.node_id)} is in use by "
                    f"{task.service_name}.{task.slot}: see swarmctl volume ls"
                )
    return ""


def _is_orphaned(view: View, task: Task) -> bool:
    return task.status.state == TaskState.ORPHANED and bool(lost_node(view.nodes.get(task.node_id)))


def is_stopped(view: View, volume: ManagedVolume) -> bool:
    """Whether no task can write any more: each has ended, is fenced, or was on a node that was removed."""
    owner = view.nodes.get(volume.owner)
    if owner is None:
        return True
    for task in list_tasks(view, volume):
        harmless = runs_under_lease(view, task) or get_mounts(view, task)[volume.id].read_only
        if not (harmless and stopped(view, task)):
            return False
    return True


def get_stop_period(view: View, volume: ManagedVolume) -> int:
    """The longest time that the volume's tasks may take to drain their connections and stop."""
    periods = [0]
    for task in list_tasks(view, volume):
        service, revision = view.services.get(task.service_id), view.revisions.get(task.revision_id)
        grace = defaults.stop_grace(defaults.container(revision.template)) if revision else 0
        periods.append(grace + (options_of(service).drain if service else 0))
    return max(periods)


def find_last_claim(view: View, volume: ManagedVolume) -> VolumeClaim | None:
    """The claim that has the latest use of the owner's copy."""
    own = (c for c in view.volume_claims.by("volume", volume.id) if c.current.node_id == volume.owner)
    return max(own, key=lambda c: (c.used_at, c.current.deleted), default=None)


def is_missing(view: View, volume: ManagedVolume) -> bool:
    """Whether the owner's copy was deleted, even if an empty volume has taken its name since."""
    if path := find_host_path(view, volume.id):
        record = view.tables[HostPath].get(path)
        return record is not None and volume.owner in record.absent
    last = find_last_claim(view, volume)
    return not has_copy(view.nodes.get(volume.owner), volume.id) or bool(last and last.current.deleted)


def may_start_empty(view: View, volume: ManagedVolume) -> bool:
    """Whether an operator chose an owner that has no copy, and no task has run there yet."""
    last = find_last_claim(view, volume)
    return last is not None and last.pending and not last.confirmed and not volume.replicated


def get_owner_copy(view: View, volume: ManagedVolume) -> VolumeCopy:
    return VolumeCopy(node_id=volume.owner, hostname=volume.hostname, deleted=is_missing(view, volume))


def is_lost(view: View, volume: ManagedVolume) -> bool:
    """Whether the current data is out of reach. That of a broken owner may still be moved or backed up."""
    is_down = bool(lost_node(view.nodes.get(volume.owner)))
    return is_down or is_missing(view, volume) or owners.is_rewound(view, volume)


def has_whole_set(unit: Iterable[ManagedVolume], node_id: str) -> bool:
    """Whether a standby has snapshots of the current history of all these volumes, from one instant."""
    numbers = {
        next((s.snapshot for s in volume.standbys if (s.node_id, s.epoch) == (node_id, volume.epoch)), 0)
        for volume in unit
    }
    return len(numbers) == 1 and 0 not in numbers


def list_current_standbys(view: View, volume: ManagedVolume) -> list[VolumeStandby]:
    """The standbys from which the volume's task could continue."""
    unit = list_unit(view, volume) if volume.standbys else []
    return [standby for standby in volume.standbys if has_whole_set(unit, standby.node_id)]


def list_promotable(view: View, volume: ManagedVolume) -> list[VolumeStandby]:
    """The current standbys that are reachable, newest first."""
    current = list_current_standbys(view, volume)
    return sorted((s for s in current if not lost_node(view.nodes.get(s.node_id))), key=lambda s: -s.snapshot)


def has_failed(volume: ManagedVolume, standby: VolumeStandby) -> bool:
    """Whether a failover to the standby has failed since the owner was lost or broke."""
    last = volume.results.get("failover")
    if last and last.error and last.error == standby.error and last.finished_at > volume.broken_at > 0:
        return True  # replications continue, so not every error is a failover's
    return bool(standby.error) and standby.attempted_at > volume.lost_at > 0


def get_hostname(view: View, node_id: str) -> str:
    return claims.make_copy(view, node_id).hostname


def format_location(view: View, volume: ManagedVolume) -> str:
    node = view.nodes.get(volume.owner)
    if not lost_node(node) and is_missing(view, volume):
        return f'volume "{volume.id}" is missing on node {volume.hostname}'
    if not lost_node(node) and owners.is_rewound(view, volume):
        return f'the copy of volume "{volume.id}" on node {volume.hostname} is older than its standby\'s copy'
    state = "no longer in the swarm" if node is None else state_of(node)
    return f'volume "{volume.id}" is on node {volume.hostname}' + (f", which is {state}" if state else "")


def find_last_standbys(view: View, volume: ManagedVolume) -> str:
    """A warning if only standbys may have the data, which the replication of other data would delete."""
    hosts = [get_hostname(view, s.node_id) for s in list_current_standbys(view, volume)]
    if not hosts or not is_lost(view, volume):
        return ""
    return (
        f"the standby on {', '.join(hosts)} may have the last copy of volume {volume.id}: to keep it, run "
        f"swarmctl volume failover {volume.id}"
    )


def list_owned_by(view: View, node_ids: Iterable[str]) -> list[ManagedVolume]:
    """The pinned volumes whose only current copy is on one of these nodes."""
    wanted = set(node_ids)
    return [v for v in view.volumes.all() if v.owner in wanted and v.epoch and data_map.is_pinned(view, v)]


def is_backed_up(view: View, user: VolumeUser, name: str) -> bool:
    return backups.resolve_volume_policy(view, user.service, name, user.mounts[name]) is not None


def list_names(view: View) -> set[str]:
    """The volumes that a record, a node or a service has."""
    names = {claim.volume for claim in view.volume_claims.all() if not is_directory(claim.volume)}
    names.update(volume.id for volume in view.volumes.all())
    names.update(name for node in view.nodes.all() for name in node.description.volumes)
    return names.union(*map(list_volume_keys, view.services.all())) - {TEMPLATED}


def suggest_name(view: View, name: str) -> str:
    """The next step after a volume was not found. The name may lack its stack's prefix, or be a service's."""
    names = sorted(list_names(view) - {name})
    slots = (
        user for one in view.services.by("name", name.lower()) for user in data_map.list_slots(view, one)
    )
    similar = [one for one in names if one.endswith(f"_{name}")]
    similar = similar or sorted({one for user in slots for one in user.written} - {name})
    similar = similar or difflib.get_close_matches(name, names, 1)
    return f"did you mean {' or '.join(similar[:3])}?" if similar else "see swarmctl volume ls"


def find_backup(view: View, name: str) -> BackupPolicy | None:
    found = find_backup_writer(view, name)
    return found[1] if found else None


def find_backup_writer(view: View, name: str) -> tuple[VolumeUser, BackupPolicy] | None:
    """Return the writer that decides a volume's backups, and their settings; None if it gets no backups.

    This is the only place that combines the writers' labels with the default target.
    """
    writers = data_map.list_writers(view, name)
    found = _choose_backup_writer(view, name, writers)
    if found is None or data_map.is_split(view, name, writers):
        return None
    return None if default_target.find_obstacle(view, name, writers, found) else found


def find_default_obstacle(view: View, name: str) -> str:
    """Return why the default target cannot back up a volume that it should cover; otherwise ""."""
    writers = data_map.list_writers(view, name)
    found = _choose_backup_writer(view, name, writers)
    return default_target.find_obstacle(view, name, writers, found) if found else ""


def find_backup_settings(view: View, name: str) -> BackupPolicy | None:
    """Like ``find_backup``, but also for split writers, whose earlier backups can still be read."""
    found = _choose_backup_writer(view, name, data_map.list_writers(view, name))
    return found[1] if found else None


def _choose_backup_writer(
    view: View, name: str, writers: list[VolumeUser]
) -> tuple[VolumeUser, BackupPolicy] | None:
    """Labels that name a target or a repository come before the default. The most careful method wins."""
    first = list({user.service.id: user for user in reversed(writers)}.values())
    found = [
        (user, backup)
        for user in first
        if (backup := backups.resolve_volume_policy(view, user.service, name, user.mounts[name]))
    ]
    if named := [one for one in found if backups.names_storage(one[0].service.spec.labels)]:
        found = named
    elif backups.has_default(view):
        found += default_target.list_covered(view, name, first)
    if len(found) <= 1:
        return next(iter(found), None)
    return min(
        found, key=lambda one: (backups.rank_method(one[0].service, one[0].mounts[name], one[1]), one[0].name)
    )


def is_dumped(view: View, name: str) -> bool:
    """Whether a backup needs a running task, for its command or for a database's recipe."""
    if (found := find_backup_writer(view, name)) is None:
        return False
    user, backup = found
    return (
        bool(backup.command)
        or backups.choose_method(user.service, user.mounts[name], backup).kind == "recipe"
    )


def list_backup_group(view: View, name: str) -> list[str]:
    """The volumes that are backed up at one instant, and so restored together, beginning with this one.

    That takes a stop or a snapshot. Other volumes are on their own, so one failure does not affect the rest.
    """
    own = find_backup_writer(view, name)
    if own is None or own[1].consistency not in ("stop", "snapshot"):
        return [name] if own else []

    def is_joint(other: str) -> bool:
        found = find_backup_writer(view, other)
        return found is not None and sharing.is_joint(view, own, found)

    return list(data_map.connect(name, lambda member: filter(is_joint, data_map.list_siblings(view, member))))
