"""Finds the stores among a volume's files, and what has changed. Its memory use depends on the tree's depth.

A *store* is a database other than SQLite, which has a copy of its own (``sqlite_copies``). It is one of:

1. The whole volume, if a database server writes to it.
2. A directory or a file with a known signature.
3. A file that a writer uses as a database (``open_files``).

A store is *active* if it is mapped for writing, has changed since the scan began, or is open for writing and
has changed recently. A file or directory is *settled* if nothing in it is open for writing, has a second
name, or has changed recently.
"""

from __future__ import annotations

import errno
import heapq
import os
import stat
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from swarm_agent.core.objects.databases import catalogue
from swarm_agent.data.backups.methods import signatures
from swarm_agent.data.backups.node.live.open_files import OpenFiles, identify

CHANGED = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO, errno.EISDIR)  # deleted or replaced
CLOCK_TICK = 20_000_000  # the times of files lag behind the clock by up to this
RECENT = 60 * 10**9
SIDE_FILES = ("-wal", "-shm", "-journal")  # of SQLite
SMALLEST_PART = 16 << 20  # a lighter one is not worth a mount
MAX_PARTS = 500
_ENTRY_WEIGHT = 16 << 10  # the bytes that take as long to copy as one more file does
_SMALLEST_DATABASE = 512


class LiveCopyRefused(Exception):
    """The text is for the user."""


class ScannedFile(NamedTuple):
    path: str  # from the volume's root
    status: os.stat_result
    header: bytes = b""


class SettledPart(NamedTuple):
    weight: int
    path: str
    inode: int
    digest: int
    size: int


class TreeSummary:
    """A file, or a directory with all that is in it."""

    __slots__ = (
        "changed_at",
        "digest",
        "has_content",
        "is_linked",
        "is_mapped",
        "is_open",
        "open_size",
        "parts",
        "size",
        "weight",
    )

    def __init__(self, status: os.stat_result) -> None:
        self.size = status.st_blocks * 512
        self.weight = self.size + _ENTRY_WEIGHT
        self.changed_at = status.st_ctime_ns
        self.digest = hash((status.st_ino, status.st_ctime_ns))  # any change alters it, except by a mapping
        self.has_content = _is_content(status)
        self.is_linked = stat.S_ISREG(status.st_mode) and status.st_nlink > 1
        self.is_open = self.is_mapped = False
        self.open_size = 0  # of the files that are either
        self.parts: list[SettledPart] = []  # the heaviest ones in it

    def add(self, other: TreeSummary) -> None:
        self.size += other.size
        self.open_size += other.open_size
        self.weight += other.weight
        self.digest += other.digest
        self.changed_at = max(self.changed_at, other.changed_at)
        self.has_content |= other.has_content
        self.is_linked |= other.is_linked
        self.is_open |= other.is_open
        self.is_mapped |= other.is_mapped
        if other.parts:
            self.parts = heapq.nlargest(MAX_PARTS, self.parts + other.parts)


class FoundStore(NamedTuple):
    path: str
    title: str  # "": it has no known signature
    size: int
    digest: int
    is_active: bool


class ScanInspection(NamedTuple):
    """How to look for databases, and who receives them."""

    on_store: Callable[[FoundStore], None]
    on_sqlite: Callable[[str], object]
    open_files: OpenFiles
    recent_from: int
    is_store: bool = False  # the whole volume


class VolumeScanner:
    def __init__(
        self, root: str, is_excluded: Callable[[str], bool], inspection: ScanInspection | None = None
    ) -> None:
        self._root, self._is_excluded, self._inspection = root, is_excluded, inspection
        self._started = time.time_ns() - CLOCK_TICK

    def scan(self, path: str = "") -> TreeSummary | None:
        """Return None if the path has vanished."""
        try:
            status = os.lstat(f"{self._root}/{path}")
            summary = TreeSummary(status)
            if stat.S_ISDIR(status.st_mode):
                title = self._scan_directory(path, summary)
            elif stat.S_ISREG(status.st_mode):
                title = self._inspect_file(path, status, summary)
            else:
                return summary
        except OSError as error:
            if error.errno not in CHANGED:
                raise
            return None
        if self._inspection is not None:
            self._judge(self._inspection, path, status, summary, title)
        return summary

    def _scan_directory(self, path: str, summary: TreeSummary) -> str | None:
        """Return the title of the store that the directory is."""
        folder, matches = path and f"{path}/", set[str]()
        with os.scandir(f"{self._root}/{path}") as entries:
            for entry in entries:
                if not self._is_excluded(folder + entry.name) and (child := self.scan(folder + entry.name)):
                    summary.add(child)
                    matches |= signatures.match_name(entry.name)
        return (matches and signatures.identify_directory(matches)) or None

    def _inspect_file(self, path: str, status: os.stat_result, summary: TreeSummary) -> str | None:
        """Return the title of the store that the file is."""
        if self._inspection is None:
            return None
        open_files = self._inspection.open_files
        summary.is_open = identify(status) in open_files.written
        summary.is_mapped = open_files.may_be_mapped(status)
        summary.open_size = summary.size if summary.is_open or summary.is_mapped else 0
        header = _read_header(f"{self._root}/{path}") if status.st_size >= _SMALLEST_DATABASE else b""
        if header.startswith(catalogue.SQLITE):
            self._inspection.on_sqlite(path)
            return None
        if title := signatures.identify_file(header):
            return title
        if self._inspection.is_store or not (summary.is_open or summary.is_mapped):
            return None
        if path.endswith(SIDE_FILES):
            return None
        header = header or _read_header(f"{self._root}/{path}")
        return "" if open_files.is_used_as_database(status, header) else None

    def _judge(
        self,
        inspection: ScanInspection,
        path: str,
        status: os.stat_result,
        tree: TreeSummary,
        title: str | None,
    ) -> None:
        is_recent = tree.changed_at >= inspection.recent_from
        if title is not None or (inspection.is_store and not path):
            is_active = tree.is_mapped or tree.changed_at >= self._started or (tree.is_open and is_recent)
            inspection.on_store(FoundStore(path, title or "", tree.size, tree.digest, is_active))
        is_settled = not (is_recent or tree.is_open or tree.is_mapped or tree.is_linked)
        if path and is_settled and tree.weight >= SMALLEST_PART:
            tree.parts = [SettledPart(tree.weight, path, status.st_ino, tree.digest, tree.size)]


def has_content(root: Path) -> bool:
    """Return whether a tree that does not change has a file with at least one byte."""
    pending = [(str(root), root.stat())]
    while pending:
        path, status = pending.pop()
        if _is_content(status):
            return True
        if stat.S_ISDIR(status.st_mode):
            with os.scandir(path) as entries:
                pending += ((entry.path, entry.stat(follow_symlinks=False)) for entry in entries)
    return False


def _is_content(status: os.stat_result) -> bool:
    return stat.S_ISREG(status.st_mode) and status.st_size > 0


def read_sqlite_file(root: str, path: str) -> ScannedFile | None:
    """Return None if it has been deleted or replaced."""
    try:
        status = os.lstat(f"{root}/{path}")
        header = _read_header(f"{root}/{path}") if stat.S_ISREG(status.st_mode) else b""
    except OSError as error:
        if error.errno not in CHANGED:
            raise
        return None
    return ScannedFile(path, status, header) if header.startswith(catalogue.SQLITE) else None


def _read_header(path: str) -> bytes:
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOATIME)
    try:
        return os.read(descriptor, signatures.HEADER_SIZE)
    finally:
        os.close(descriptor)
