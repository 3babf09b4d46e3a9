"""Reads and writes tar archives as streams. An archive that is read may be hostile."""

from __future__ import annotations

import itertools
import posixpath
import tarfile
from collections.abc import Iterable, Iterator
from typing import IO, Any, Self

from swarm_agent.cli.client import Failed

CHUNK = 256 << 10
_BUFFER = 64 << 10  # tarfile copies its buffer for each header
END = bytes(2 * tarfile.BLOCKSIZE)

Member = tuple[tarfile.TarInfo, IO[bytes] | None]
"""An entry, with the data of a regular file. Names are relative, and the root has the name "."."""


class _StrictInfo(tarfile.TarInfo):
    """tarfile takes a truncated or damaged header for the end of the archive."""

    @classmethod
    def fromtarfile(cls, archive: tarfile.TarFile) -> Self:
        try:
            return super().fromtarfile(archive)
        except tarfile.EOFHeaderError:  # type: ignore[attr-defined]
            raise
        except tarfile.HeaderError as error:
            raise tarfile.ReadError(str(error)) from error


class ChunkReader:
    """Presents chunks as a file, without copying those that fit into a read."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks, self._rest = filter(None, chunks), b""

    def read(self, size: int) -> bytes:
        data = self._rest or next(self._chunks, b"")
        self._rest = data[size:]
        return data[:size]


def join_chunks(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the same bytes in larger chunks, because each write becomes a message between two agents."""
    pending: list[bytes] = []
    size = 0
    for chunk in chunks:
        pending.append(chunk)
        size += len(chunk)
        if size >= CHUNK:
            yield b"".join(pending)
            pending, size = [], 0
    yield b"".join(pending)


def read_members(stream: Any, *, has_root: bool) -> Iterator[Member]:
    """Yield entries that stay below the root if they are written in order. Raises Failed and TarError.

    Each follows its folder, and none leads through a link. ``has_root``: the first entry is the root.
    """
    root: list[str] | None = None if has_root else []
    folders, links = set[str]() if has_root else {"."}, set[str]()
    with tarfile.open(fileobj=stream, mode="r|", bufsize=_BUFFER, tarinfo=_StrictInfo) as archive:
        while info := archive.next():
            archive.members.clear()  # type: ignore[attr-defined]  # they would fill the memory
            root = _split(info.name) if root is None else root
            *parents, info.name = _confine(info.name, root, links)
            if info.islnk():
                info.linkname = _confine(info.linkname, root, links)[-1]
            if info.name in folders and info.isdir():
                continue
            if info.name in folders or (info.islnk() and _get_parent(info.linkname) not in folders):
                raise Failed(f"the archive's entry {info.name!r} conflicts with its other entries")
            for parent in parents:
                if parent not in folders:
                    folders.add(parent)
                    yield make_folder(parent, info.mtime), None
            if not info.isreg():
                (folders if info.isdir() else links).add(info.name)
            yield info, archive.extractfile(info) if info.isreg() else None


def _get_parent(name: str) -> str:
    return posixpath.dirname(name) or "."


def _split(name: str) -> list[str]:
    """A ``Path`` for each entry would cost more than writing a small file."""
    return [part for part in name.split("/") if part not in ("", ".")]


def _confine(name: str, root: list[str], links: set[str]) -> list[str]:
    """Return the relative names of the root, of each folder on the way to an entry, and of the entry."""
    parts = _split(name)
    if not (name.startswith("/") or ".." in parts or "\0" in name) and parts[: len(root)] == root:
        way = [".", *itertools.accumulate(parts[len(root) :], "{}/{}".format)]
        if links.isdisjoint(way):
            return way
    raise Failed(f"the archive's entry {name!r} could lead outside the destination")


def make_folder(name: str, mtime: float = 0) -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    info.type, info.mode, info.mtime = tarfile.DIRTYPE, 0o755, mtime
    return info


def get_mode(info: tarfile.TarInfo) -> int:
    """Return the permissions of a copy, without setuid. Only a writable folder can be filled and moved."""
    return info.mode & 0o3777 | 0o700 if info.isdir() else info.mode & 0o777


def check_type(info: tarfile.TarInfo) -> None:
    if not (info.isreg() or info.isdir() or info.issym() or info.islnk() or info.isfifo()):
        raise Failed(f"cannot copy {info.name!r}, which is a device or another special file")


def encode(member: Member, root: str) -> Iterator[bytes]:
    """Yield an entry below ``root``, in a format that GNU tar and BusyBox both read. Raises Failed."""
    given, data = member
    check_type(given)
    info = tarfile.TarInfo(posixpath.normpath(f"{root}/{given.name}"))
    info.type, info.size = (tarfile.REGTYPE, given.size) if data else (given.type, 0)
    info.mode, info.mtime, info.uid, info.gid = get_mode(given), int(given.mtime), given.uid, given.gid
    info.linkname = posixpath.normpath(f"{root}/{given.linkname}") if given.islnk() else given.linkname
    yield info.tobuf(tarfile.GNU_FORMAT)
    left = info.size
    while data and left:
        if not (chunk := data.read(min(left, CHUNK))):
            raise Failed(f"{getattr(data, 'name', given.name)} has shrunk while it was copied")
        left -= len(chunk)
        yield chunk
    yield bytes(-info.size % tarfile.BLOCKSIZE)
