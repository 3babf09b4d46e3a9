"""Looks for databases among a volume's files. Its memory use depends only on the depth of the tree."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from swarm_agent.backup_methods import signatures

CHANGED = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO, errno.EISDIR)  # deleted or replaced
_SMALLEST_DATABASE = 512


class LiveCopyRefused(Exception):
    """The text is for the user."""


class ScannedFile(NamedTuple):
    path: str  # from the volume's root
    status: os.stat_result
    header: bytes = b""


def list_files(root: str, is_excluded: Callable[[str], bool], *, inspects: bool) -> Iterator[ScannedFile]:
    """Yield each entry. With ``inspects``, raise LiveCopyRefused at a database other than SQLite."""
    stack: list[tuple[str, Any, set[str]]] = [("", os.scandir(root), set())]
    while stack:
        folder, entries, matches = stack[-1]
        try:
            entry = next(entries, None)
            if entry is None:
                stack.pop()
            elif not is_excluded(path := folder + entry.name):
                status = entry.stat(follow_symlinks=False)
                header = _inspect(entry, status, folder, matches) if inspects else b""
                if stat.S_ISDIR(status.st_mode):
                    stack.append((f"{path}/", os.scandir(entry.path), set()))
                yield ScannedFile(path, status, header)
        except OSError as error:
            if error.errno not in CHANGED:
                raise


def _inspect(entry: os.DirEntry[str], status: os.stat_result, folder: str, matches: set[str]) -> bytes:
    if found := signatures.match_name(entry.name):
        matches |= found
        if title := signatures.identify_directory(matches):
            raise LiveCopyRefused(f"{'/' + folder.rstrip('/')!r} looks like a database of {title}")
    if not stat.S_ISREG(status.st_mode) or status.st_size < _SMALLEST_DATABASE:
        return b""
    descriptor = os.open(entry.path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOATIME)
    try:
        header = os.read(descriptor, signatures.HEADER_SIZE)
    finally:
        os.close(descriptor)
    if title := signatures.identify_file(header):
        raise LiveCopyRefused(f"{'/' + folder + entry.name!r} looks like a database of {title}")
    return header
