"""A manager's part in backing up the swarm's state: the step ``back-up-state``.

The images are stored first, so that an interrupted backup does not become the latest. If they fail, the state
is stored nevertheless. Nothing is deleted then, because only an earlier backup may have them.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.objects.wording import join_names
from swarm_agent.data.backups.node import image_backup
from swarm_agent.data.backups.node.image_backup import ImageStaging
from swarm_agent.data.backups.repository import image_snapshots, retention, state_archive
from swarm_agent.data.backups.repository.restic import RepositoryDamaged, RepositoryMissing, ResticRepository
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.shared.durations import duration_text

MAX_NAMED = 3


async def back_up(
    step: VolumeStep,
    repository: ResticRepository,
    forget: Callable[[], Awaitable[VolumeReport]],
    socket_path: str,
    image_store: Path,
) -> VolumeReport:
    """``forget`` checks the repository and applies retention. ``socket_path``: of this node's API."""
    try:
        await repository.prepare(create=not step.repository_exists)
    except RepositoryMissing as error:
        raise VolumeError(
            f"{error}, but it has been used for a backup before. Check that the storage is mounted on every "
            "manager, or create a new repository with restic init"
        ) from None
    report = await _store(step, repository, socket_path, image_store)
    try:
        await repository.add_key()
    except VolumeError as error:
        return replace(_add_error(report, error), lacks_key=True)
    if report.error:
        return report
    try:
        report = replace(await forget(), backups=report.backups, other_writer=report.other_writer)
    except VolumeError as error:
        return _add_error(report, error)
    try:
        if step.backup and step.backup.keep:
            await image_snapshots.delete_unused(repository, step.get_owner(), step.started_at)
    except VolumeError as error:
        return _add_error(report, error, "the backup was stored, but old images were not deleted: ")
    return report


def _add_error(report: VolumeReport, error: VolumeError, prefix: str = "") -> VolumeReport:
    damage = str(error) if isinstance(error, RepositoryDamaged) else report.damage
    return replace(report, error="; ".join(filter(None, (report.error, f"{prefix}{error}"))), damage=damage)


async def _store(
    step: VolumeStep, repository: ResticRepository, socket_path: str, image_store: Path
) -> VolumeReport:
    async with contextlib.AsyncExitStack() as stack:
        api = EngineClient(socket_path)
        stack.push_async_callback(api.close)
        buffer = stack.enter_context(state_archive.open_buffer())
        staging = await stack.enter_async_context(image_backup.open_staging(image_store, api))
        # Before and after, so that neither a removal nor an upload in between is missed.
        await staging.add_current()
        await state_archive.write(api, buffer)
        await staging.add_current()
        content, report = await _store_images(step, repository, staging)
        tags = retention.build_tags(step) | ({image_snapshots.CONTENT: content} if content else {})
        size = os.fstat(buffer.fileno()).st_size
        saved = await repository.back_up(buffer.fileno(), tags | {"size": str(size)}, lambda *_: None)
    backup = VolumeBackup(id=saved[:8], at=step.started_at, size=size)
    other = backup_choice.find_other_writer(repository.preceding, step.get_owner(), step.started_at)
    return replace(report, backups=(backup,), other_writer=other)


async def _store_images(
    step: VolumeStep, repository: ResticRepository, staging: ImageStaging
) -> tuple[str, VolumeReport]:
    """Return the tag of the images' snapshot, and what is wrong. The state keeps half of the timeout."""
    assert step.backup is not None
    report, limit = VolumeReport(id=step.id), step.backup.timeout // 2
    try:
        async with asyncio.timeout(limit / SECOND):
            content, errors = await staging.save(repository, step.get_owner(), again=step.after_damage)
    except TimeoutError:
        cause = f"storing them takes more than {duration_text(limit)}, which is half of the target's timeout"
        failure = VolumeError(cause + repository.format_last_errors())
    except VolumeError as error:
        failure = error
    else:
        lacking = [one for one in staging.images if one.current and errors.keys() & one.blobs]
        if not lacking:
            return content, report
        cause = next(errors[digest] for digest in lacking[0].blobs if digest in errors)
        names = join_names(map(str, lacking), MAX_NAMED, more="more images")
        problem = f"the state was stored without {names}. Push or deploy it again: {cause}"
        return content, replace(report, error=problem, lacks_images=True)
    report = _add_error(report, failure, "the state was stored without the uploaded images: ")
    return "", replace(report, lacks_images=True)
