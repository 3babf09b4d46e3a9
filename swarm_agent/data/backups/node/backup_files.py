"""Lists the files of a backup and reads one, as streams, so that memory use does not depend on their size.

Paths are bytes, relative to the volume's root, which is ``b""``. A dump is a volume with one file.
A recipe's backup also has the directory ``_data``, with the volume's other files.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import stat
from collections.abc import AsyncGenerator
from datetime import datetime
from typing import Any, NamedTuple

from swarm_agent.core.system.programs import CHUNK
from swarm_agent.core.system.waiting import wait_until_ready
from swarm_agent.data.backups.repository.restic import ResticRepository, ResticSnapshot
from swarm_agent.data.node.processes import VolumeError

READ_TIMEOUT_S = 300.0  # without output; restic may first have to download a large index
_SPECIAL_BITS = {1 << 23: stat.S_ISUID, 1 << 22: stat.S_ISGID, 1 << 20: stat.S_ISVTX}  # as Go numbers them


class BackupEntry(NamedTuple):
    path: bytes
    type: str  # file, dir, symlink, fifo, dev, chardev or socket
    size: int = 0
    mode: int = 0
    uid: int = 0
    gid: int = 0
    modified_at: int = 0  # nanoseconds since the epoch


class BackupReader:
    """Takes no lock, like a restore. Its methods raise VolumeError."""

    def __init__(self, repository: ResticRepository, snapshot: ResticSnapshot) -> None:
        self._repository, self.snapshot = repository, snapshot
        is_dump = snapshot.tags.get("consistency") == "dump"
        self._prefix = b"/" if is_dump else b"/" + os.fsencode(snapshot.root) + b"/"

    async def find_entry(self, path: bytes) -> BackupEntry | None:
        if not path:
            return BackupEntry(path, "dir")
        async with contextlib.aclosing(self._list_nodes(self._locate(path))) as nodes:
            async for node in nodes:
                return _build_entry(path, node)
        return None

    async def list_entries(self, path: bytes) -> AsyncGenerator[BackupEntry, None]:
        """Yield the entry at ``path`` and all below it, except the volume's root.

        restic's JSON replaces bytes that are not UTF-8, and its plain list is ambiguous where a name has a
        line break. So the JSON gives the number of lines to take from the plain list, which is only read
        once a name needs it.
        """
        argv, skipped = ("--recursive", self._locate(path)), 0
        plain = _split_lines(self._stream("ls", *argv))
        async with contextlib.aclosing(self._list_nodes(*argv)) as nodes, contextlib.aclosing(plain):
            async for node in nodes:
                full = node["path"].encode()
                count = full.count(b"\n") + 1
                if "\ufffd" in node["path"]:
                    for _ in range(skipped):
                        await anext(plain, b"")
                    exact, skipped = b"\n".join([await anext(plain, b"") for _ in range(count)]), 0
                    if exact.decode("ascii", "ignore") != full.decode("ascii", "ignore"):
                        raise VolumeError(f"restic cannot list the exact name of {node['path']!a}")
                    full = exact
                else:
                    skipped += count
                if full.startswith(self._prefix):
                    yield _build_entry(full.removeprefix(self._prefix), node)

    async def read_file(self, entry: BackupEntry) -> AsyncGenerator[bytes, None]:
        size = 0
        async with contextlib.aclosing(self._stream("dump", self._locate(entry.path))) as pieces:
            async for piece in pieces:
                size += len(piece)
                yield piece
        if size != entry.size:
            errors = self._repository.format_last_errors()
            raise VolumeError(f"restic returned {size} of the file's {entry.size} bytes{errors}")

    def _locate(self, path: bytes) -> str:
        """Return an argument for restic, which takes it literally. With its slash, it is no flag."""
        return os.fsdecode((self._prefix + path).rstrip(b"/") or b"/")

    async def _list_nodes(self, *argv: str) -> AsyncGenerator[dict[str, Any], None]:
        async with contextlib.aclosing(_split_lines(self._stream("ls", "--json", *argv))) as lines:
            async for line in lines:
                if line.startswith(b"{") and "path" in (node := json.loads(line)):
                    yield node

    async def _stream(self, command: str, *argv: str) -> AsyncGenerator[bytes, None]:
        """Yield restic's output. The pipe makes restic wait for a slow reader, which is not a stall."""
        source, sink = os.pipe()
        task = asyncio.create_task(
            self._repository.execute(command, "--no-lock", "--quiet", self.snapshot.id, *argv, stdout=sink)
        )
        task.add_done_callback(lambda _: os.close(sink))
        try:
            while piece := await self._receive(source):
                yield piece
            await task
        except VolumeError:
            if any(line.startswith("panic:") for line in self._repository.errors):
                # ``ls`` of restic 0.18 crashes at a directory that it cannot read. This gives the cause.
                await self._repository.read("stats", "--mode=raw-data", self.snapshot.id)
            raise
        finally:
            task.cancel()
            os.close(source)
            await asyncio.gather(task, return_exceptions=True)

    async def _receive(self, source: int) -> bytes:
        try:
            async with asyncio.timeout(READ_TIMEOUT_S):
                await wait_until_ready(source)
        except TimeoutError:
            raise VolumeError(
                f"repository {self._repository.location} has sent no data for {READ_TIMEOUT_S:g} s"
                + self._repository.format_last_errors()
            ) from None
        return os.read(source, CHUNK)


async def _split_lines(pieces: AsyncGenerator[bytes, None]) -> AsyncGenerator[bytes, None]:
    rest = b""
    async with contextlib.aclosing(pieces):
        async for piece in pieces:
            *lines, rest = (rest + piece).split(b"\n")
            for line in lines:
                yield line


def _build_entry(path: bytes, node: dict[str, Any]) -> BackupEntry:
    mode = node.get("mode", 0)
    return BackupEntry(
        path,
        node["type"],
        node.get("size", 0),
        mode & 0o777 | sum(bit for theirs, bit in _SPECIAL_BITS.items() if mode & theirs),
        node.get("uid", 0),
        node.get("gid", 0),
        _parse_time(node.get("mtime", "")),
    )


def _parse_time(text: str) -> int:
    try:
        return round(datetime.fromisoformat(text).timestamp() * 1e6) * 1000
    except (ValueError, OverflowError):  # a file can have any time
        return 0
