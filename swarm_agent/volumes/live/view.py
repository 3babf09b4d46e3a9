"""The program that presents a volume to restic, in a mount namespace of its own.

A task can replace a directory with a symbolic link while root reads it, so the view follows no links. Each
SQLite database is covered by a consistent copy, so the backup has the volume's own layout.

``prepare WORK`` scans the volume, makes the copies, and prints the size. ``enter WORK COMMAND`` then runs a
command in the view. ``ViewFolder`` has the layout of ``WORK``.
"""

from __future__ import annotations

import json
import os
import re
import stat
import sys
from collections.abc import Sequence
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from swarm_agent.backup_methods import catalogue, exclusions
from swarm_agent.backup_methods.exclusions import PathExclusion
from swarm_agent.system import syscalls
from swarm_agent.volumes.live import scan
from swarm_agent.volumes.live.scan import LiveCopyRefused

FILES = "_data"
REFUSED = 65  # the exit code with which the error output is the reason


class ViewSettings(NamedTuple):
    root: str
    exclusions: Sequence[PathExclusion]
    inspects: bool  # whether to look for databases


class ViewFolder:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.exclusions = path / "exclusions"  # for restic
        self.databases = path / "databases"  # a line of JSON for each copy
        self.jail = path / "jail"
        self.snapshot = self.jail / "snapshot"  # its entries are those of the backup
        self.files = self.snapshot / FILES

    def create(self, settings: ViewSettings) -> None:
        self.files.mkdir(parents=True)
        (self.path / "settings").write_text(json.dumps(settings))

    def read_settings(self) -> ViewSettings:
        root, rows, inspects = json.loads((self.path / "settings").read_text())
        return ViewSettings(root, [PathExclusion(*row) for row in rows], inspects)


def _mount(folder: ViewFolder, *, read_only: bool) -> None:
    syscalls.unshare_mounts()
    root = folder.read_settings().root
    opened = Path(f"/proc/self/fd/{os.open(root, os.O_PATH)}")
    if opened.readlink() != Path(root):
        raise OSError(f"{root} has been replaced with a symbolic link")
    syscalls.mount_bind(opened, folder.files, recursive=True)
    os.close(int(opened.name))
    lines = Path("/proc/self/mountinfo").read_bytes().splitlines()
    fields = (
        re.sub(rb"\\([0-7]{3})", lambda m: bytes([int(m[1], 8)]), line.split(b" ")[4]) for line in lines
    )
    for point in sorted(Path(os.fsdecode(field)) for field in fields):
        if point.is_relative_to(folder.files):
            syscalls.restrict_mount(point, read_only=read_only)
    if not os.statvfs(folder.files).f_flag & syscalls.ST_NOSYMFOLLOW:
        raise LiveCopyRefused("files in use can be read safely only with Linux 5.10 or later")


def prepare(folder: ViewFolder) -> int:
    """Return the bytes that the backup's files occupy."""
    from swarm_agent.volumes.live import sqlite_copies  # noqa: PLC0415 - ``enter`` does not need SQLite

    _mount(folder, read_only=False)
    settings, size = folder.read_settings(), 0
    is_excluded, root = exclusions.compile_test(settings.exclusions), PurePosixPath(folder.files)
    inside = "/" / root.relative_to(folder.jail)
    with folder.exclusions.open("w", encoding="utf-8") as excluded, folder.databases.open("w") as databases:
        excluded.writelines(exclusions.format_for_restic(one, root) + "\n" for one in settings.exclusions)
        for number, file in enumerate(scan.list_files(str(root), is_excluded, inspects=settings.inspects)):
            size += file.status.st_blocks * 512
            if file.header.startswith(catalogue.SQLITE) and sqlite_copies.copy_database(
                folder.jail, str(inside / file.path), f"/{number}", file
            ):
                databases.write(json.dumps([str(number), file.path]) + "\n")
                name = exclusions.escape(str(root / file.path))
                excluded.writelines(f"{name}{suffix}\n" for suffix in sqlite_copies.SIDE_FILES)
    return size


def enter(folder: ViewFolder, command: Sequence[str]) -> None:
    _mount(folder, read_only=True)
    with folder.databases.open() as databases:
        for copy, path in map(json.loads, databases):
            try:
                _cover(folder.files / path, folder.jail / copy)
            except OSError as error:
                if error.errno not in scan.CHANGED:
                    raise
    os.chdir(folder.snapshot)
    os.execvp(command[0], list(command))  # noqa: S606


def _cover(target: Path, copy: Path) -> None:
    descriptors = [os.open(path, os.O_PATH | os.O_NOFOLLOW) for path in (copy, target)]
    if all(stat.S_ISREG(os.fstat(one).st_mode) for one in descriptors):
        syscalls.mount_bind(*(Path(f"/proc/self/fd/{one}") for one in descriptors))
    for one in descriptors:
        os.close(one)


def main(action: str, work: str, *command: str) -> int:
    try:
        if action == "prepare":
            sys.stdout.write(f"{prepare(ViewFolder(Path(work)))}\n")
        else:
            enter(ViewFolder(Path(work)), command)
    except (LiveCopyRefused, OSError) as error:
        sys.stderr.write(f"{error}\n")
        return REFUSED if isinstance(error, LiveCopyRefused) else 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
