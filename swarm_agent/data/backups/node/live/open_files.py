"""Reads from ``/proc`` which files are open for writing, or mapped for it. All calls block."""

from __future__ import annotations

import contextlib
import os
import re
import stat
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

SECOND_LOOK_S = 1.0
_LONGEST_PID_FILE = 512
# Start, end and inode of a shared writable mapping. The device is left out, because btrfs shows another one.
_MAPPING = re.compile(rb"([0-9a-f]+)-([0-9a-f]+) .w.s \S+ \S+ (\d+) +/(?!memfd:|SYSV|dev/)")
_CONTROL = re.compile(rb"[\x00-\x08\x0e-\x1a]")  # no text has these

FileId = tuple[int, int]


class WrittenFile(NamedTuple):
    path: str  # in its container
    size: int
    is_locked: bool
    is_sequential: bool  # it is written at its end, like a log or an upload


def identify(status: os.stat_result) -> FileId:
    return status.st_dev, status.st_ino


class OpenFiles:
    """One observation of all processes. ``containers``: the ids of those that write to the volume."""

    def __init__(self, containers: Sequence[str]) -> None:
        self._containers = containers
        self._mappings: dict[int, dict[bool, set[str]]] = {}  # by inode, and by whether a writer has it
        self._is_complete = True
        self._later: dict[FileId, WrittenFile] | None = None
        for process, is_writer in _list_processes(containers):
            try:
                self._read_mappings(process, is_writer)
            except PermissionError:
                self._is_complete &= not is_writer
            except OSError:  # it has ended
                continue
        self._observed_at = time.monotonic()
        self.written = read_written(containers)
        self._locked_folders = {
            Path(one.path).parent for one in self.written.values() if one.is_locked and not one.size
        }

    def _read_mappings(self, process: str, is_writer: bool) -> None:
        with open(f"{process}/maps", "rb") as lines:
            for found in filter(None, map(_MAPPING.match, lines)):
                link = f"{process}/map_files/{int(found[1], 16):x}-{int(found[2], 16):x}"
                self._mappings.setdefault(int(found[3]), {}).setdefault(is_writer, set()).add(link)

    def may_be_mapped(self, status: os.stat_result) -> bool:
        """Return whether the file may change although its times do not."""
        return stat.S_ISREG(status.st_mode) and (status.st_ino in self._mappings or not self._is_complete)

    def is_mapped(self, status: os.stat_result, *, by_writer: bool) -> bool:
        """Return whether a writer, or else any other process, still has a mapping of the file."""
        for link in self._mappings.get(status.st_ino, {}).get(by_writer, ()):
            with contextlib.suppress(OSError):
                if os.path.samestat(Path(link).stat(), status):
                    return True
        return False

    def is_used_as_database(self, status: os.stat_result, header: bytes) -> bool:
        """Return whether a writer maps the file, or keeps it open in a way that logs and uploads are not.

        It has a lock on the file or on an empty one beside it, or it overwrites the file's content.
        Text that is only appended is a log, and a short one with a lock is a pid file.
        """
        if status.st_ino in self._mappings and self.is_mapped(status, by_writer=True):
            return True
        first = self.written.get(identify(status))
        if first is None or not first.size:
            return False
        is_locked = first.is_locked or Path(first.path).parent in self._locked_folders
        is_text = not _CONTROL.search(header) and (not first.is_locked or first.size < _LONGEST_PID_FILE)
        if first.is_sequential and (is_text or not is_locked):
            return False
        if self._later is None:
            time.sleep(max(0.0, self._observed_at + SECOND_LOOK_S - time.monotonic()))
            self._later = read_written(self._containers)
        later = self._later.get(identify(status))
        return later is not None and (is_locked or (later.size == first.size and not later.is_sequential))


def read_written(containers: Sequence[str]) -> dict[FileId, WrittenFile]:
    """Return the regular files that the containers have open for writing."""
    written: dict[FileId, WrittenFile] = {}
    for process, is_writer in _list_processes(containers) if containers else ():
        with contextlib.suppress(OSError):  # it has ended
            for number in os.listdir(f"{process}/fd") if is_writer else ():  # noqa: PTH208
                with contextlib.suppress(OSError):  # it was closed
                    _read_descriptor(process, number, written)
    return written


def _read_descriptor(process: str, number: str, written: dict[FileId, WrittenFile]) -> None:
    link = Path(process, "fd", number)
    if not link.lstat().st_mode & stat.S_IWUSR or not stat.S_ISREG((status := link.stat()).st_mode):
        return
    lines = Path(process, "fdinfo", number).read_text().splitlines()
    fields = {key: value.strip() for key, _, value in (line.partition(":") for line in lines)}
    is_sequential = bool(int(fields["flags"], 8) & os.O_APPEND) or int(fields["pos"]) >= status.st_size
    found = WrittenFile(str(link.readlink()), status.st_size, "lock" in fields, is_sequential)
    known = written.get(identify(status), found)
    if status.st_nlink:
        written[identify(status)] = found._replace(
            is_locked=found.is_locked or known.is_locked,
            is_sequential=found.is_sequential and known.is_sequential,
        )


def _list_processes(containers: Sequence[str]) -> Iterator[tuple[str, bool]]:
    """Yield the directory of each process, and whether it is in one of the containers."""
    with os.scandir("/proc") as entries:
        for entry in entries:
            try:
                groups = Path(entry.path, "cgroup").read_bytes() if entry.name.isdecimal() else None
            except OSError:
                continue
            if groups is not None:
                yield entry.path, any(one.encode() in groups for one in containers)
