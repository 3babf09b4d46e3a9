"""The step ``lookup``: whether the repository of a new volume has backups.

A project's folder has a repository for each name that its volume has had. The newest backup of all counts.

A backup directory without any repository is either new or not mounted. It counts as not mounted if the host
declares a mount for it that is missing, or if this node has seen repositories in it before.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import os
from collections.abc import Mapping
from pathlib import Path

from msgspec.structs import replace

from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.system import mounts
from swarm_agent.data.backups.repository.restic import RepositoryMissing, ResticRepository, WrongPassword
from swarm_agent.data.node import files
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.step_traits import get_traits
from swarm_agent.data.node.storage import VolumeStorage

log = logging.getLogger(__name__)

TIMEOUT_S = 20.0  # while a task waits for the result
USED = "backup-directories"  # in the folder of the volumes' state: a file for each that has had repositories


async def run(
    step: VolumeStep,
    storage: VolumeStorage,
    repository: ResticRepository,
    others: Mapping[str, ResticRepository],
) -> VolumeReport:
    """Report the newest backup. Raises VolumeError unless the storage gives a definite result.

    ``others``: the repositories of the volume's other names. Nothing is created or locked.
    """
    delays_start = get_traits(step).delays_start
    try:
        async with asyncio.timeout(TIMEOUT_S if delays_start else None):
            if not step.final and await _has_data(storage, step.volume):
                return VolumeReport(id=step.id)
            base = step.backup.repository if step.backup else ""
            if not delays_start:
                await check_mounted(base)
            elif await asyncio.to_thread(_is_unmounted, base, storage.folder):
                return VolumeReport(id=step.id, inaccessible=True, unmounted=True)
            return await _read_all(step, {"": repository, **others})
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


async def _read_all(step: VolumeStep, repositories: Mapping[str, ResticRepository]) -> VolumeReport:
    """Return the report with the newest backup. The volume's own repository has the name ""."""
    reads = (_read(step, repository) for repository in repositories.values())
    reports, errors = [], []
    for name, result in zip(repositories, await asyncio.gather(*reads, return_exceptions=True), strict=True):
        if isinstance(result, VolumeReport):
            reports.append(replace(result, backup_of=name))
        elif not name or not isinstance(result, VolumeError):
            raise result
        else:
            log.warning(
                "cannot look for backups of volume %s under the name %s: %s", step.volume, name, result
            )
            errors.append(result)
    best = max(reports, key=lambda one: ([backup.at for backup in one.backups], one.inaccessible))
    # A first backup displaces nothing under another name, so it must not depend on those repositories.
    if errors and get_traits(step).delays_start and not (best.backups or best.inaccessible):
        raise errors[0]
    return best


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
