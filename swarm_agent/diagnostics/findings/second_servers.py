"""Finds database servers whose tasks run on the same files. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.objects.databases.server_data import ServerData, list_service_data
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.map.groups import VolumeUser
from swarm_agent.stacks.planning.successors import get_repository
from swarm_agent.status.findings import Finding, finding


def find_problems(view: View, service: Service, images: Mapping[str, ImageFacts]) -> Iterator[Finding]:
    """Each of the services gets the finding, because only a changed one may be examined again."""
    if not _list_data(service, images):
        return
    for name in sorted({name for user in data_map.list_slots(view, service) for name in user.written}):
        for node_id, users in _group_by_files(view, name, images):
            if len(users) > 1 and any(user.service.id == service.id for user in users):
                host = managed.get_hostname(view, node_id)
                names = _join_names(service, users)
                text = f'{names} are database servers on the same files of volume "{name}" on {host}'
                yield finding(
                    "VOLUME_SECOND_SERVER", host, f"volume {name}", text, service=service.spec.name or ""
                )


def _join_names(service: Service, users: list[VolumeUser]) -> str:
    """Name only the tasks of the service's stack, because its viewers read the finding."""
    stack = service.spec.labels.get(STACK_LABEL)
    own = [user.name for user in users if user.service.spec.labels.get(STACK_LABEL) == stack]
    names = own + ["a task of another stack"] * (len(users) - len(own))
    return " and ".join(names[:2] + (["others"] if names[2:] else []))


def _list_data(service: Service, images: Mapping[str, ImageFacts]) -> set[ServerData]:
    return {data for data in list_service_data(service, images) if not data.has_variable_path}


def _group_by_files(
    view: View, name: str, images: Mapping[str, ImageFacts]
) -> list[tuple[str, list[VolumeUser]]]:
    """Return the servers of a volume by node and directory. Unknown images must be the same program."""
    groups: dict[tuple[str, object], list[VolumeUser]] = {}
    for user in data_map.list_writers(view, name):
        tasks = filter(at_work, data_map.list_slot_tasks(view, [user]))
        nodes = sorted({task.node_id for task in tasks if task.node_id})
        found = _list_data(user.service, images)
        for data in (one for one in found if one.source == user.mounts[name].source):
            files = (data.product or get_repository(user.service.spec), data.path)
            for node_id in nodes:
                groups.setdefault((node_id, files), []).append(user)
    return [(node_id, users) for (node_id, _), users in groups.items()]
