"""Writes a project's files into the volume that stands for their folder, where the service may change them.

1. An entry is written only if the project has changed it since it was last written. A new mode alone, as from
   a checkout with another umask, does not undo the service's changes.
2. Whatever the service has put in its place first moves to ``REPLACED``.
3. An entry that has left the project is deleted, unless the service has changed it.

The record of what was written is in the volume, so it follows moves and restores. Containers control the
whole volume, even during a call: every path is opened name by name, and no link is followed.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import posixpath
import secrets
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from swarm_agent.objects.errors import UNDECODABLE
from swarm_agent.objects.spec.project_files import (
    FILE_NAME,
    MAX_BYTES,
    MAX_ENTRIES,
    ArchiveEntry,
    is_valid_path,
)

RECORD = ".swarm-agent-files"
REPLACED = ".swarm-agent-replaced"
_PARTIAL = ".swarm-agent-partial"
_FOLDER = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_Record = dict[str, tuple[str, int]]  # by path: the digest of the content, and the mode


def seed_folder(folder: Path, entries: Sequence[ArchiveEntry], mount_points: Sequence[ArchiveEntry]) -> None:
    """Apply the rules to a checked archive, and create the missing ``mount_points``. Raises OSError."""
    with _open(os.open(folder, os.O_RDONLY | os.O_DIRECTORY)) as root:
        before = _read_record(root)
        wanted = {one.path: (_digest(one.kind, one.data), one.mode) for one in entries}
        for path in sorted(before.keys() - wanted.keys(), reverse=True):
            _remove(root, path, before[path][0])
        for entry in entries:
            written, mode = before.get(entry.path, ("", 0))
            if written != wanted[entry.path][0] or (mode != entry.mode and _holds(root, entry.path, written)):
                _write(root, entry, written)
        for point in mount_points:
            with _enter(root, posixpath.dirname(point.path), create=True) as parent:
                is_missing = not _read_digest(parent, posixpath.basename(point.path))
            if is_missing:
                _write(root, point, "")
        if wanted != before:
            data = msgspec.json.encode(wanted)
            _write_partial(root, ArchiveEntry(RECORD, "file", 0o600, data, entries[0].uid, entries[0].gid))
            os.rename(_PARTIAL, RECORD, src_dir_fd=root, dst_dir_fd=root)


def ensure_file(folder: Path) -> None:
    """Replace anything but a regular file with an empty one, because the engine would follow a link."""
    with _open(os.open(folder, os.O_RDONLY | os.O_DIRECTORY)) as root:
        with contextlib.suppress(FileNotFoundError):
            if stat.S_ISREG(os.lstat(FILE_NAME, dir_fd=root).st_mode):
                return
        with contextlib.suppress(FileNotFoundError):
            os.unlink(RECORD, dir_fd=root)  # so the project's file is written again
        _write(root, ArchiveEntry(FILE_NAME, "file", 0o666, b"", os.geteuid(), os.getegid()), "")


@contextlib.contextmanager
def _open(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def _enter(root: int, path: str, *, create: bool) -> Iterator[int]:
    """Yield a folder's descriptor. With ``create``, a folder takes the place of anything else on the way."""
    with contextlib.ExitStack() as stack:
        parent = root
        for name in filter(None, path.split("/")):
            if create and (found := _read_digest(parent, name)) != "folder":
                if found:
                    _set_aside(root, parent, name)
                os.mkdir(name, 0o755, dir_fd=parent)
            parent = stack.enter_context(_open(os.open(name, _FOLDER, dir_fd=parent)))
        yield parent


def _digest(kind: str, data: bytes) -> str:
    return kind if kind == "folder" else f"{kind} {hashlib.sha256(data).hexdigest()}"


def _read_digest(parent: int, name: str) -> str:
    """Return "" if there is no such name."""
    try:
        mode = os.lstat(name, dir_fd=parent).st_mode
    except FileNotFoundError:
        return ""
    if stat.S_ISLNK(mode):
        return _digest("link", os.fsencode(os.readlink(name, dir_fd=parent)))
    return "folder" if stat.S_ISDIR(mode) else _digest("file", _read(parent, name))


def _read(parent: int, name: str) -> bytes:
    """Return more than any archive holds, at most. A device or pipe is never opened, and has no data."""
    with _open(os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent)) as handle:
        if not stat.S_ISREG(os.fstat(handle).st_mode):
            return b""
        with open(f"/proc/self/fd/{handle}", "rb") as file:
            return file.read(2 * MAX_BYTES + 1)


def _read_record(root: int) -> _Record:
    try:
        record = msgspec.json.decode(_read(root, RECORD), type=_Record)
    except (FileNotFoundError, *UNDECODABLE):
        return {}
    is_valid = len(record) <= MAX_ENTRIES and all(is_valid_path(path) for path in record if path)
    return record if is_valid else {}


def _holds(root: int, path: str, written: str) -> bool:
    """Return whether a path still has what was written there."""
    with contextlib.suppress(OSError), _enter(root, posixpath.dirname(path), create=False) as parent:
        return _read_digest(parent, posixpath.basename(path) or ".") == written
    return False


def _remove(root: int, path: str, written: str) -> None:
    name = posixpath.basename(path)
    # The service may have moved a parent, or put its own files into the folder.
    with contextlib.suppress(OSError), _enter(root, posixpath.dirname(path), create=False) as parent:
        if _read_digest(parent, name) == written:
            (os.rmdir if written == "folder" else os.unlink)(name, dir_fd=parent)


def _write(root: int, entry: ArchiveEntry, written: str) -> None:
    """``written``: the digest of what was last written at this path."""
    name = posixpath.basename(entry.path)
    with _enter(root, posixpath.dirname(entry.path), create=True) as parent:
        found = _read_digest(parent, name) if name else "folder"
        is_expected = (
            found in ("", _digest("file", b""), _digest(entry.kind, entry.data))
            or found == written != "folder"
        )
        if not is_expected:
            _set_aside(root, parent, name)
        elif entry.kind == "folder" and found not in ("", "folder"):
            os.unlink(name, dir_fd=parent)
        if entry.kind != "folder":
            _write_partial(root, entry)
            os.rename(_PARTIAL, name, src_dir_fd=root, dst_dir_fd=parent)
            return
    with _enter(root, entry.path, create=True) as folder:
        os.fchown(folder, entry.uid, entry.gid)
        os.fchmod(folder, entry.mode)


def _write_partial(root: int, entry: ArchiveEntry) -> None:
    with contextlib.suppress(FileNotFoundError):
        os.unlink(_PARTIAL, dir_fd=root)
    if entry.kind == "link":
        os.symlink(os.fsdecode(entry.data), _PARTIAL, dir_fd=root)
        return
    with open(os.open(_PARTIAL, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=root), "wb") as file:
        file.write(entry.data)
        file.flush()
        os.fchown(file.fileno(), entry.uid, entry.gid)
        os.fchmod(file.fileno(), entry.mode)
        os.fsync(file.fileno())  # before the record lists it


def _set_aside(root: int, parent: int, name: str) -> None:
    """The suffix keeps programs from loading it, if they search subfolders for their configuration."""
    with contextlib.suppress(FileExistsError):
        os.mkdir(REPLACED, 0o700, dir_fd=root)
    with _open(os.open(REPLACED, _FOLDER, dir_fd=root)) as folder:
        os.rename(name, f"{name[:50]}.{secrets.token_hex(4)}", src_dir_fd=parent, dst_dir_fd=folder)
