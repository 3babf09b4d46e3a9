"""Replaces an image's files in a kept volume with those of the next image, while they are all that it has.

An engine fills only an empty volume, so ``VOLUME /app/public`` would keep the files of the first release.
Before a task of another image starts, that image fills a second volume, and the first rule applies:

1. The volume's content equals the old image's, and only the service's own tasks use it: the two volumes
   exchange their folders. A task that still runs keeps the folder that it has mounted.
2. Both images have the same content, or the volume has all files of the new one: nothing changes.
3. Otherwise nothing changes either, and the files that the volume hides are reported at each start.

An image's content is always read from the image, never from a volume that a task could have changed. It is
remembered only because the image may be deleted, so a missed step cannot change a later decision.

The second volume is deleted once no task can write to it, and only if it has nothing but an image's files.
"""

from __future__ import annotations

import itertools
import logging
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import Engine, EngineError
from swarm_agent.core.agent.tasks.tmpfs_files import FilesError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.data.node.folder_content import Tree, summarize
from swarm_agent.data.node.kept import local_volumes
from swarm_agent.data.node.kept.ledger import ImageFiles, Ledger, LedgerEntry
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)


class StartingMount(NamedTuple):
    """A kept volume of a container that is created, but not started."""

    task: Task
    name: str
    image: str  # its id
    mount_points: tuple[str, ...]  # of the container's other mounts inside the volume, relative to it


class _Filled(NamedTuple):
    """A second volume with an image's files."""

    name: str
    folder: Path
    tree: Tree
    files: ImageFiles


class ImageFileKeeper:
    """The caller holds the ledger's lock."""

    def __init__(self, engine: Engine, folders: MountFolders, ledger: Ledger) -> None:
        self._engine, self._folders, self._ledger = engine, folders, ledger

    async def follow(self, mount: StartingMount) -> list[str]:
        """Apply the rules, and return the relative paths of the image's files that the volume hides."""
        known = self._ledger.entries[mount.name].files
        if _is_current(known, mount) or (folder := await self._locate(mount.name)) is None:
            return []
        if _is_current(old := await self._read_old_image(mount, folder), mount):
            return []
        points = tuple(sorted({*mount.mount_points, *old.mount_points}))
        new = await self._fill(mount, mount.image, points)
        hidden = []
        if not await self._exchange(mount, folder, old, new) and new.files.content != old.content:
            covered = tuple(f"{point}/" for point in mount.mount_points)
            visible = {path: one for path, one in new.tree.items() if not f"{path}/".startswith(covered)}
            hidden = await self._folders.list_lacking(folder, visible)
        if not hidden:
            await self._record(mount, new.files)
        await self.delete_second(new.name)
        return hidden

    async def _read_old_image(self, mount: StartingMount, folder: Path) -> ImageFiles:
        """Return the image whose files the volume got last. Its content is None if it no longer exists."""
        old = self._ledger.entries[mount.name].files
        if old and old.content:
            return old
        old = ImageFiles(
            old.image if old else await self._find_last_image(mount), mount_points=mount.mount_points
        )
        if old.image == mount.image and await self._folders.is_empty(folder):
            old = replace(old, content=summarize({}))  # or else the engine would have filled the volume
        elif await self._has_image(old.image):
            filled = await self._fill(mount, old.image, mount.mount_points)
            await self.delete_second(filled.name)
            old = filled.files
        await self._record(mount, old)
        return old

    async def _find_last_image(self, mount: StartingMount) -> str:
        """Return the image of the service's last container that has run on the volume, or else the task's."""
        users = await local_volumes.list_users(self._engine, mount.name)
        ran = [one for one in users if one["State"] != "created" and _is_own(one, mount.task)]
        return str(max(ran, key=lambda one: one["Created"])["ImageID"]) if ran else mount.image

    async def _has_image(self, image: str) -> bool:
        try:
            await self._engine.call("GET", f"/images/{image}/json")
        except EngineError as err:
            if err.status != HTTPStatus.NOT_FOUND:
                raise
            return False
        return True

    async def _record(self, mount: StartingMount, files: ImageFiles) -> None:
        await self._ledger.put(mount.name, replace(self._ledger.entries[mount.name], files=files))

    async def _fill(self, mount: StartingMount, image: str, mount_points: tuple[str, ...]) -> _Filled:
        """Use a new name for each attempt, because the volume of an earlier one may have a task's writes."""
        entry, stem = self._ledger.entries[mount.name], f"{mount.name}-previous-{mount.task.id[:12]}"
        for attempt in itertools.count():
            name = f"{stem}-{attempt}" if attempt else stem
            if name not in self._ledger.entries and not await local_volumes.find_volume(self._engine, name):
                break
        second = LedgerEntry(entry.service_id, entry.service, entry.path, replaced_from=mount.name)
        await self._ledger.put(name, replace(second, is_filling=True))
        folder = await local_volumes.fill_volume(self._engine, name, entry.path, image)
        tree = await self._folders.read_tree(folder, mount_points) or {}
        return _Filled(name, folder, tree, ImageFiles(image, summarize(tree), mount_points))

    async def _exchange(self, mount: StartingMount, folder: Path, old: ImageFiles, new: _Filled) -> bool:
        """Apply rule 1, and return whether the folders were exchanged."""
        if not (new.tree or (old.content and old.content.entries)) or not await self._has_only(folder, old):
            return False
        users = await local_volumes.list_users(self._engine, mount.name)
        running = [one for one in users if local_volumes.has_process(one)]
        if not all(_is_own(one, mount.task) for one in running):
            return False  # such a container would stay on the old folder
        if running and new.files.content == old.content:
            return False  # new owners or modes are not worth separating two running tasks
        readers = tuple(one["Id"] for one in running)
        second = replace(self._ledger.entries[new.name], is_filling=False, readers=readers)
        await self._ledger.put(new.name, replace(second, disposable=(old, new.files)))
        await self._folders.exchange_folders(folder, new.folder)
        log.info(
            "volume %s had only its image's files, so it now has those of image %s", mount.name, mount.image
        )
        return True

    async def delete_second(self, name: str) -> None:
        """Delete a second volume unless a task still uses its files. It is set aside if one wrote there."""
        entry = self._ledger.entries[name]
        folder = await self._find_folder(name)
        if first := await self._find_folder(entry.replaced_from):
            await self._folders.repair_exchange(first, folder)
        if entry.readers:
            users = await local_volumes.list_users(self._engine, entry.replaced_from)
            if any(one["Id"] in entry.readers and local_volumes.has_process(one) for one in users):
                return
        await local_volumes.remove_filler(self._engine, name)
        if folder and not (
            entry.is_filling or any([await self._has_only(folder, f) for f in entry.disposable])
        ):
            log.warning("keeping volume %s, to which a task may have written during its replacement", name)
            await self._ledger.put(
                name, LedgerEntry(entry.service_id, entry.service, entry.path, is_set_aside=True)
            )
            return
        await local_volumes.delete_volume(self._engine, name)
        await self._ledger.drop(name)

    async def _find_folder(self, name: str) -> Path | None:
        volume = await local_volumes.find_volume(self._engine, name)
        return local_volumes.get_folder(volume) if volume and local_volumes.is_named_by_node(volume) else None

    async def _locate(self, name: str) -> Path | None:
        """Return a volume's folder, which an interrupted exchange may have to give back first."""
        for second in [second for second, one in self._ledger.entries.items() if one.replaced_from == name]:
            await self.delete_second(second)
        return await self._find_folder(name)

    async def _has_only(self, folder: Path, files: ImageFiles) -> bool:
        """Return whether a folder's content equals an image's."""
        if files.content is None:
            return False
        try:
            tree = await self._folders.read_tree(folder, files.mount_points, files.content)
        except FilesError as err:  # as when a running task deletes a file meanwhile
            log.info("%s counts as changed by a task: %s", folder, err)
            return False
        return tree is not None and summarize(tree) == files.content


def _is_current(files: ImageFiles | None, mount: StartingMount) -> bool:
    if files is None or files.content is None:
        return False
    return files.image == mount.image and set(mount.mount_points) <= set(files.mount_points)


def _is_own(container: Json, task: Task) -> bool:
    return bool(container["Labels"].get("com.docker.swarm.service.id") == task.service_id)
