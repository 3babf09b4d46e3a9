"""A manager's part in backing up the swarm's state: the step ``back-up-state``."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from swarm_agent.objects.stored.volume_records import VolumeBackup
from swarm_agent.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.volumes import retention, state_archive
from swarm_agent.volumes.processes import VolumeError
from swarm_agent.volumes.restic import RepositoryMissing, ResticRepository


async def back_up(
    step: VolumeStep,
    repository: ResticRepository,
    forget: Callable[[], Awaitable[VolumeReport]],
    socket_path: str,
) -> VolumeReport:
    """``forget`` checks the repository and applies retention. ``socket_path``: of this node's API."""
    try:
        await repository.prepare(create=not step.repository_exists)
    except RepositoryMissing as error:
        raise VolumeError(
            f"{error}, but has stored a backup before: check that the storage is mounted on every "
            "manager, or create a new repository with restic init"
        ) from None
    with state_archive.open_buffer() as buffer:
        await state_archive.write(socket_path, buffer)
        size = os.fstat(buffer.fileno()).st_size
        tags = retention.build_tags(step) | {"size": str(size)}
        saved = await repository.back_up(buffer.fileno(), tags, lambda _done, _total: None)
    stored = (VolumeBackup(id=saved[:8], at=step.started_at, size=size),)
    try:
        await repository.add_key()
        return replace(await forget(), backups=stored)
    except VolumeError as error:
        return VolumeReport(id=step.id, error=str(error), backups=stored)
