"""Judges the data that a volume's task stores outside the volume. Pure.

The owner inspects each task once it runs, and again in the step ``check``. Then:

1. An operation that stops the task is refused if an anonymous volume inside the volume has data, because the
   next task would get a new one. A move or adoption is also refused for a mount point on the node.
   A restore may be urgent, so it ignores the paths that are ephemeral or excluded from backups. Force
   does not waive the rule: any other path may have the only copy of a database.
2. A backup of files names the places with data that it leaves out. A dump does not depend on mounts.
3. All other places are only reported: the task may keep nothing of value there.
"""

from __future__ import annotations

from hashlib import blake2b

from msgspec.structs import replace

from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.labels.backup_scope import is_path_volume
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, OutsideData, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.core.objects.volumes import is_within
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups
from swarm_agent.data.map import data_map, managed

MAX_PLACES = 16
MANUAL = "docs/volumes.md#data-outside-a-volume"


def is_supported(view: View, volume: ManagedVolume) -> bool:
    return view.nodes.get(volume.owner) is not None and volume.epoch > 0 and not is_path_volume(volume.id)


def find_uninspected(view: View, volume: ManagedVolume) -> str:
    """The id of the running writer's container, if that has to be inspected."""
    if not is_supported(view, volume) or not (
        data_map.find_policy(view, volume.id) or managed.find_backup(view, volume.id)
    ):
        return ""
    container = managed.find_container(view, volume)
    return "" if container == volume.inspected else container


def make_step_id(volume: ManagedVolume, container: str) -> str:
    return f"inspect-{blake2b(f'{volume.id}/{container}'.encode(), digest_size=8).hexdigest()}"


def apply_inspection(view: View, volume: ManagedVolume, report: VolumeReport) -> ManagedVolume:
    container = find_uninspected(view, volume) if report.outside is not None else ""
    if not container or report.id != make_step_id(volume, container):
        return volume
    return replace(volume, outside=report.outside, inspected=container)


def apply_check(
    view: View, volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport
) -> tuple[ManagedVolume, VolumeOperation]:
    """The records after a successful step. The operation has an error if it is refused."""
    if operation.steps[0] != "check" or not is_supported(view, volume):
        return volume, operation
    if report.outside is not None:
        volume = replace(volume, outside=report.outside)
    places = [place for place in list_places(view, volume) if place.has_data]
    if operation.backup is None or operation.backup.consistency != "snapshot":
        places = [place for place in places if place.kind != "host" or operation.backup is None]
    refusing = (p for p in places if p.kind in ("anonymous", "host") and p.relation == "inside")
    if report.outside and "stop" in operation.steps and (place := next(refusing, None)):
        error = f"the operation was refused and the task was not stopped, because {describe(volume, place)}"
        return volume, replace(operation, error=error)
    if operation.backup is not None and operation.backup.consistency == "dump":
        return volume, operation
    return volume, replace(operation, omitted=tuple(place.path for place in places))


def apply_restore_check(
    view: View, volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport
) -> tuple[ManagedVolume, VolumeOperation]:
    """Return the records after a restore's ``check``. The operation has an error if it would discard data."""
    if report.outside is None or not is_supported(view, volume):
        return volume, operation
    volume = replace(volume, outside=report.outside)
    return volume, replace(operation, error=_find_restore_error(view, volume))


def list_endangered(view: View, volume: ManagedVolume) -> list[OutsideData]:
    """Return the anonymous volumes inside the volume that a restore would discard without keeping a copy."""
    nested = [place for place in volume.outside if place.kind == "anonymous" and place.relation == "inside"]
    if not nested or not is_supported(view, volume) or managed.is_lost(view, volume):
        return []
    if not managed.find_container(view, volume):
        return []
    services = [user.service for user in data_map.list_writers(view, volume.id)]
    return [place for place in nested if all(_is_wanted(one, place.path) for one in services)]


def _is_wanted(service: Service, path: str) -> bool:
    unkept = kept_volumes.list_unkept(service.spec.labels, service.spec.task_template, (path,))
    return path in unkept and not backups.is_excluded(service, path, Mount(type="volume", target=path))


def _find_restore_error(view: View, volume: ManagedVolume) -> str:
    place = next((one for one in list_endangered(view, volume) if one.has_data), None)
    if place is None:
        return ""
    return (
        f"the operation was refused and the task was not stopped, because {describe(volume, place)}. If "
        f"that data is of no value, list the path in the label {PREFIX}ephemeral-volumes"
    )


def list_places(view: View, volume: ManagedVolume) -> list[OutsideData]:
    """The inspected places that the volume's backups, standbys or moves lack."""
    if not volume.outside:
        return []
    backup, policy = managed.find_backup(view, volume.id), data_map.find_policy(view, volume.id)
    is_copied = backup is None if policy is None else policy.standbys > 0 or policy.on_drain == "move"
    is_dumped = backup is not None and backup.consistency == "dump" and not is_copied
    siblings = data_map.list_siblings(view, volume.id)
    covered = [name for name in siblings if backup is None or managed.find_backup(view, name)]
    places = [place for place in volume.outside if place.kind != "volume" or place.source not in covered]
    if not is_copied:
        places = [place for place in places if not _is_settled(view, volume, place)]
    if is_dumped:  # it would be restored beneath such a volume
        return [p for p in places if p.kind == "anonymous" and p.relation == "inside" and p.has_data]
    return places


def _is_settled(view: View, volume: ManagedVolume, place: OutsideData) -> bool:
    """Whether a nested volume or bind mount is backed up as a host path, or is declared to need no backup."""
    mount = Mount(type=place.kind, source=place.source, target=place.path)
    return place.kind in ("volume", "bind") and any(
        backups.is_excluded(user.service, place.source, mount)
        or any(is_within(place.source, path) for path in options_of(user.service).backed_up_paths)
        for user in data_map.list_writers(view, volume.id)
    )


def is_serious(volume: ManagedVolume, place: OutsideData) -> bool:
    """Whether the place probably has, or is about to get, the data that the volume was meant for."""
    if place.relation != "inside":
        return place.replaces
    return place.has_data or volume.last_backup is None  # a task that has just started has written nothing


def describe(volume: ManagedVolume, place: OutsideData) -> str:
    """The place, and how to bring its data into a volume."""
    name, path = f'volume "{volume.id}"', place.path
    if place.kind == "host":
        return (
            f"{path} is missing from the snapshots and moves of {name}, because {place.source} is a mount "
            f"point on {volume.hostname}. Copy its files into the volume, and unmount it"
        )
    if place.kind == "bind":
        return (
            f"{path} is not part of {name}, because it is a bind mount of {place.source}. Copy its files "
            "into a named volume and mount that, or mount it read-only"
        )
    if place.kind == "volume":
        return (
            f"{path} is not part of {name}, because it is volume {place.source}, which is not backed up or "
            "moved with it. Use a local volume there, and list it in backup.volumes"
        )
    state = "has data" if place.has_data else "was empty when last inspected"
    state += f", while {name} is empty" if place.replaces and place.relation != "inside" else ""
    return (
        f"{path} is not part of {name}, because it is an anonymous volume, such as an image's VOLUME "
        f"creates. It {state}. Copies of the volume lack it, and each restart of the task empties it. Copy "
        f"the data from Docker volume {place.source} on {volume.hostname} into a named volume, and mount "
        f"that at {path} ({MANUAL})"
    )
