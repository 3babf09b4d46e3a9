"""Replaces an image's files in a kept volume with those of the next image, unless a task has changed them.

An engine fills only an empty volume, so ``VOLUME /app/public`` would keep the files of the first release.

1. The files of a new volume get a digest after the engine has filled it, and before any task starts.
2. Before a task of another image starts, that image fills a second volume. If the first one still has its
   digest, the two exchange their folders. A task that still runs keeps the folder that it has mounted.
3. The second volume is deleted once those tasks have ended, and only if it still has the digest.
"""

from __future__ import annotations

import logging
from pathlib import Path

from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.agent.tasks.tmpfs_files import FilesError
from swarm_agent.data.node.kept import local_volumes
from swarm_agent.data.node.kept.ledger import ImageFiles, Ledger, LedgerEntry
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)

MAX_FILES = 200_000  # a volume with more counts as changed


class ImageFileKeeper:
    """The caller holds the ledger's lock. ``image`` is always an id."""

    def __init__(self, engine: Engine, folders: MountFolders, ledger: Ledger) -> None:
        self._engine, self._folders, self._ledger = engine, folders, ledger

    async def record(self, name: str, image: str) -> None:
        """Remember the files of a volume that the engine has just created and filled."""
        if (folder := await self._locate(name)) and (entry := self._ledger.entries.get(name)):
            await self._ledger.put(name, replace(entry, files=await self._read(folder, image)))

    async def refresh(self, name: str, image: str, other: str) -> None:
        """``other``: the name for the second volume, which only attempts with this image may use."""
        entry = self._ledger.entries[name]
        if entry.files is None or entry.files.image == image:
            return
        folder, files = await self._locate(name), None
        if folder and await self._is_unchanged(folder, entry.files):
            files = await self._exchange(name, other, folder, entry.files, image)
        await self._ledger.put(name, replace(entry, files=files))

    async def _exchange(
        self, name: str, other: str, folder: Path, old: ImageFiles, image: str
    ) -> ImageFiles | None:
        entry = self._ledger.entries[name]
        second = LedgerEntry(entry.service_id, entry.service, entry.path, replaced_from=name)
        await self._ledger.put(other, replace(second, is_filling=True))
        staged = await local_volumes.fill_volume(self._engine, other, entry.path, image)
        new = await self._read(staged, image)
        if new is not None and new.digest == old.digest:
            return new  # both are empty
        users = await local_volumes.list_users(self._engine, name)
        readers = tuple(one["Id"] for one in users if local_volumes.has_process(one))
        if not await self._is_unchanged(folder, old):
            return None
        await self._ledger.put(other, replace(second, files=old, readers=readers))
        await self._folders.exchange_folders(folder, staged)
        log.info("no task had changed volume %s, so it now has the files of image %s", name, image)
        return new

    async def delete_replaced(self, name: str) -> None:
        """Delete a second volume unless a task still uses its files. It stays for good if one wrote there."""
        entry = self._ledger.entries[name]
        await self._locate(entry.replaced_from)
        if entry.readers:
            users = await local_volumes.list_users(self._engine, entry.replaced_from)
            if any(one["Id"] in entry.readers and local_volumes.has_process(one) for one in users):
                return
        await local_volumes.remove_filler(self._engine, name)
        folder = await self._locate(name)
        if folder and (entry.is_filling or (entry.files and await self._is_unchanged(folder, entry.files))):
            await local_volumes.delete_volume(self._engine, name)
        elif folder:
            log.warning("keeping volume %s, to which a task may have written during its replacement", name)
        await self._ledger.drop(name)

    async def _locate(self, name: str) -> Path | None:
        """Return a volume's folder, which an interrupted exchange may have to give back first."""
        volume = await local_volumes.find_volume(self._engine, name)
        if not volume or not local_volumes.is_named_by_node(volume):
            return None
        await self._folders.undo_exchange(folder := local_volumes.get_folder(volume))
        return folder

    async def _read(self, folder: Path, image: str) -> ImageFiles | None:
        try:
            digest = await self._folders.digest(folder, MAX_FILES)
        except FilesError as err:  # as when a running task deletes a file meanwhile
            log.info("%s counts as changed by a task: %s", folder, err)
            return None
        return ImageFiles(image, digest) if digest else None

    async def _is_unchanged(self, folder: Path, files: ImageFiles) -> bool:
        return await self._read(folder, files.image) == files
