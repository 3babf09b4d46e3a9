"""Lists the data that the services of a restored swarm need, and whether it is back. Pure.

Each volume, data folder, host path and uploaded image has the first of these states that applies:

``restorable``
    It is lost, and has backup labels.
``missing``
    It is lost and has no backup, so its tasks wait.
``restored``
    It comes from a backup.
``empty``
    It was lost, and its tasks have started, or will start, without its data.
``present``
    A host has it.

A lost volume that has a backup, but no longer a service, is ``unused``. Nothing restores it or waits for it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal, NamedTuple

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.spec.project_files import DATA_INFIX
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.records import VolumeClaim
from swarm_agent.core.objects.volumes import has_copy, is_directory, is_within
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.map.data_map import PlaceEvidence
from swarm_agent.data.placement import host_paths

DataState = Literal["restorable", "missing", "restored", "empty", "present", "unused"]


class DataItem(NamedTuple):
    kind: str
    name: str
    state: DataState
    services: tuple[str, ...]
    saved_at: int = 0  # of the restored backup or, while it is restorable, of the last known one
    backup: str = ""
    volume: str = ""  # the name that operations take; a host path has one only if it is backed up
    is_excluded: bool = False  # a service declares that it needs no backup


def list_data(view: View) -> list[DataItem]:
    volumes = [*_list_volumes(view), *_list_lost_directories(view)]
    covered = [item.name for item in volumes if item.kind == "host path"]
    return [*volumes, *(one for one in _list_paths(view) if not any(is_within(one.name, c) for c in covered))]


def list_lost_claims(view: View, name: str) -> list[VolumeClaim]:
    """Return the claims of slots that wait for a copy on a lost node."""
    found = data_map.list_active_claims(view, name)
    return [claim for claim in found if lost_node(view.nodes.get(claim.current.node_id))]


def _list_volumes(view: View) -> Iterator[DataItem]:
    for name in sorted(managed.list_names(view)):
        users = data_map.list_users(view, name)
        services = tuple(sorted({user.service.spec.name or "" for user in users}))
        if (services or managed.find_backup(view, name)) and (state := _judge_volume(view, name)):
            volume = view.volumes.get(name)
            result = volume and volume.results.get("restore")
            backup = result.restored if result and state == "restored" else None
            backup = volume.last_backup if volume and state == "restorable" else backup
            path = managed.find_host_path(view, name)
            kind = "host path" if path else "data folder" if DATA_INFIX in name else "volume"
            item = DataItem(kind, path or name, state, services, *((backup.at, backup.id) if backup else ()))
            is_excluded = any(backups.is_excluded(user.service, name, user.mounts[name]) for user in users)
            yield item._replace(volume=name, is_excluded=is_excluded and not managed.find_backup(view, name))
        elif not services:
            yield from _list_unused(view, name)


def _list_lost_directories(view: View) -> Iterator[DataItem]:
    for path in sorted({claim.volume for claim in view.volume_claims.all() if is_directory(claim.volume)}):
        if waiting := {claim.service for claim in list_lost_claims(view, path)}:
            users = waiting.union(one.spec.name or "" for one in host_paths.list_users(view, path))
            yield DataItem("host path", path, "missing", tuple(sorted(users)), volume=path)


def _list_unused(view: View, name: str) -> Iterator[DataItem]:
    volume = view.volumes.get(name)
    if volume and (backup := volume.last_backup) and lost_node(view.nodes.get(volume.owner)):
        yield DataItem("volume", name, "unused", (), backup.at, backup.id, name)


def _judge_volume(view: View, name: str) -> DataState | None:
    """Return None for a volume that no task has created yet."""
    volume, own = view.volumes.get(name), list(view.volume_claims.by("volume", name))
    evidence = PlaceEvidence.IN_USE if data_map.find_binding(view, name) else PlaceEvidence.CLAIM
    is_lost = any(lost_node(view.nodes.get(node_id)) for node_id in data_map.locate(view, name, evidence))
    if is_lost or (volume and lookups.get_state(volume) in lookups.MAY_HAVE_BACKUPS):
        return "restorable" if managed.find_backup(view, name) else "missing"
    result = volume and volume.results.get("restore")
    if volume and result and not result.error and result.target == volume.owner:
        return "restored"
    holders = [node for node in view.nodes.all() if has_copy(node, name)]
    if any(claim.given_up or (claim.restored and claim.previous) for claim in own):
        return "empty"
    if not own and volume is None and any(map(lost_node, holders)):  # such as that of a global service
        return "empty"
    return "present" if holders else None


def is_path_missing(view: View, record: HostPath) -> bool:
    """Return whether a path that a node has had is now on none, and every node has checked."""
    up = {node.id for node in view.nodes.all() if managed.is_ready(node)}
    return bool(record.seen) and not record.present and up <= record.absent.keys()


def _list_paths(view: View) -> Iterator[DataItem]:
    for record in sorted(view.tables[HostPath].all(), key=lambda one: one.id):
        users = tuple(sorted(one.spec.name or "" for one in host_paths.list_users(view, record.id)))
        if not users:
            continue
        if is_path_missing(view, record):
            yield DataItem("host path", record.id, "missing", users)
        elif record.present:
            yield DataItem("host path", record.id, "empty" if record.given_up else "present", users)
