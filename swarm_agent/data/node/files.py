"""Operations on directory trees. Slow ones run as programs, which can be cancelled."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from swarm_agent.core.system import durable_files, syscalls
from swarm_agent.core.system.waiting import defer_cancellation, supervise
from swarm_agent.data.node.processes import VolumeError, run

MIB = 1024 * 1024
RESERVE = 256 * MIB  # left for Raft, the engine and other volumes
FLUSH_S = 0.25


async def measure(path: Path) -> int:
    """The bytes that a tree occupies."""
    # du exits with 1 if a file disappears while it runs
    output = await run(["du", "--summarize", "--one-file-system", "--block-size=1", path], accept=(0, 1))
    if not output:
        raise VolumeError(f"{path} is missing")
    return int(output.split()[0])


async def sync(path: Path) -> None:
    await run(["sync", "--file-system", path])


async def remove(path: Path) -> None:
    if await asyncio.to_thread(os.path.lexists, path):
        await run(["rm", "--recursive", "--force", "--one-file-system", path])


async def rename(source: Path, target: Path) -> None:
    """Rename durably. ``target`` may be an empty directory."""
    await defer_cancellation(asyncio.to_thread(source.rename, target))
    # Given a folder, the sync of the Rust coreutils flushes all file systems.
    for folder in dict.fromkeys((target.parent, source.parent)):
        await asyncio.to_thread(durable_files.sync_folder, folder)


def rebind(source: Path, target: Path) -> None:
    """Mount ``source`` at ``target``, in place of whatever is mounted there."""
    while os.path.ismount(target):
        syscalls.detach_mount(target)
    syscalls.mount_bind(source, target)


def is_empty(path: Path) -> bool:
    try:
        with os.scandir(path) as entries:
            return next(entries, None) is None
    except FileNotFoundError:
        return True


def find_folders(folder: Path, name: str, depth: int) -> Iterator[Path]:
    """Yield the directories down to ``depth`` that have a file with this name, parents first.

    Unlike ``os.walk``, this does not hold the names of a directory's files in memory.
    """
    with contextlib.suppress(OSError):  # a running task may remove it
        if os.path.lexists(folder / name) and not (folder / name).is_dir():
            yield folder
        with os.scandir(folder) as entries:
            for entry in entries if depth > 0 else ():
                if entry.is_dir(follow_symlinks=False):
                    yield from find_folders(Path(entry.path), name, depth - 1)


def measure_room(path: Path) -> int:
    """The bytes that ``check_space`` allows to be written."""
    usage = shutil.disk_usage(path)
    return max(0, usage.free - min(RESERVE, usage.total // 10))


def check_space(path: Path, needed: int = 0) -> None:
    usage = shutil.disk_usage(path)
    reserve = min(RESERVE, usage.total // 10)
    if usage.free < max(needed, 0) + reserve:
        more = f", the copy needs {-(-needed // MIB)} MiB" if needed > 0 else ""
        raise VolumeError(
            f"not enough space in {path}: {usage.free // MIB} MiB are free{more}, and {reserve // MIB} MiB "
            "must stay free"
        )


async def watch_space(path: Path) -> None:
    """Raise VolumeError once the file system is almost full."""
    while True:
        await asyncio.sleep(FLUSH_S)
        check_space(path)


@contextlib.asynccontextmanager
async def guard_disk(path: Path) -> AsyncIterator[None]:
    """Abort the block before it fills the file system, and make its writes durable.

    They are also flushed while it runs, because a large backlog of writes would stall Raft's fsync.
    """

    async def keep_flushing() -> None:
        while True:
            await asyncio.sleep(FLUSH_S)
            await sync(path)

    check_space(path)
    async with supervise(watch_space(path), keep_flushing()):
        yield
    await sync(path)
