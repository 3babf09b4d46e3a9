"""Takes the volumes that a node names through their life, from the first task to their service's removal."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import Engine, EngineError
from swarm_agent.core.objects.errors import SwarmError, Unavailable
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.specs import Mount, VolumeOptions
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.rpc.messages import RemovedServices
from swarm_agent.data.node.kept import inheritance, local_volumes, removed
from swarm_agent.data.node.kept.image_files import ImageFileKeeper, StartingMount
from swarm_agent.data.node.kept.ledger import Donor, ImageFiles, Ledger, LedgerEntry
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)


class VolumeKeeper:
    """Every method can be repeated and cancelled. ``order`` is the leader's latest."""

    def __init__(self, engine: Engine, folders: MountFolders, ledger: Ledger) -> None:
        self._engine, self._folders, self._ledger = engine, folders, ledger
        self._files = ImageFileKeeper(engine, folders, ledger)
        self._new: set[str] = set()  # volumes that a container may be about to create
        self.order = RemovedServices()

    async def prepare(self, task: Task, donor: str, kept: Mapping[str, Mount], image: str) -> None:
        """Bring the slot's data, if it has any, into the volumes that its container is about to mount.

        ``image``: the id of the image whose files the engine will copy into a new volume.
        """
        async with self._ledger.lock:
            try:
                await self._prepare(task, donor, kept, image)
            except EngineError as err:
                raise Unavailable(f"cannot prepare the volumes of the task's image: {err}") from err

    async def _prepare(self, task: Task, donor: str, kept: Mapping[str, Mount], image: str) -> None:
        names = {path: mount.source or "" for path, mount in kept.items()}
        for name in names.values():
            if self._is_removed(name):
                await self._set_aside(name)
            elif (entry := self._ledger.entries.get(name)) and entry.donor and entry.donor.volume:
                await self._take_over(name)  # files are copied later, once their container has stopped
        if donor:
            await inheritance.inherit_from_task(self._engine, self._folders, task, donor, kept)
        new = {
            path: kept[path]
            for path, name in names.items()
            if name not in self._ledger.entries or not await local_volumes.find_volume(self._engine, name)
        }
        await inheritance.inherit_from_compose(self._engine, self._folders, task, new)
        for path, name in names.items():
            volume = await local_volumes.find_volume(self._engine, name)
            if volume is None:
                self._new.add(name)
            elif not local_volumes.is_named_by_node(volume):
                self._ledger.entries.pop(name, None)
                continue
            known = self._ledger.entries.get(name) or LedgerEntry("", "", path)
            files = known.files if volume else ImageFiles(image)
            self._ledger.entries[name] = LedgerEntry(
                task.service_id, task.service_name, path, known.donor, files
            )
        await self._ledger.save()

    async def complete(self, name: str) -> None:
        """Give the volume of a task that is about to start the files that a donor still has."""
        async with self._ledger.lock:
            self._new.discard(name)
            await self._take_over(name)

    async def follow_image(self, mount: StartingMount) -> list[str]:
        """Give a volume its image's files if that is safe, and return the paths of those that it hides."""
        async with self._ledger.lock:
            return await self._files.follow(mount) if mount.name in self._ledger.entries else []

    async def release(self, names: Iterable[str]) -> None:
        """Treat volumes as named ones from now on, because a spec names them."""
        if known := [name for name in names if name in self._ledger.entries]:
            async with self._ledger.lock:
                for name in known:
                    await self._take_over(name)
                    await self._ledger.drop(name)

    def note_donor(self, task: Task, mount: Mount, container_id: str, anonymous: str) -> bool:
        """Remember that a running container has the data of a kept volume. Return whether that is news."""
        name, labels = mount.source or "", (mount.volume_options and mount.volume_options.labels) or {}
        if name in self._ledger.entries:
            return False
        donor = Donor(container_id, task.name, anonymous, dict(labels))
        self._ledger.entries[name] = LedgerEntry(
            task.service_id, task.service_name, mount.target or "", donor
        )
        return True

    async def rescue(self, container: str) -> None:
        """Take a container's data before it is removed with its anonymous volumes. It is a name or an id."""
        for name, entry in list(self._ledger.entries.items()):
            if entry.donor and container in (entry.donor.id, entry.donor.name):
                async with self._ledger.lock:
                    await self._take_over(name)

    async def _take_over(self, name: str) -> None:
        entry = self._ledger.entries.get(name)
        if entry is not None and (donor := entry.donor):
            mount = Mount(source=name, target=entry.path, volume_options=VolumeOptions(labels=donor.labels))
            if donor.volume:
                await inheritance.move_data(self._engine, self._folders, donor.volume, mount)
            elif await self._find_container(donor):
                await inheritance.copy_files(self._engine, self._folders, donor.id, mount)
            await self._ledger.put(name, replace(entry, donor=None, files=None))

    async def _find_container(self, donor: Donor) -> Json | None:
        listed = await self._engine.call("GET", "/containers/json", query={"all": "1"})
        return next((one for one in listed if one["Id"] == donor.id), None)

    async def _set_aside(self, name: str) -> None:
        donor = self._ledger.entries[name].donor
        if (
            donor
            and (container := await self._find_container(donor))
            and local_volumes.has_process(container)
        ):
            raise Unavailable(f"task {donor.name} of a removed service has not stopped yet")
        await self._take_over(name)
        await removed.set_aside(self._engine, self._folders, self._ledger, name)

    def _is_removed(self, name: str) -> bool:
        entry = self._ledger.entries.get(name)
        if entry is None or entry.is_set_aside or entry.replaced_from:
            return False
        return entry.service_id in self.order.removed_services

    def is_busy(self) -> bool:
        """Return whether a volume waits for the end of a container."""
        return any(one.replaced_from or self._is_removed(name) for name, one in self._ledger.entries.items())

    async def tidy(self) -> None:
        """Do what is due for each volume."""
        for name in list(self._ledger.entries):
            async with self._ledger.lock:
                try:
                    await self._tidy(name)
                except Unavailable as err:
                    log.debug("volume %s has to wait: %s", name, err)
                except SwarmError as err:
                    log.warning("cannot clean up volume %s yet: %s", name, err)
        await self._ledger.save()

    async def _tidy(self, name: str) -> None:
        if (entry := self._ledger.entries.get(name)) is None:
            return
        if entry.replaced_from:
            await self._files.delete_second(name)
        elif self._is_removed(name):
            await self._set_aside(name)
        elif entry.donor:
            # If the slot goes on elsewhere, a later take-over would replace the data that it brings back.
            container = await self._find_container(entry.donor)
            if container is None or not local_volumes.has_process(container):
                await self._take_over(name)

    async def forget_deleted(self, names: Iterable[str]) -> None:
        """Drop the entries of those volumes that no longer exist."""
        for name in names:
            async with self._ledger.lock:
                entry = self._ledger.entries.get(name)
                if entry is not None and name not in self._new:
                    holder = entry.donor.volume if entry.donor else name
                    if holder and await local_volumes.find_volume(self._engine, holder) is None:
                        await self._ledger.drop(name)
