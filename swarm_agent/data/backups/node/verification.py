"""Reads a backup completely, and checks its repository: the step ``verify``.

It takes no lock, so backups continue, and each read begins with an empty cache, as on a new host.
Without any cache, restic would make a request for each directory.

``restic restore`` would need space for the whole volume, and ``check --read-data`` would download all
backups.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import secrets
import stat
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.system.waiting import defer_cancellation, supervise
from swarm_agent.data.backups.repository import damage, image_snapshots
from swarm_agent.data.backups.repository.restic import (
    FROM_STORAGE,
    STALL_BYTES,
    RepositoryDamaged,
    ResticRepository,
    ResticSnapshot,
)
from swarm_agent.data.backups.repository.scratch import create_repository
from swarm_agent.data.node import files, processes
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.step_traits import get_traits
from swarm_agent.data.node.transfers import Progress

STALL_TIMEOUT_S = 600.0
DISCARD_S = 0.25


async def verify(repository: ResticRepository, step: VolumeStep, progress: Progress) -> VolumeReport:
    """Raises RepositoryDamaged, or another VolumeError if that could not be decided."""
    damaged = None
    async with watch_progress(repository, progress):
        snapshot = await repository.find_snapshot(step.backup_id or "latest", step.get_owner())
        await read_backup(repository, snapshot.id)
        if images := await image_snapshots.find_named(repository, snapshot):
            await read_backup(repository, images.id)
        if step.after_damage and not get_traits(step).only_reads:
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
    """Download, decrypt and hash all directories and files of a snapshot, and discard them.

    ``restic copy`` reads whole packs, as a restore does, but its output can be deleted while it runs.
    """

    async def read() -> None:
        async with _open_scratch(repository) as scratch:
            copy, password = scratch / "copy", secrets.token_hex(32)
            options = (f"--repo={copy}", f"--cache-dir={scratch / 'cache'}", "--no-lock", "--quiet")
            await defer_cancellation(asyncio.to_thread(create_repository, copy, password))
            async with supervise(_keep_discarding(copy)):
                await repository.execute("copy", *options, snapshot, password=password)
            _check_copied(repository, snapshot, copy)
            await _discard_packs(copy)
            # ``copy`` skips the data that the index lacks. The copy's directories are still in the cache.
            await repository.execute("stats", *options, "--mode=raw-data", password=password)

    await _confirm(read)


@contextlib.asynccontextmanager
async def _open_scratch(repository: ResticRepository) -> AsyncIterator[Path]:
    """Yield an empty directory. Its name is fixed, so that what a killed agent has left is removed."""
    home = repository.cache / f"verify-{hashlib.sha256(repository.location.encode()).hexdigest()[:16]}"
    home.mkdir(mode=0o700, parents=True, exist_ok=True)
    scratch = home / "scratch"
    async with processes.lock(home):
        await files.remove(scratch)
        scratch.mkdir()
        try:
            async with files.guard_disk(scratch):
                yield scratch
        finally:
            await defer_cancellation(files.remove(scratch))


async def _discard_packs(copy: Path) -> None:
    def discard() -> None:
        for pack in copy.glob(f"data/*/{'?' * 64}"):  # an unfinished pack has a longer name
            if not pack.stat().st_mode & stat.S_IWUSR:  # restic still has to make it read-only, or fails
                pack.unlink()

    await defer_cancellation(asyncio.to_thread(discard))


async def _keep_discarding(copy: Path) -> None:
    while True:
        await asyncio.sleep(DISCARD_S)
        await _discard_packs(copy)


def _check_copied(repository: ResticRepository, snapshot: str, copy: Path) -> None:
    """``copy`` also succeeds if it cannot read the snapshot's own file."""
    if not files.is_empty(copy / "snapshots"):
        return
    if any(map(damage.shows_damage, repository.errors)):
        cause = f"backup {snapshot[:8]} is corrupt{repository.format_last_errors()}"
        raise RepositoryDamaged(f"repository {repository.location} is damaged: {cause}")
    raise VolumeError(f"backup {snapshot[:8]} was not read to its end{repository.format_last_errors()}")


async def _read_directories(repository: ResticRepository, snapshot: str) -> None:
    """Also fails if the index lacks some of the files' data."""
    await repository.execute("stats", *FROM_STORAGE, "--mode=raw-data", snapshot)


async def _check_repository(repository: ResticRepository, number: int, intact: ResticSnapshot) -> None:
    try:
        async with _open_scratch(repository) as scratch:
            await _confirm(lambda: repository.check(number, lock=False, scratch=scratch))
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
    since, pid, read, earlier, noted, received = loop.time(), 0, 0, 0, 0, 0
    while loop.time() - since < STALL_TIMEOUT_S:
        await asyncio.sleep(1)
        if pid != repository.pid:
            since, pid, earlier, read, noted = loop.time(), repository.pid, received, 0, 0
        read = processes.count_io(pid, written=False) or read
        if read - noted >= STALL_BYTES:
            since, noted = loop.time(), read
            # ``copy`` reads its own output again. The number must still grow, to postpone the deadline.
            written = (processes.count_io(pid) or 2 * read) - read
            received = max(received + 1, earlier + read - written)
            progress(received, 0)
    raise VolumeError(
        f"repository {repository.location} has sent no data for {STALL_TIMEOUT_S:g} s"
        + repository.format_last_errors()
    )
