"""The step ``lookup``: whether the repository of a new volume has backups.

A backup directory without any repository is either new or not mounted. It counts as not mounted if the host
declares a mount for it that is missing, or if this node has seen repositories in it before.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
from pathlib import Path

from swarm_agent.objects.stored.volume_records import VolumeBackup
from swarm_agent.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.system import mounts
from swarm_agent.volumes import files
from swarm_agent.volumes.processes import VolumeError
from swarm_agent.volumes.restic import RepositoryMissing, ResticRepository, WrongPassword
from swarm_agent.volumes.storage import VolumeStorage

TIMEOUT_S = 20.0  # while a task waits for the result
USED = "backup-directories"  # in the folder of the volumes' state: a file for each that has had repositories


async def run(step: VolumeStep, storage: VolumeStorage, repository: ResticRepository) -> VolumeReport:
    """Creates and locks nothing. Raises VolumeError unless the storage gives a definite result."""
    try:
        async with asyncio.timeout(TIMEOUT_S if step.operation == "lookup" else None):
            if not step.final and await _has_data(storage, step.volume):
                return VolumeReport(id=step.id)
            base = step.backup.repository if step.backup else ""
            if step.operation != "lookup":
                await check_mounted(base)
            elif await asyncio.to_thread(_is_unmounted, base, storage.folder):
                return VolumeReport(id=step.id, inaccessible=True, unmounted=True)
            return await _read(step, repository)
    except TimeoutError:
        raise VolumeError(
            f"cannot open repository {repository.location} within {TIMEOUT_S:g} s"
            + repository.format_last_errors()
        ) from None


async def check_mounted(base: str) -> None:
    """Raise VolumeError if the first repository of a directory would be created beneath a missing mount."""
    if not base.startswith("/") or await asyncio.to_thread(_has_repositories, base):
        return
    if point := await asyncio.to_thread(mounts.find_missing_mount, Path(base)):
        raise VolumeError(
            f"backup directory {base} is not mounted: mount {point}, or remove its entry in /etc/fstab "
            "or its mount unit"
        )


async def remember_directory(base: str, folder: Path) -> None:
    """Record that a backup directory has repositories, if it has. After a failure, the next step tries."""
    with contextlib.suppress(OSError):  # also the timeout
        async with asyncio.timeout(TIMEOUT_S):
            await asyncio.to_thread(_write_marker, base, folder)


def _write_marker(base: str, folder: Path) -> None:
    marker = _locate_marker(base, folder)
    if base.startswith("/") and not marker.exists() and _has_repositories(base):
        marker.parent.mkdir(mode=0o700, exist_ok=True)
        marker.touch()


def _is_unmounted(base: str, folder: Path) -> bool:
    if not base.startswith("/") or _has_repositories(base):
        return False
    return _locate_marker(base, folder).exists() or mounts.find_missing_mount(Path(base)) is not None


def _locate_marker(base: str, folder: Path) -> Path:
    return folder / USED / hashlib.sha256(os.fsencode(Path(base))).hexdigest()


def _has_repositories(base: str) -> bool:
    try:
        return any(Path(base).glob("*/config"))
    except OSError:  # an automount has failed, or the server is gone
        return False


async def _has_data(storage: VolumeStorage, name: str) -> bool:
    volume = await storage.volumes.find(name)
    if volume is None:
        return False
    return volume.path is None or not await asyncio.to_thread(files.is_empty, volume.path)


async def _read(step: VolumeStep, repository: ResticRepository) -> VolumeReport:
    base = step.backup.repository if step.backup else ""
    if base.startswith("/") and not await asyncio.to_thread(os.path.isdir, base):
        raise VolumeError(f"backup directory {base} does not exist: mount or create it")
    try:
        snapshots = await repository.list_snapshots()
    except RepositoryMissing:
        snapshots = []
    except WrongPassword:
        return VolumeReport(id=step.id, inaccessible=True)
    return VolumeReport(id=step.id, backups=tuple(VolumeBackup(id=s.id[:8], at=s.at) for s in snapshots[-1:]))
