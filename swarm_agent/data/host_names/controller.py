"""Stores the host name of each slot with data, and deletes the oldest names that nothing uses."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from swarm_agent.core.control.controller import PerServiceController, Steps, Wanted
from swarm_agent.core.control.tasks import shifted
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.dispatcher.hostnames import get_assigned
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.host_name_records import SlotHostName
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.store import Change
from swarm_agent.data.host_names import slots

MAX_UNUSED: Final = 1000  # their data may be on a host path, on shared storage or on an absent host
_UNUSED: Final = Key(KeyKind.HOST_NAME, "")


class HostNameController(PerServiceController):
    """Reconciles the records of one slot."""

    kind = KeyKind.HOST_NAME
    watches = (Node, Service)
    early = True  # before the tasks that it reads are reaped

    def everything(self) -> Iterable[Wanted]:
        keys = [key for service in self.store.services.all() for key in self._list_keys(service)]
        return keys + self._list_cleanup()

    def _is_concerned(self, service: Service | None) -> bool:
        if service is None:
            return False
        return _needs_name(service) or self.store.tables[SlotHostName].has("service", service.spec.name)

    def _list_keys(self, service: Service | None) -> list[Key]:
        if service is None:
            return []
        if not (defaults.container(service.spec.task_template).mounts or service.kept_paths):
            return []
        is_concerned, tasks = self._is_concerned(service), self.store.tasks.by("service", service.id)
        found = {task.slot_key for task in tasks if is_concerned or get_assigned(task)}
        return [Key(self.kind, service.id, slot_key) for slot_key in sorted(found, key=str)]

    def _list_cleanup(self) -> list[Key]:
        return [_UNUSED] if len(self.store.tables[SlotHostName]) > MAX_UNUSED else []

    def interests(self, change: Change) -> Iterable[Wanted]:
        old, new = change.old, change.new
        if old is None:
            return ()
        if new is None:
            return self._list_cleanup()
        if isinstance(old, Node) or (old.spec is new.spec and old.kept_paths == new.kept_paths):
            return ()
        is_due = old.kept_paths != new.kept_paths or _needs_name(old) != _needs_name(new)
        keys = self._list_keys(new) if is_due else []
        before, after = (defaults.container(one.spec.task_template).mounts for one in (old, new))
        return keys if before == after else keys + self._list_cleanup()

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:
        task = change.new
        if task is None or not (task.ready or task.status.started_at) or not self._is_concerned(service):
            return ()
        is_due = shifted(change) and slots.list_data(self.store, task)
        return (Key(self.kind, task.service_id, task.slot_key),) if is_due else ()

    def subject(self, key: Key) -> Key:
        return key if key == _UNUSED else super().subject(key)

    def again(self, subject: Key) -> Iterable[Key]:
        if subject.kind == KeyKind.SERVICE:
            return self._list_keys(self.store.services.get(subject.id))
        return (subject,) if subject == _UNUSED else ()

    def reconcile(self, p: Transaction, key: Key) -> Steps:
        if key == _UNUSED:
            yield from _delete_unused(p)
            return
        p.view.group(key.id)
        service, tasks = p.view.services.get(key.id), p.at(key.id, key.slot_key)
        last = slots.find_last(tasks)
        if service is None or last is None:
            return
        slot, data = slots.identify(p.view, last), slots.list_data(p.view, last)
        records = slots.list_records(p.view, slot, data)
        name = slots.find_present(p.view, last, tasks, records)
        if not name or not slots.keeps_name(service, tasks, records):
            return
        for one in data:
            record = slots.make_record(p.view, slot, one, name, p.now)
            if record not in records:
                p.put(replace(record, since=max(record.since, last.created_at)))


def _needs_name(service: Service) -> bool:
    return slots.needs_name(service.spec, service.kept_paths)


def _has_volume(tx: Transaction, record: SlotHostName) -> bool:
    return record.data in tx.usage.volumes or tx.view.volumes.get(record.data) is not None


def _delete_unused(tx: Transaction) -> Steps:
    view = tx.view
    view.group(f"{_UNUSED.kind}/")
    hosts = {"", *(node.description.hostname or node.id for node in view.nodes.all())}
    unused = [
        record
        for record in view.tables[SlotHostName].all()
        if record.node not in hosts or (not _has_volume(tx, record) and slots.is_left(view, record))
    ]
    for record in sorted(unused, key=lambda record: (-record.since, record.id))[MAX_UNUSED:]:
        tx.delete(record)
        yield None
