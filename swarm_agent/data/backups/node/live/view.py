"""The program that presents a volume to restic, in a mount namespace of its own.

A task can replace a directory with a symbolic link while root reads it, so the view follows no links. The
backup has the volume's own layout, in one of two ways:

- The volume is shown, and each SQLite database is covered by a consistent copy.
- A point-in-time copy is shown, and the settled parts that it omits are covered by the volume's own.

``ViewFolder`` has the layout of ``WORK``. The commands are:

``prepare WORK``
    Scan the volume and print a ``VolumeSurvey``. Unless it needs a point-in-time copy, copy SQLite's files.
``mirror WORK``
    Run a pass of that copy for each ``PassRequest`` in the input, and print its ``PassResult``.
``enter WORK COMMAND``
    Run a command in the view.
``confirm WORK``
    Print a store or a part that was shown without a copy, and has changed since the scan.
"""

from __future__ import annotations

import heapq
import json
import os
import re
import stat
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

from swarm_agent.core.system import syscalls
from swarm_agent.data.backups.methods import exclusions
from swarm_agent.data.backups.methods.exclusions import PathExclusion
from swarm_agent.data.backups.node.live import scan
from swarm_agent.data.backups.node.live.open_files import OpenFiles
from swarm_agent.data.backups.node.live.scan import FoundStore, LiveCopyRefused, VolumeScanner

FILES = "_data"
REFUSED = 65  # the exit code with which the error output is the reason
MAX_NAMED = 8  # stores in a message
_MAX_CALLS = 10_000  # for the deepest tree whose paths the kernel accepts


class ViewSettings(NamedTuple):
    root: str
    exclusions: Sequence[PathExclusion]
    inspects: bool = False  # whether to look for databases
    writers: Sequence[str] = ()  # the ids of the containers whose open files reveal stores
    is_store: bool = False  # the whole volume
    needs_instant: bool = False  # even if no store is active
    recent_from: int = 0  # what has changed since then is not settled


class VolumeSurvey(NamedTuple):
    size: int  # the bytes that the backup's files occupy; 0 if none has content
    needs_instant: bool
    copy_size: int  # without the settled parts
    store_count: int
    stores: Sequence[tuple[int, str, str]]  # the size, path and title of the largest
    has_known_store: bool = False  # by its signature or its server
    open_size: int = 0  # of the files that are open or mapped for writing


class PassRequest(NamedTuple):
    writers: Sequence[str]
    is_frozen: bool = False


class PassResult(NamedTuple):
    seconds: float
    size: int
    disturbed: str  # a path that has changed during a freeze


class ViewFolder:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.exclusions = path / "exclusions"  # for restic
        # These four have a line of JSON for each entry.
        self.found = path / "found"  # SQLite's files
        self.databases = path / "databases"  # their copies
        self.watched = path / "watched"  # the path and digest of what must not change while restic reads it
        self.parts = path / "parts"  # the path and inode of what the copy omits
        self.moved = path / "moved"  # names a part that could not be shown
        self.copy = path / "copy"
        self.links = path / "links"
        self.original = path / "original"  # the volume, while the copy takes its place
        self.jail = path / "jail"
        self.snapshot = self.jail / "snapshot"  # its entries are those of the backup
        self.files = self.snapshot / FILES

    def create(self, settings: ViewSettings) -> None:
        for folder in (self.files, self.links, self.original):
            folder.mkdir(parents=True, exist_ok=True)
        for listing in (self.databases, self.watched, self.parts):
            listing.write_text("")
        (self.path / "settings").write_text(json.dumps(settings))

    def read_settings(self) -> ViewSettings:
        root, rows, *others = json.loads((self.path / "settings").read_text())
        return ViewSettings(root, [PathExclusion(*row) for row in rows], *others)


def _read_rows(listing: Path) -> Iterator[list[Any]]:
    with listing.open() as lines:
        yield from map(json.loads, lines)


def _mount(root: str, target: Path, *, read_only: bool) -> None:
    opened = Path(f"/proc/self/fd/{os.open(root, os.O_PATH)}")
    if opened.readlink() != Path(root):
        raise OSError(f"{root} has been replaced with a symbolic link")
    syscalls.mount_bind(opened, target, recursive=True)
    os.close(int(opened.name))
    lines = Path("/proc/self/mountinfo").read_bytes().splitlines()
    fields = (
        re.sub(rb"\\([0-7]{3})", lambda m: bytes([int(m[1], 8)]), line.split(b" ")[4]) for line in lines
    )
    for point in sorted(Path(os.fsdecode(field)) for field in fields):
        if point.is_relative_to(target):
            syscalls.restrict_mount(point, read_only=read_only)
    if not os.statvfs(target).f_flag & syscalls.ST_NOSYMFOLLOW:
        raise LiveCopyRefused("files in use can be read safely only with Linux 5.10 or later")


def prepare(folder: ViewFolder) -> VolumeSurvey:
    settings, root = folder.read_settings(), PurePosixPath(folder.files)
    _mount(settings.root, folder.files, read_only=False)
    patterns = (exclusions.format_for_restic(one, root) + "\n" for one in settings.exclusions)
    folder.exclusions.write_text("".join(patterns), encoding="utf-8")
    survey = VolumeSurvey(0, settings.needs_instant, 0, 0, ())
    with folder.watched.open("w") as watched, folder.found.open("w") as found:

        def add_store(store: FoundStore) -> None:
            nonlocal survey
            watched.write(json.dumps([store.path, store.digest]) + "\n")
            survey = survey._replace(
                needs_instant=survey.needs_instant or store.is_active,
                store_count=survey.store_count + 1,
                has_known_store=survey.has_known_store or bool(store.title) or not store.path,
                stores=heapq.nlargest(MAX_NAMED, [*survey.stores, (store.size, store.path, store.title)]),
            )

        inspection = None
        if settings.inspects:
            inspection = scan.ScanInspection(
                add_store,
                lambda path: found.write(json.dumps([path]) + "\n"),
                OpenFiles(settings.writers),
                settings.recent_from,
                settings.is_store,
            )
        tree = VolumeScanner(str(root), exclusions.compile_test(settings.exclusions), inspection).scan()
    if tree is None:
        raise OSError(f"{settings.root} has vanished")
    if survey.needs_instant:
        folder.watched.write_text("".join(json.dumps([one.path, one.digest]) + "\n" for one in tree.parts))
        folder.parts.write_text("".join(json.dumps([one.path, one.inode]) + "\n" for one in tree.parts))
    else:
        _copy_databases(folder)
    copy_size = tree.size - sum(one.size for one in tree.parts)
    size = tree.size if tree.has_content else 0
    return survey._replace(size=size, copy_size=copy_size, open_size=tree.open_size)


def _copy_databases(folder: ViewFolder) -> None:
    from swarm_agent.data.backups.node.live import sqlite_copies  # noqa: PLC0415 - ``enter`` does not need SQLite

    inside = "/" / folder.files.relative_to(folder.jail)
    with folder.exclusions.open("a", encoding="utf-8") as excluded, folder.databases.open("w") as databases:
        for number, (path,) in enumerate(_read_rows(folder.found)):
            file = scan.read_sqlite_file(str(folder.files), path)
            if file and sqlite_copies.copy_database(folder.jail, str(inside / path), f"/{number}", file):
                databases.write(json.dumps([str(number), file.path]) + "\n")
                name = exclusions.escape(str(folder.files / file.path))
                excluded.writelines(f"{name}{suffix}\n" for suffix in scan.SIDE_FILES)


def mirror(folder: ViewFolder) -> None:
    """It keeps running between the passes, so that its start does not lengthen the freeze."""
    from swarm_agent.data.backups.node.live.mirror import VolumeMirror  # noqa: PLC0415

    settings = folder.read_settings()
    _mount(settings.root, folder.files, read_only=True)
    is_excluded = exclusions.compile_test(settings.exclusions)
    parts = {row[0]: row[1] for row in _read_rows(folder.parts)}
    copy = VolumeMirror(folder.files, folder.copy, folder.links, is_excluded, parts)
    for line in sys.stdin:
        request = PassRequest(*json.loads(line))
        if not request.is_frozen:
            copy.observe(request.writers)
        started = time.monotonic()
        disturbed = copy.update(frozen=request.is_frozen)
        _print(PassResult(time.monotonic() - started, copy.size, disturbed))


def enter(folder: ViewFolder, command: Sequence[str]) -> None:
    root = folder.read_settings().root
    if folder.copy.exists():
        _mount(root, folder.original, read_only=True)
        _mount(str(folder.copy), folder.files, read_only=True)
    else:
        _mount(root, folder.files, read_only=True)
    for copy, path in _read_rows(folder.databases):
        _cover(folder.files / path, folder.jail / copy)
    for path, inode in _read_rows(folder.parts):
        if not _cover(folder.files / path, folder.original / path, inode):
            folder.moved.write_text(json.dumps(f"/{path}"))
    os.chdir(folder.snapshot)
    os.execvp(command[0], list(command))  # noqa: S606


def _cover(target: Path, source: Path, inode: int | None = None) -> bool:
    """Return False if either has been deleted or replaced."""
    descriptors = []
    try:
        for path in (source, target):
            descriptors.append(os.open(path, os.O_PATH | os.O_NOFOLLOW))  # noqa: PERF401
        shown, hidden = map(os.fstat, descriptors)
        if stat.S_IFMT(shown.st_mode) != stat.S_IFMT(hidden.st_mode) or inode not in (None, shown.st_ino):
            return False
        syscalls.mount_bind(*(Path(f"/proc/self/fd/{one}") for one in descriptors), recursive=True)
    except OSError as error:
        if error.errno not in scan.CHANGED:
            raise
        return False
    finally:
        for one in descriptors:
            os.close(one)
    return True


def confirm(folder: ViewFolder) -> str:
    if folder.moved.exists():
        return str(json.loads(folder.moved.read_text()))
    settings = folder.read_settings()
    _mount(settings.root, folder.files, read_only=True)
    scanner = VolumeScanner(str(folder.files), exclusions.compile_test(settings.exclusions))
    for path, digest in _read_rows(folder.watched):
        if (tree := scanner.scan(path)) is None or tree.digest != digest:
            return f"/{path}"
    return ""


def _print(result: object) -> None:
    sys.stdout.write(json.dumps(result) + "\n")
    sys.stdout.flush()


def main(action: str, work: str, *command: str) -> int:
    sys.setrecursionlimit(_MAX_CALLS)
    folder = ViewFolder(Path(work))
    try:
        syscalls.unshare_mounts()
        if action == "enter":
            enter(folder, command)
        elif action == "mirror":
            mirror(folder)
        else:
            _print(prepare(folder) if action == "prepare" else confirm(folder))
    except (LiveCopyRefused, OSError) as error:
        sys.stderr.write(f"{error}\n")
        return REFUSED if isinstance(error, LiveCopyRefused) else 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
