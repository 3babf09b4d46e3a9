"""Lets the steps of backups and restores work on a host directory in place of a Docker volume.

The directory may be a mount point, so a restore cannot rename it. It copies the present files into a kept
Docker volume, records that in the journal, and only then makes the directory equal to the staged data.

A container that mounts a parent can replace the directory with a link. So the node records where the path
leads when it first finds the directory, and refuses every step once it leads elsewhere.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
from collections.abc import AsyncIterator
from pathlib import Path

from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.agent.engine.images import Images
from swarm_agent.core.objects.labels.backup_scope import check_path
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.node import inspection
from swarm_agent.data.node import files, rsync
from swarm_agent.data.node.engine_volumes import EngineVolume, EngineVolumes, check_name, reject_users
from swarm_agent.data.node.processes import VolumeError, require
from swarm_agent.data.node.storage import VolumeStorage

RESOLVED = "host-paths"  # in the folder of the volumes' state: a file for each path, with its directory


def _resolve(step: VolumeStep, folder: Path) -> Path:
    """Return the directory of the step's host path. Raises VolumeError if it is not the recorded one."""
    path, record = Path(step.host_path).resolve(), folder / RESOLVED / check_name(step.volume)
    known = os.fsdecode(record.read_bytes()) if record.exists() else ""
    if known not in ("", str(path)):
        raise VolumeError(
            f"host path {step.host_path} now leads to {str(path)!r} instead of {known!r}, because a "
            "symbolic link has changed. Undo that change. If you have moved the directory on purpose, run "
            f"this on that node: sudo rm {shlex.quote(str(record))}"
        )
    return path


def _remember(step: VolumeStep, folder: Path, path: Path) -> None:
    record = folder / RESOLVED / check_name(step.volume)
    if not (record.exists() and record.stat().st_size):  # a crash can leave it empty
        record.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        record.write_bytes(os.fsencode(path))


def _is_same_disk(one: Path, other: Path) -> bool:
    return one.stat().st_dev == other.stat().st_dev


class _VolumesWithDirectory(EngineVolumes):
    def __init__(
        self, engine: Engine, containers: HostContainers | None, step: VolumeStep, folder: Path
    ) -> None:
        super().__init__(engine, containers)
        self._step, self._folder = step, folder

    async def find(self, name: str) -> EngineVolume | None:
        if name != self._step.volume:
            return await super().find(name)
        root = Path((await self._engine.call("GET", "/info"))["DockerRootDir"])
        return await asyncio.to_thread(self._describe, root)

    def _describe(self, docker_root: Path) -> EngineVolume | None:
        """Check the path again, because only the node knows its links and its own directories."""
        given, backup = Path(self._step.host_path), self._step.backup
        path = _resolve(self._step, self._folder)
        try:
            check_path(str(path))
        except ValueError as error:
            raise VolumeError(f"host path {given}: {error}") from None
        repositories = [Path(backup.repository)] if backup and backup.repository.startswith("/") else []
        for other in (one.resolve() for one in (docker_root, self._folder.parent, *repositories)):
            if other.is_relative_to(path) or path.is_relative_to(other):
                raise VolumeError(f"host path {given} overlaps {other}, which a restore must not replace")
        if not path.exists():
            return None
        if not path.is_dir():
            raise VolumeError(
                f"host path {given} is not a directory: mount and back up its directory instead"
            )
        _remember(self._step, self._folder, path)
        return EngineVolume(self._step.volume, path, given, {}, in_pool=False, custom=False)


class HostDirectoryStorage(VolumeStorage):
    """The storage for one step that has a ``host_path``."""

    def __init__(
        self,
        engine: Engine,
        folder: Path,
        step: VolumeStep,
        images: Images | None = None,
        containers: HostContainers | None = None,
    ) -> None:
        super().__init__(engine, folder, "", images, containers)
        self.volumes = _VolumesWithDirectory(engine, containers, step, folder)
        self._step = step

    async def get(self, name: str) -> EngineVolume:
        if name == self._step.volume and await self.volumes.find(name) is None:
            raise VolumeError(f"host path {self._step.host_path} does not exist on this node")
        return await super().get(name)

    async def check_replaceable(self, step: VolumeStep) -> EngineVolume | None:
        require("rsync")
        directory = await super().check_replaceable(step)
        if directory and directory.path and (points := inspection.list_mount_points(directory.path)):
            raise VolumeError(
                f"{points[0]} is a mount point inside host path {step.host_path}: unmount it, or restore the "
                "backup as a volume with --backup-of"
            )
        return directory

    @contextlib.asynccontextmanager
    async def stage(self, step: VolumeStep, *, empty: bool, complete: bool = True) -> AsyncIterator[Path]:
        """Find a lack of room before any task is stopped, and before another volume is replaced."""
        async with super().stage(step, empty=empty, complete=complete) as staged:
            yield staged
            await self._check_room(step, await asyncio.to_thread(_resolve, step, self.folder), staged)

    def is_installing(self, step: VolumeStep) -> bool:
        return self._read(step.volume).kept == step.operation_id

    async def activate(self, step: VolumeStep) -> None:
        journal = self._read(step.volume)
        if journal.installed == step.operation_id:
            return
        staged = await self._find_staged(step.volume, False) if journal.staged == step.operation_id else None
        if staged is None:
            raise VolumeError(f"this node has no complete copy of host path {step.host_path} to switch to")
        if previous := await self.check_replaceable(step):
            reject_users(previous, [u for u in await self.volumes.list_users(previous) if u.running], "stop")
        path = await asyncio.to_thread(_resolve, step, self.folder)
        if not self.is_installing(step):
            await self._keep(step, path, staged)
            await self._record(step.volume, kept=step.operation_id)
        await rsync.copy(staged, path, final=True, progress=lambda _: None)
        await self._record(step.volume, kept="", installed=step.operation_id)

    async def _check_room(self, step: VolumeStep, path: Path, staged: Path) -> None:
        parent = await asyncio.to_thread(lambda: next(one for one in (path, *path.parents) if one.exists()))
        size = await files.measure(await self.locate(step.volume)) if parent == path else 0
        files.check_space(staged, size)
        needed = await files.measure(staged) - size
        files.check_space(parent, needed + size * await asyncio.to_thread(_is_same_disk, parent, staged))

    async def _keep(self, step: VolumeStep, path: Path, staged: Path) -> None:
        """Copy the directory's files into the kept volume. After an error, they are unchanged."""
        await self._check_room(step, path, staged)
        await asyncio.to_thread(path.mkdir, parents=True, exist_ok=True)
        await asyncio.to_thread(_remember, step, self.folder, path)
        if files.is_empty(path):
            return
        kept = await self.volumes.create(check_name(step.keep_as), {})
        try:
            await rsync.copy(path, kept.mountpoint, final=True, progress=lambda _: None)
            await asyncio.to_thread(_resolve, step, self.folder)  # the copy can take long
        except (VolumeError, OSError):
            await self.volumes.remove(kept)  # a part of the data must not look like a complete copy
            raise
