"""Finds the services and volumes that each required action concerns.

Each function applies the rule of this release, and leaves out what the old leader already treats alike.
It yields the name of a subject with a detail.
"""

from __future__ import annotations

from collections.abc import Iterator

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects import kept_volumes, volumes
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.diagnostics.upgrade.observed import ObservedSwarm

Subjects = Iterator[tuple[str, str]]


def find_waiting(swarm: ObservedSwarm) -> Subjects:
    """Yield the local data of each replica that the old leader would still start on another node."""
    for service in filter(slot_volumes.is_tracked, swarm.view.services.all()):
        name = service.spec.name or ""
        for slot in swarm.slots[service.id] or (1,):
            mounts = get_mounts(swarm.view, slot_volumes.sketch_task(service, slot))
            if (name, slot) in swarm.waiting or swarm.owned & mounts.keys():
                continue
            for data, mount in mounts.items():
                is_awaited = not mount.read_only and slot_volumes.waits_for_data(service, mount)
                if is_awaited and not _is_shared(swarm, data, mount):
                    yield name, _describe_data(service, data, mount)


def _is_shared(swarm: ObservedSwarm, data: str, mount: Mount) -> bool:
    return data in swarm.shared or volumes.is_shared(None, data, mount)


def _describe_data(service: Service, data: str, mount: Mount) -> str:
    path = kept_volumes.normalize(mount.target)
    return f"its files in {path}" if path in service.kept_paths else volumes.describe_data(data)
