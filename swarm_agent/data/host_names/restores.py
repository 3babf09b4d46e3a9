"""Lists the host names that a backup stores, and gives restored data its names back. Pure.

A slot's name comes from the first of these that has one. Without any, the slot keeps its present name.

1. The backup's entry for this slot.
2. The backup's only other name, if one writer is left or only one is a known database server. That covers a
   renamed service, and the name that a node has found among the files of a backup without entries.
3. The slot's task that ran when the data was saved.
4. The slot's name at that time.

For a backup, 3 and 4 apply only if the slot writes no other data, which needs the present name.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.databases import servers
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.host_name_records import SlotHostName
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.store import View
from swarm_agent.data.host_names import slots
from swarm_agent.data.host_names.slots import NamedSlot
from swarm_agent.data.map import claims, data_map, managed
from swarm_agent.data.map.groups import VolumeUser


def _identify(view: View, user: VolumeUser, node_id: str) -> NamedSlot:
    name = user.service.spec.name or ""
    if defaults.is_global(user.service.spec):
        return NamedSlot(name, 0, claims.make_copy(view, node_id).hostname)
    return NamedSlot(name, user.slot)


def _make_key(slot: NamedSlot) -> str:
    return f"{slot.service}.{slot.slot}"


def list_for_backup(view: View, volume: ManagedVolume) -> dict[str, str]:
    """Return the names of the volume's writers by ``SERVICE.SLOT``."""
    if not any(view.tables[SlotHostName].by("data", volume.id)):
        return {}
    writers = (_identify(view, user, volume.owner) for user in data_map.list_writers(view, volume.id))
    return {_make_key(s): one.name for s in writers for one in slots.list_records(view, s, [volume.id])}


def list_restored(view: View, name: str, operation: VolumeOperation, now: int) -> list[SlotHostName]:
    """Return the records to store when a restore has installed its data."""
    users = (u for u in data_map.list_writers(view, name) if not defaults.is_job(u.service.spec))
    writers = {_identify(view, user, operation.target): user for user in users}
    if writers:
        found = _list_past(view, name, operation, writers) | _match(operation.host_names, writers)
    else:  # the first service with the volume takes them
        node = claims.make_copy(view, operation.target).hostname
        found = {_parse_key(key, node): one for key, one in operation.host_names.items()}
    return [replace(slots.make_record(view, s, name, one, now), since=now) for s, one in found.items()]


def list_switched(view: View, changed: Iterable[Record], now: int) -> list[SlotHostName]:
    """Return the records to store with ``changed``, if that makes a kept copy the current one."""
    found = []
    for new in changed:
        if not isinstance(new, ManagedVolume) or (old := view.volumes.get(new.id)) is None:
            continue
        kept_at = next((c.at for c in old.copies if (c.node_id, c.name) == (new.owner, new.id)), 0)
        for record in view.tables[SlotHostName].by("data", new.id) if kept_at else ():
            if not record.node and (name := _find_former(record, kept_at)):
                slot = NamedSlot(record.service, record.slot)
                found.append(replace(slots.make_record(view, slot, new.id, name, now), since=now))
    return found


def _parse_key(key: str, node: str) -> NamedSlot:
    service, _, number = key.rpartition(".")
    slot = int(number) if number else 1
    return NamedSlot(service, slot, "" if slot else node)


def _match(names: Mapping[str, str], writers: Mapping[NamedSlot, VolumeUser]) -> dict[NamedSlot, str]:
    found = {slot: names[_make_key(slot)] for slot in writers if _make_key(slot) in names}
    spare = set(names.values()) - set(found.values())
    rest = [slot for slot in writers if slot not in found]
    rest = [slot for slot in rest if _is_database(writers[slot])] or rest
    return found | ({rest[0]: min(spare)} if len(rest) == len(spare) == 1 else {})


def _is_database(user: VolumeUser) -> bool:
    return servers.recognize(defaults.container(user.service.spec.task_template), None) is not None


def _list_past(
    view: View, name: str, operation: VolumeOperation, writers: Mapping[NamedSlot, VolumeUser]
) -> dict[NamedSlot, str]:
    """Return the names that slots which keep theirs had when the data was saved."""
    copy, backup = operation.copy, operation.restored
    saved_at = (copy.snapshot or copy.at) if copy else backup.at if backup else 0
    if not saved_at or operation.backup_of not in ("", name):
        return {}
    found = {}
    for slot, user in writers.items():
        if not copy and _has_other_data(view, user, name):
            continue
        for record in slots.list_records(view, slot, [name]):
            found[slot] = _find_running(view, user, operation, saved_at) or _find_former(record, saved_at)
    return {slot: one for slot, one in found.items() if one}


def _has_other_data(view: View, user: VolumeUser, name: str) -> bool:
    data = slots.list_data(view, slot_volumes.sketch_task(user.service, user.slot))
    return not {name, managed.find_host_path(view, name)}.issuperset(data)


def _find_running(view: View, user: VolumeUser, operation: VolumeOperation, at: int) -> str:
    ran = [
        task
        for task in data_map.list_slot_tasks(view, [user])
        if task.preset in ("", operation.target)
        and 0 < task.status.started_at <= at <= (task.status.finished_at or at)
    ]
    return slots.find_task_name(view, max(ran, key=lambda task: task.status.started_at)) if ran else ""


def _find_former(record: SlotHostName, at: int) -> str:
    return next((name for until, name in record.former if at <= until), "")
