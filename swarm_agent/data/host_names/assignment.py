"""Gives a task with data its host name when it is assigned to a node. Pure.

The first rule that applies decides:

1. A job, and a task without data, with a stated name or on the host's network, gets none.
2. So does a slot that mounts Docker's socket, unless it has kept a name before.
3. A task that starts while its predecessor still writes the same data gets a new name, because programs
   tell the owners of lock files apart by it. Once the task runs, that is the slot's name.
4. It gets the name under which its slot last wrote this data.
5. It takes over the name that a removed service of the same image has left with the data.
6. It gets the name of the slot's previous task.
7. The name is derived from the service, the slot and the data, so a new swarm arrives at the same one.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.core.control import impairment
from swarm_agent.core.control.scheduler.start_order import starts_first
from swarm_agent.core.control.tasks import at_work, get_mounts
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.dispatcher.hostnames import TASK_LABEL, get_assigned
from swarm_agent.core.objects import volumes
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.host_name_records import SlotHostName
from swarm_agent.core.objects.stored.records import Revision, Service, Task
from swarm_agent.core.store import View
from swarm_agent.data.host_names import slots
from swarm_agent.data.host_names.slots import NamedSlot


def name_task(tx: Transaction, task: Task, revision: Revision) -> Task:
    """Return the task with its host name. It already has its node. A service's own label is dropped."""
    name = _choose_name(tx, task, revision)
    if not name and TASK_LABEL not in task.service_labels:
        return task
    labels = {key: value for key, value in task.service_labels.items() if key != TASK_LABEL}
    return replace(task, service_labels=labels | ({TASK_LABEL: name} if name else {}))


def _choose_name(tx: Transaction, task: Task, revision: Revision) -> str:
    view, data = tx.view, slots.list_data(tx.view, task)
    service = view.services.get(task.service_id) if data else None
    if service is None or slots.has_own_name(revision.template):
        return ""
    slot = slots.identify(view, task)
    others = [other for other in tx.at(service.id, task.slot_key) if other.id != task.id]
    records = slots.list_records(view, slot, data)
    if not slots.keeps_name(service, others, records):
        return ""
    if any(_writes_beside(view, service, task, other) for other in others):
        return _derive_name(task.id)
    return (
        slots.find_present(view, task, others, records)
        or _take_over(tx, service, slot, data)
        or _find_previous(view, others)
        or _derive_unused(view, slot, data[0])
    )


def _writes_beside(view: View, service: Service, task: Task, old: Task) -> bool:
    """A task that leaves an impaired node starts first without the user's choice, and keeps the name."""
    if not (at_work(old) and old.node_id and old.desired_state > TaskState.READY):
        return False
    if task.cause == impairment.CAUSE or not starts_first(service, task):
        return False
    common = set(slots.list_data(view, old)).intersection(slots.list_data(view, task))
    node, mounts = view.nodes.get(task.node_id), get_mounts(view, task)
    return any(old.node_id == task.node_id or volumes.is_shared(node, one, mounts.get(one)) for one in common)


def _take_over(tx: Transaction, service: Service, slot: NamedSlot, data: Sequence[str]) -> str:
    """Move a left name to this slot, so that no second service takes it too."""
    left: list[SlotHostName] = [
        record
        for one in data
        for record in tx.view.tables[SlotHostName].by("place", (one, slot.slot, slot.node))
        if record.image in ("", slots.get_repository(service)) and slots.is_left(tx.view, record)
    ]
    if not left:
        return ""
    name = max(left, key=lambda record: (record.since, record.id)).name
    for record in (record for record in left if record.name == name):
        tx.delete(record)
        moved = slots.make_record(tx.view, slot, record.data, name, tx.now)
        tx.put(replace(moved, since=record.since, former=record.former))
    return name


def _find_previous(view: View, tasks: Sequence[Task]) -> str:
    """Tasks that never ran count too, because a crash loop pushes the others out of the history."""
    last = slots.find_last(tasks)
    named = sorted(filter(get_assigned, tasks), key=lambda task: task.created_at)
    return (slots.find_task_name(view, last) if last else "") or (get_assigned(named[-1]) if named else "")


def _derive_unused(view: View, slot: NamedSlot, data: str) -> str:
    """A service that was renamed may have taken the derived name along."""
    used = {record.name for record in view.tables[SlotHostName].by("place", (data, slot.slot, slot.node))}
    name = _derive_name(slot.make_id(data))
    while name in used:
        name = _derive_name(name)
    return name


def _derive_name(text: str) -> str:
    """Stored data depends on the result, so this cannot change. Mere digits could pass for an address."""
    digest = hashlib.sha256(text.encode()).hexdigest()
    return "abcdef"[int(digest[12], 16) % 6] + digest[:11]
