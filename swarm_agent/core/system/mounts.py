"""Compares the file systems that the host declares with those that it has mounted."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

MOUNTED = Path("/proc/self/mounts")
FSTAB = Path("/etc/fstab")
UNITS = Path("/etc/systemd/system")


def find_missing_mount(path: Path) -> Path | None:
    """Return a declared mount point at or above ``path`` on which nothing is mounted."""
    absent = {*_read_table(FSTAB), *_read_units()} - (mounted := {"/", *_read_table(MOUNTED)})
    missing = {os.path.realpath(point) for point in absent} - mounted  # a declared one can be a link
    resolved = Path(os.path.realpath(path))
    return next((one for one in (resolved, *resolved.parents) if str(one) in missing), None)


def read_mounted() -> dict[str, str]:
    """Return the type of the topmost file system at each mount point. It accesses none of them."""
    return dict(_read_entries(MOUNTED))


def _read_table(table: Path) -> Iterator[str]:
    return (point for point, _ in _read_entries(table))


def _read_entries(table: Path) -> Iterator[tuple[str, str]]:
    """Yield mount points and types. ``autofs`` only stands in for a file system until that is mounted."""
    for fields in map(str.split, _read_lines(table)):
        if fields[2:] and not fields[0].startswith("#") and fields[1][0] == "/" and fields[2] != "autofs":
            yield re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), fields[1]), fields[2]


def _read_units() -> Iterator[str]:
    for unit in UNITS.glob("*.mount"):
        for line in _read_lines(unit):
            if match := re.fullmatch(r"\s*Where\s*=\s*(/.*?)\s*", line):
                yield match[1]


def _read_lines(path: Path) -> list[str]:
    try:
        return os.fsdecode(path.read_bytes()).splitlines()
    except OSError:
        return []
