"""Sets the anonymous volumes of removed services aside."""

from __future__ import annotations

import logging

from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.volume_names import build_aside_name
from swarm_agent.data.node.kept import local_volumes
from swarm_agent.data.node.kept.ledger import Ledger, LedgerEntry
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)


async def set_aside(engine: Engine, folders: MountFolders, ledger: Ledger, name: str) -> None:
    """Rename a volume, so that a new service starts empty. Raises Unavailable while it is mounted."""
    entry, volume = ledger.entries[name], await local_volumes.find_volume(engine, name)
    if volume is not None and local_volumes.is_named_by_node(volume):
        for user in await local_volumes.list_users(engine, name):
            raise Unavailable(
                f"volume {name} has the data of a removed service, and cannot be set aside until container "
                f"{local_volumes.get_name(user)} is removed"
            )
        aside = build_aside_name(name, entry.service_id)
        target = local_volumes.get_folder(await local_volumes.create_volume(engine, aside, volume["Labels"]))
        await ledger.put(aside, LedgerEntry(entry.service_id, entry.service, entry.path, is_set_aside=True))
        if not await folders.move_folder(local_volumes.get_folder(volume), target):
            raise Unavailable(f"cannot set volume {name} aside, because volume {aside} is not empty")
        await local_volumes.delete_volume(engine, name)
        log.info("service %s was removed: its data of %s is in volume %s", entry.service, entry.path, aside)
    await ledger.drop(name)
