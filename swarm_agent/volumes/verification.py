"""Reads a backup completely, and checks its repository: the step ``verify``.

It takes no lock, so backups continue, and uses no cache, which a new host would not have either.
"""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable

from swarm_agent.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.system.waiting import supervise
from swarm_agent.volumes import damage, image_snapshots, processes
from swarm_agent.volumes.processes import VolumeError
from swarm_agent.volumes.restic import (
    FROM_STORAGE,
    STALL_BYTES,
    RepositoryDamaged,
    ResticRepository,
    ResticSnapshot,
)
from swarm_agent.volumes.transfers import Progress

STALL_TIMEOUT_S = 600.0


async def verify(repository: ResticRepository, step: VolumeStep, progress: Progress) -> VolumeReport:
    """Raises RepositoryDamaged, or another VolumeError if that could not be decided."""
    damaged = None
    async with watch_progress(repository, progress):
        snapshot = await repository.find_snapshot(step.backup_id or "latest", step.get_owner())
        await read_backup(repository, snapshot.id)
        if images := await image_snapshots.find_named(repository, snapshot):
            await read_backup(repository, images.id)
        if step.after_damage and step.operation != "verify":
            damaged = await list_damaged_backups(repository)
        # The data that damaged backups lack would fail every check.
        checks = bool(step.check_number) and not (step.damaged_backups or step.after_damage)
        if checks:
            await _check_repository(repository, step.check_number, snapshot)
    return VolumeReport(
        id=step.id,
        backups=(snapshot.summarize(),),
        check_number=step.check_number if checks else 0,
        damaged_backups=damaged,
    )


async def read_backup(repository: ResticRepository, snapshot: str) -> None:
    """Download, decrypt and hash all directories and files of a snapshot, and discard them."""

    async def read() -> None:
        # ``dump`` succeeds if it cannot read a directory, and leaves out everything after it.
        await _read_directories(repository, snapshot)
        await repository.execute("dump", *FROM_STORAGE, "--quiet", snapshot, "/", stdout=subprocess.DEVNULL)
        if damage.list_unread_packs(repository.errors):
            raise VolumeError(
                f"backup {snapshot[:8]} was not read to its end{repository.format_last_errors()}"
            )

    await _confirm(read)


async def _read_directories(repository: ResticRepository, snapshot: str) -> None:
    """Also fails if the index lacks some of the files' data."""
    await repository.execute("stats", *FROM_STORAGE, "--mode=raw-data", snapshot)


async def _check_repository(repository: ResticRepository, number: int, intact: ResticSnapshot) -> None:
    try:
        await _confirm(lambda: repository.check(number, lock=False))
    except RepositoryDamaged as error:
        raise RepositoryDamaged(f"backup {intact.id[:8]} is intact, but {error}") from None


async def _confirm(read: Callable[[], Awaitable[None]]) -> None:
    """Damage counts only if a second read meets it too. Otherwise it happened on the way."""
    try:
        await read()
    except RepositoryDamaged:
        await read()


async def list_damaged_backups(repository: ResticRepository) -> tuple[str, ...]:
    """Return the short ids of the backups that lack data. After a repair, the index has only intact data."""
    with contextlib.suppress(RepositoryDamaged):
        await repository.check_structure()
        return ()
    snapshots = await repository.list_snapshots(kind="")
    damaged = list(repository.unreadable)
    for snapshot in snapshots:
        try:
            await _read_directories(repository, snapshot.id)
        except RepositoryDamaged:
            damaged.append(snapshot.id[:8])
    return tuple(damaged)


@contextlib.asynccontextmanager
async def watch_progress(repository: ResticRepository, progress: Progress) -> AsyncIterator[None]:
    """Report the bytes that restic reads, and abort the block when they cease. It has no other timeout."""
    async with supervise(_detect_stall(repository, progress)):
        yield


async def _detect_stall(repository: ResticRepository, progress: Progress) -> None:
    loop = asyncio.get_running_loop()
    since, pid, read, earlier, noted = loop.time(), 0, 0, 0, 0
    while loop.time() - since < STALL_TIMEOUT_S:
        await asyncio.sleep(1)
        if pid != repository.pid:
            since, pid, earlier, read, noted = loop.time(), repository.pid, earlier + read, 0, 0
        read = processes.count_io(pid, written=False) or read
        if read - noted >= STALL_BYTES:
            since, noted = loop.time(), read
            progress(earlier + read, 0)
    raise VolumeError(
        f"repository {repository.location} has sent no data for {STALL_TIMEOUT_S:g} s"
        + repository.format_last_errors()
    )
