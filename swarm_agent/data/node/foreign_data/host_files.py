"""Inspects data folders, and searches this host for the folders of Compose projects.

After ``docker compose down``, the engine no longer knows a project's folder, so only a search can find it.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import time
from collections import deque
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Protocol

from swarm_agent.core.objects.databases import catalogue
from swarm_agent.core.system.threads import run_detached
from swarm_agent.data.node.foreign_data.relations import PathFacts

MAX_DEPTH = 5
MAX_ENTRIES = 1000  # that are read of one folder
MAX_SUBFOLDERS = 10  # in which a database is looked for
MAX_BYTES = 1 << 18  # that are read of one file
SEARCH_S = 3.0
HUNG_S = 2.0
_PLACEHOLDERS = {".gitkeep", ".keep", ".gitignore", ".empty", ".placeholder", "lost+found"}
_DATABASE = re.compile("|".join(catalogue.list_exclusive_names()))
_COMPOSE_FILE = re.compile(r"(docker-)?compose([.-].*)?\.ya?ml")
_NAME = re.compile(r"""^(?:name:|(?:export )?COMPOSE_PROJECT_NAME *=) *["']?([\w-]+)""", re.MULTILINE)
_SKIPPED = re.compile(
    r"(boot|dev|proc|run|snap|nix|sys|tmp|lib\w*|usr/(?!local$|src$)[^/]+|usr/local/(lib|share|include))"
    r"|var/(cache|log|tmp|lib/(docker|containerd|swarm-agent))|(.*/)?(\.[^/]*|node_modules|overlay2)"
)
_REMOTE = re.compile(r"nfs4?|cifs|smb3|ceph|9p|lustre|autofs|fuse(\..*)?")


class HostFolders(Protocol):
    async def inspect(self, paths: Collection[str]) -> dict[str, PathFacts]: ...
    async def find_projects(self, names: Collection[str]) -> list[tuple[str, str]]:
        """Return the name and folder of each Compose project with one of these names."""


class LocalFolders:
    """Reads in threads of its own, and skips a path while an earlier read of it hangs."""

    def __init__(self, root: Path = Path("/")) -> None:
        self._root = root
        self._reading: dict[str, float] = {}  # since when

    async def inspect(self, paths: Collection[str]) -> dict[str, PathFacts]:
        return await run_detached(lambda: {path: self._read(path) for path in paths}, "data folders")

    async def find_projects(self, names: Collection[str]) -> list[tuple[str, str]]:
        return await run_detached(lambda: list(search_projects(self._root, names)), "project search")

    def _read(self, path: str) -> PathFacts:
        now = time.monotonic()
        if now - self._reading.setdefault(path, now) > HUNG_S:
            return PathFacts(path, is_hung=True)
        try:
            return read_facts(path)
        finally:
            self._reading.pop(path, None)


def read_facts(path: str) -> PathFacts:
    """Inspect a path, which need not exist. Blocks while its file system hangs."""
    try:
        real = Path(os.path.realpath(path))
        if not real.is_dir():
            return PathFacts(str(real), is_special=real.exists() and not real.is_file())
    except (OSError, ValueError):
        return PathFacts(path)
    has_data = any(entry.name not in _PLACEHOLDERS for entry in _list_entries(real))
    count = _count_databases(real, 2)
    return PathFacts(str(real), has_data=has_data, is_database=count > 0, has_several_databases=count > 1)


def _count_databases(folder: Path, depth: int) -> int:
    """Look into subfolders too, because PostgreSQL's files are often in ``pgdata`` or ``18/docker``."""
    entries = _list_entries(folder)
    if any(_DATABASE.fullmatch(entry.name) for entry in entries):
        return 1
    below = _list_folders(entries) if depth else []
    return sum(_count_databases(one, depth - 1) for one in below) if len(below) <= MAX_SUBFOLDERS else 0


def search_projects(root: Path, names: Collection[str]) -> Iterator[tuple[str, str]]:
    """Search the local file systems, upper levels first, until ``MAX_DEPTH`` or ``SEARCH_S`` is reached."""
    mounts = (line.split() for line in _read_text(root / "proc/mounts").splitlines())
    remote = {one[1][1:].replace(r"\040", " ") for one in mounts if one[2:] and _REMOTE.fullmatch(one[2])}
    queue, deadline = deque([""]), time.monotonic() + SEARCH_S
    while queue and time.monotonic() < deadline:
        relative = queue.popleft()
        folder = root / relative
        entries = _list_entries(folder)
        if files := [entry.name for entry in entries if _COMPOSE_FILE.fullmatch(entry.name)]:
            yield from ((name, str(folder)) for name in _list_names(folder, files) if name in names)
        for child in _list_folders(entries) if relative.count("/") + 1 < MAX_DEPTH else ():
            path = f"{relative}/{child.name}".lstrip("/")
            if path not in remote and not _SKIPPED.fullmatch(path):
                (queue.appendleft if child.name in names else queue.append)(path)


def _list_names(folder: Path, files: list[str]) -> set[str]:
    """Return the names that Compose may have given to the project in this folder."""
    stated = {name for file in (".env", *files) for name in _NAME.findall(_read_text(folder / file))}
    return {*stated, re.sub(r"[^a-z0-9_-]", "", folder.name.lower()).lstrip("_-")}


def _list_entries(folder: Path) -> list[os.DirEntry[str]]:
    with contextlib.suppress(OSError), os.scandir(folder) as entries:
        return [one for one in itertools.islice(entries, MAX_ENTRIES) if one.name.isprintable()]
    return []


def _list_folders(entries: list[os.DirEntry[str]]) -> list[Path]:
    with contextlib.suppress(OSError):
        return [Path(entry) for entry in entries if entry.is_dir(follow_symlinks=False)]
    return []


def _read_text(file: Path) -> str:
    with contextlib.suppress(OSError):
        if file.is_file():  # a pipe would block
            with file.open(errors="replace") as stream:
                return stream.read(MAX_BYTES)
    return ""
