"""Reads and writes the host name that a slot has for its data. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.tasks import at_work, get_mounts
from swarm_agent.core.dispatcher.hostnames import get_assigned
from swarm_agent.core.objects import data_mounts, registries, volumes
from swarm_agent.core.objects.databases import servers
from swarm_agent.core.objects.labels.options import DEFAULTS
from swarm_agent.core.objects.labels.recommended import RECOMMENDED
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.socket_mounts import DOCKER_SOCKET, USUAL_SOCKETS, normalise_path
from swarm_agent.core.objects.spec.specs import ServiceSpec, TaskTemplate
from swarm_agent.core.objects.stored.host_name_records import HOST_NAME, SlotHostName
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View
from swarm_agent.data.map import claims

MAX_FORMER: Final = 16
_BROKER_DATA: Final = "/var/lib/rabbitmq"
_SOCKET_FOLDERS: Final = frozenset(socket.parent for socket in USUAL_SOCKETS)


class NamedSlot(NamedTuple):
    service: str
    slot: int
    node: str = ""  # as in ``SlotHostName``

    def make_id(self, data: str) -> str:
        return f"{self.service}/{self.node or self.slot}/{data}"


def identify(view: View, task: Task) -> NamedSlot:
    node = claims.make_copy(view, task.preset).hostname if task.preset else ""
    return NamedSlot(task.service_name, task.slot, node)


def has_own_name(template: TaskTemplate) -> bool:
    """Return whether the spec decides the name. On the host's network, a container has the host's."""
    on_host = any(network.target == "host" for network in template.networks or ())
    return on_host or bool(defaults.container(template).hostname)


def list_data(view: View, task: Task) -> list[str]:
    """Return the volumes and host paths that the task writes, and that its slot's next task finds again."""
    revision = view.revisions.get(task.revision_id)
    service = view.services.get(task.service_id)
    lasting = [one.source for one in data_mounts.list_of_revision(service, revision)] if revision else []
    if not lasting:
        return []
    named = (name for name, mount in get_mounts(view, task).items() if not mount.read_only)
    unresolved = (source for source in lasting if source.startswith("/") or ".Node" in source)
    return sorted({*named, *unresolved}) or sorted(lasting)


def list_records(view: View, slot: NamedSlot, data: Sequence[str]) -> list[SlotHostName]:
    return list(filter(None, (view.tables[SlotHostName].get(slot.make_id(one)) for one in data)))


def needs_name(spec: ServiceSpec, kept_paths: Collection[str] = ()) -> bool:
    """Return whether the service's slots begin to keep their names.

    A program with Docker's socket may take its host name for the id of its container. RabbitMQ does not.
    """
    if not (kept_paths or data_mounts.has_state(data_mounts.classify(spec.task_template))):
        return False
    return not _mounts_docker_socket(spec.task_template) or is_broker(spec)


def _mounts_docker_socket(template: TaskTemplate) -> bool:
    paths = (normalise_path(mount.source or "") for mount in volumes.list_binds(template))
    return any(path.name == DOCKER_SOCKET.name or path in _SOCKET_FOLDERS for path in paths)


def is_broker(spec: ServiceSpec) -> bool:
    container = defaults.container(spec.task_template)
    if server := servers.recognize(container, None):
        return server.product == "rabbitmq"
    return any(volumes.is_within(mount.target, _BROKER_DATA) for mount in container.mounts or ())


def keeps_name(service: Service, tasks: Sequence[Task], records: Sequence[SlotHostName]) -> bool:
    """Return whether a slot with data keeps its name. Once it does, it always will."""
    if defaults.is_job(service.spec) or service.one_off is not None:
        return False
    return needs_name(service.spec, service.kept_paths) or bool(records) or any(map(get_assigned, tasks))


def find_task_name(view: View, task: Task) -> str:
    """Return the name with which a task has run; "" if its spec decided."""
    revision, container = view.revisions.get(task.revision_id), task.status.container
    if revision is None or has_own_name(revision.template):
        return ""
    name = get_assigned(task) or (container.container_id[:12] if container else "")
    return name if HOST_NAME.fullmatch(name) else ""


def find_last(tasks: Sequence[Task]) -> Task | None:
    """Return the task that has the slot's present name: the last one that has run."""
    ran = (task for task in tasks if task.ready or task.status.started_at)
    return max(ran, key=lambda task: (task.ready, task.created_at, task.version), default=None)


def find_present(view: View, task: Task, tasks: Sequence[Task], records: Sequence[SlotHostName]) -> str:
    """Return the name under which the slot last wrote the data of ``task``. The records may lag behind."""
    last, record = find_last(tasks), max(records, key=lambda one: one.since, default=None)
    is_newer = last is not None and (record is None or last.ready or last.created_at > record.since)
    name = find_task_name(view, last) if last and is_newer and _has_written(view, last, task) else ""
    return name or (record.name if record else "")


def _has_written(view: View, earlier: Task, task: Task) -> bool:
    """Return whether ``task`` gets data of ``earlier``, perhaps from an anonymous volume."""
    if not set(list_data(view, earlier)).isdisjoint(list_data(view, task)):
        return True
    revision = view.revisions.get(task.revision_id)
    if revision is None or earlier.service_labels.get(DEFAULTS) == RECOMMENDED:
        return False
    return slot_volumes.find_donor(view, revision.template, [earlier]) is not None


def is_left(view: View, record: SlotHostName) -> bool:
    """Return whether the record's service is gone, or neither has nor will have a task with this data."""
    service = next(view.services.by("name", record.service.lower()), None)
    if service is None:
        return True
    if record.data in list_data(view, slot_volumes.sketch_task(service, record.slot)):
        return False
    tasks = filter(at_work, view.tasks.by("service", service.id))
    return not any(record.data in list_data(view, task) for task in tasks)


def get_repository(service: Service) -> str:
    return registries.repository(defaults.container(service.spec.task_template).image or "")


def make_record(view: View, slot: NamedSlot, data: str, name: str, now: int) -> SlotHostName:
    """Return the slot's record with this name. It keeps the previous one, for copies of the data."""
    stored: SlotHostName | None = view.tables[SlotHostName].get(slot.make_id(data))
    service = next(view.services.by("name", slot.service.lower()), None)
    record = stored or SlotHostName(
        id=slot.make_id(data), data=data, service=slot.service, slot=slot.slot, node=slot.node, name=name
    )
    if record.name != name:
        record = replace(record, name=name, former=(*record.former, (now, record.name))[-MAX_FORMER:])
    return replace(record, image=get_repository(service)) if service else record
