"""The step ``lookup``: whether the repository of a new volume has backups."""

from __future__ import annotations

import asyncio
import os

from swarm_agent.objects.stored.volume_records import VolumeBackup
from swarm_agent.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.volumes import files
from swarm_agent.volumes.processes import VolumeError
from swarm_agent.volumes.restic import RepositoryMissing, ResticRepository, WrongPassword
from swarm_agent.volumes.storage import VolumeStorage

TIMEOUT_S = 20.0  # while a task waits for the result


async def run(step: VolumeStep, storage: VolumeStorage, repository: ResticRepository) -> VolumeReport:
    """Creates and locks nothing. Raises VolumeError unless the storage gives a definite result."""
    try:
        async with asyncio.timeout(TIMEOUT_S if step.operation == "lookup" else None):
            if not step.final and await _has_data(storage, step.volume):
                return VolumeReport(id=step.id)
            return await _read(step, repository)
    except TimeoutError:
        raise VolumeError(
            f"cannot open repository {repository.location} within {TIMEOUT_S:g} s"
            + repository.format_last_errors()
        ) from None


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
