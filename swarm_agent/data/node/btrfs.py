"""A volume's subvolumes in the pool: ``live``, ``staging``, and read-only ``snapshots/NUMBER``."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
from collections.abc import Collection
from pathlib import Path

from swarm_agent.data.node import files
from swarm_agent.data.node.processes import VolumeError, lock, run
from swarm_agent.data.node.volume_support import (
    LAST_SNAPSHOT,
    RECEIVING_PREFIX,
    SUBVOLUME_INODE,
    find_newest_snapshot,
)

log = logging.getLogger(__name__)

# Before 6.10.1, btrfs-progs cannot clone blocks from a parent that this host took itself as the former owner.
NO_CLONE_SOURCE = "clone: did not find source subvol"


def is_subvolume(path: Path) -> bool:
    return path.is_dir() and path.lstat().st_ino == SUBVOLUME_INODE


async def create(path: Path) -> None:
    await run(["btrfs", "subvolume", "create", path])
    await asyncio.to_thread(path.chmod, 0o755)


async def clone(source: Path, target: Path, *, read_only: bool) -> None:
    await run(["btrfs", "subvolume", "snapshot", *["-r"] * read_only, source, target])


async def set_read_only(path: Path, value: bool) -> None:
    await run(["btrfs", "property", "set", "-ts", path, "ro", str(value).lower()])


async def delete(path: Path) -> None:
    if is_subvolume(path):
        await run(["btrfs", "subvolume", "delete", path])
    else:
        await files.remove(path)


async def _identify(path: Path) -> str:
    """The UUID that all copies of a snapshot share; "" for the remains of an interrupted receive."""
    if not is_subvolume(path) or _get_marker(path).exists():
        return ""
    return await _read_uuid(path)


def _get_marker(snapshot: Path) -> Path:
    """Exists until a received snapshot is synced: its read-only flag can reach the disk before its data."""
    return snapshot.parent.with_name(RECEIVING_PREFIX + snapshot.name)


async def _read_fields(path: Path) -> dict[str, str]:
    lines = (await run(["btrfs", "subvolume", "show", path])).splitlines()
    return {key.strip(): value.strip() for key, _, value in (line.partition(":") for line in lines)}


async def _read_uuid(path: Path) -> str:
    fields = await _read_fields(path)
    if "readonly" not in fields["Flags"]:
        return ""
    return fields["UUID"] if fields["Received UUID"] == "-" else fields["Received UUID"]


class PoolVolume:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.live = folder / "live"
        self.staging = folder / "staging"
        self.backup = folder / "backup"
        self.replaced = folder / "replaced"
        self.snapshots = folder / "snapshots"

    def prepare(self) -> PoolVolume:
        for folder in (self.folder.parent, self.folder, self.snapshots):
            folder.mkdir(mode=0o700, exist_ok=True)
        return self

    async def list_snapshots(self) -> dict[int, str]:
        """The UUIDs of the complete snapshots, by number."""
        async with lock(self.snapshots):
            paths = [path for path in self.snapshots.iterdir() if path.name.isdecimal()]
            return {int(path.name): uuid for path in paths if (uuid := await _identify(path))}

    async def list_foreign_snapshots(self) -> list[int]:
        """The complete snapshots, except those that were taken of a subvolume that is still here."""
        numbers = sorted(await self.list_snapshots())
        if not self.live.exists():
            return numbers
        return [n for n in numbers if (await _read_fields(self.snapshots / str(n)))["Received UUID"] != "-"]

    async def locate_snapshot(self, number: int) -> Path:
        if not await _identify(self.snapshots / str(number)):
            raise VolumeError(f"the pool has no complete snapshot {number} of volume {self.folder.name}")
        return self.snapshots / str(number)

    async def check_no_nested_subvolume(self) -> None:
        if nested := await run(["btrfs", "subvolume", "list", "-o", self.live]):
            raise VolumeError(
                f"volume {self.folder.name} contains the subvolume "
                f"{nested.splitlines()[0].partition('/live/')[2]}, which snapshots would omit: "
                "replace it with a directory"
            )

    async def take_snapshot(self, number: int) -> str:
        """Take it unless it exists, and return its UUID."""
        async with lock(self.snapshots):
            if not (self.snapshots / str(number)).exists():
                await self.check_no_nested_subvolume()
                await clone(self.live, self.snapshots / str(number), read_only=True)
            await asyncio.to_thread(self._record_last, taken=number)
            return await _identify(self.snapshots / str(number))

    def _record_last(self, retained: Collection[int] = (), taken: int = 0) -> None:
        """Keep the newest number, so that deleted snapshots do not look like an older pool."""
        draft = self.folder / f"{LAST_SNAPSHOT}.new"
        try:
            newest = max(taken, find_newest_snapshot(self.folder))
            if newest > 0 and newest not in retained:
                draft.write_text(str(newest))
                draft.replace(self.folder / LAST_SNAPSHOT)
        except OSError as err:
            log.info("cannot record the last snapshot of volume %s: %s", self.folder.name, err)

    async def send(self, number: int, parent: int, stream: int) -> None:
        options = ["-p", str(self.snapshots / str(parent))] if parent else []
        await run(["btrfs", "-q", "send", *options, self.snapshots / str(number)], stdout=stream)

    async def receive(self, number: int, uuid: str, stream: int) -> None:
        path = self.snapshots / str(number)
        await delete(path)
        _get_marker(path).touch()
        try:
            async with files.guard_disk(self.folder):
                # The stream names arbitrary paths, so it gets no access outside this volume's snapshots.
                await run(["btrfs", "-q", "receive", "-e", "--chroot", self.snapshots], stdin=stream)
            if not uuid or not is_subvolume(path) or await _read_uuid(path) != uuid:
                raise VolumeError("the transfer ended before the snapshot was complete")
        except VolumeError:
            await delete(path)
            raise
        _get_marker(path).unlink()
        await files.sync(self.folder)

    async def stage_snapshot(self, number: int) -> None:
        source = await self.locate_snapshot(number)
        await delete(self.staging)
        await clone(source, self.staging, read_only=False)

    async def expire(self, retain: Collection[int], before: float = float("inf")) -> None:
        async with lock(self.snapshots):
            await asyncio.to_thread(self._record_last, retain)  # a new owner has taken no snapshot yet
            for path in list(self.snapshots.iterdir()):
                number = int(path.name) if path.name.isdecimal() else -1
                if number < before and number not in retain:
                    try:
                        await delete(path)
                    except VolumeError as err:  # the kernel refuses while another transfer reads it
                        log.info("cannot delete a snapshot yet: %s", err)
            for marker in list(self.folder.glob(f"{RECEIVING_PREFIX}*")):
                if not (self.snapshots / marker.name.removeprefix(RECEIVING_PREFIX)).exists():
                    marker.unlink()

    def remove_if_empty(self) -> None:
        if not os.path.lexists(self.live):
            with contextlib.suppress(OSError):
                self.snapshots.rmdir()
                for path in self.folder.glob(f"{LAST_SNAPSHOT}*"):
                    path.unlink()
                self.folder.rmdir()
