"""Sets the anonymous volumes of removed services aside, and deletes those that nothing has used for a week.

The week is counted on the monotonic clock, while the agent runs and the leader lists the volume as expiring.
A running container starts it again, and the engine refuses to delete a volume that any container mounts.
"""

from __future__ import annotations

import logging

from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.data.node.kept import local_volumes
from swarm_agent.data.node.kept.ledger import Ledger, LedgerEntry
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)

KEEP_S = 7 * 86400.0


async def set_aside(engine: Engine, folders: MountFolders, ledger: Ledger, name: str) -> None:
    """Rename a volume, so that a new service starts empty. Raises Unavailable while it is mounted."""
    entry, volume = ledger.entries[name], await local_volumes.find_volume(engine, name)
    if volume is not None and local_volumes.is_named_by_node(volume):
        for user in await local_volumes.list_users(engine, name):
            raise Unavailable(
                f"volume {name} has the data of a removed service, and cannot be set aside until container "
                f"{local_volumes.get_name(user)} is removed"
            )
        aside = f"{name}-removed-{entry.service_id[:12]}"
        target = local_volumes.get_folder(await local_volumes.create_volume(engine, aside, volume["Labels"]))
        await ledger.put(aside, LedgerEntry(entry.service_id, entry.service, entry.path, is_set_aside=True))
        if not await folders.move_folder(local_volumes.get_folder(volume), target):
            raise Unavailable(f"cannot set volume {name} aside, because volume {aside} is not empty")
        await local_volumes.delete_volume(engine, name)
        log.info("service %s was removed: its data of %s is in volume %s", entry.service, entry.path, aside)
    await ledger.drop(name)


async def expire(engine: Engine, ledger: Ledger, name: str, elapsed_s: float) -> None:
    """Count the time since the last call towards the week of an expiring volume, and delete it afterwards."""
    entry, volume = ledger.entries[name], await local_volumes.find_volume(engine, name)
    if volume is None or not local_volumes.is_named_by_node(volume):
        await ledger.drop(name)
        return
    users = await local_volumes.list_users(engine, name)
    idle_s = 0.0 if any(map(local_volumes.has_process, users)) else entry.idle_s + elapsed_s
    if idle_s < KEEP_S or users or not elapsed_s:
        ledger.entries[name] = replace(entry, idle_s=min(idle_s, KEEP_S))
        return
    await local_volumes.delete_volume(engine, name)
    await ledger.drop(name)
    log.info("deleted volume %s, which service %s no longer mounts at %s", name, entry.service, entry.path)
