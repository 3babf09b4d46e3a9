# SPDX-License-Identifier: Apache-2.0
"""Read the relative paths that a Compose project mounts.

Databases, files with variables, a swarm's keys and version control are never sent as part of a folder.
"""

from __future__ import annotations

import base64
import os
import re
import stat
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = dict[str, Any]
Recognizer = Callable[[Path, int], str]

_MARGIN = 5000  # entries that are listed past the limit, in search of a database
_MAX_NAMES = 10
_IGNORED = (".git", ".hg", ".svn", ".DS_Store", "__pycache__")
_PLACEHOLDERS = (".gitkeep", ".keep", ".gitignore", ".empty", ".placeholder")
_VARIABLES = re.compile(r".*\.env|\.envrc|\.env\.(?!(example|sample|dist|template)$).*")
# A folder with a marker belongs to a database server.
# Generated from swarm_agent/core/objects/databases/catalogue.py.
# fmt: off
_DATABASE_MARKER = re.compile(
    r"PG_VERSION|aria_log_control|ibdata1|mysql\.ibd|.*\.aof\.manifest|preprocessed_configs|_dbs\.couch"
    r"|node\.lock|influxd\.bolt|recovery-point-offset-checkpoint|WiredTiger|mongod\.lock|neostore"
    r"|chunks_head|mnesia|master\.mdf|MANIFEST-[0-9]{6}|data\.mdb|\.minio\.sys|raft_state\.json"
)
_DATABASE_FILE = re.compile(
    r".*\.rdb|.*\.aof|.*\.duckdb|.*\.mv\.db|.*\.sqlite3?|.*\.(db|sqlite3?)-(wal|shm|journal)"
)
_DATABASE_HEADER = re.compile(rb"REDIS00[0-9]{2}|.{16}\xed\xda\x0c\xed|SQLite format 3\x00", re.DOTALL)
# fmt: on
# End of the generated part.
_LOG = re.compile(r".*\.log([.-][0-9-]+)?(\.gz)?")
_PROGRAM = re.compile(r"Dockerfile|Gemfile|package\.json|.*compose.*\.ya?ml|.*\.(py|php|rb|js|ts|go|sh|html)")


def read_mounts(needed: Json, recognize: Recognizer = lambda _path, _mode: "") -> Json:
    """Return the ``Mounts`` of a request to /swarm-agent/compose, for the ``NeededMounts`` of a response.

    ``recognize``: ``OwnFiles.classify``, which gives the reason to omit a path.
    """
    found: Json = {}
    data: set[Path] = set()
    room = needed["MaxBytes"], needed["MaxEntries"]
    for path, query in sorted(needed["Paths"].items(), reverse=True):  # a folder comes after those in it
        scan = _Scan(Path(path), query, data, recognize, *room)
        try:
            kind = scan.classify()
            entries = scan.read() if kind == "files" else []
        except OSError as error:
            found[path] = {"Kind": "error", "Error": f"{_show(error.filename or path)}: {error.strerror}"}
            continue
        found[path] = {"Kind": kind, "Entries": entries, "Omitted": scan.omitted}
        if query.get("Deployed"):
            found[path]["IsDeployed"] = _is_same(Path(path), query["Deployed"])
        if kind in ("data", "database"):
            found[path]["Unsent"] = scan.list_names()
        if kind == "files":
            room = room[0] - scan.size, room[1] - len(entries)
        elif kind in ("data", "database", "logs"):
            data.add(Path(path))
    return found


class _Scan:
    """Lists one mounted path, and reads contents only once it is clear that they are to be sent."""

    def __init__(
        self,
        root: Path,
        query: Json,
        data: set[Path],
        recognize: Recognizer,
        max_bytes: int,
        max_entries: int,
    ) -> None:
        self._root = root
        self._query = query
        self._recognize = recognize
        self._hidden = data | set(map(Path, query["Hidden"]))
        self._private = set(map(Path, query["Private"]))
        self._max_bytes = max_bytes
        self._max_entries = max_entries
        self._listed: dict[Path, os.stat_result] = {}
        self.omitted: dict[str, str] = {}
        self.size = 0

    def classify(self) -> str:
        try:
            status = self._root.stat()
        except (FileNotFoundError, NotADirectoryError):
            return "missing"
        self._add(self._root, status)
        if stat.S_ISDIR(status.st_mode):
            self._walk()
            kind = self._classify_folder()
        elif stat.S_ISREG(status.st_mode):
            kind = "database file" if self._query["Writable"] and _is_database(self._root) else "files"
        else:
            raise OSError(0, "it is neither a file nor a folder")
        is_large = self.size > self._max_bytes or len(self._listed) > self._max_entries
        return "too large" if kind == "files" and is_large else kind

    def _classify_folder(self) -> str:
        names = {path.name for path, status in self._listed.items() if not stat.S_ISDIR(status.st_mode)}
        names.difference_update(_PLACEHOLDERS)
        has_files = len(self._listed) > self._max_entries or bool(names)
        if not has_files and not self.omitted:
            return "empty" if sum(stat.S_ISDIR(s.st_mode) for s in self._listed.values()) == 1 else "folders"
        if self._query["IsData"]:
            return "data"
        if self._query["Writable"] and names and not self.omitted and all(map(_LOG.fullmatch, names)):
            return "logs"
        if {"database", "unreadable"}.isdisjoint(self.omitted.values()):
            return "files"
        is_program = any(_PROGRAM.fullmatch(path.name) for path in self._listed if path.parent == self._root)
        return "files" if has_files and (is_program or not self._query["Writable"]) else "database"

    def _walk(self) -> None:
        """Go breadth first, to find the database in a folder that is too large to list."""
        folders = deque([self._root])
        while folders:
            folder = folders.popleft()
            try:
                children = sorted(folder.iterdir())
            except PermissionError:  # a container has taken it over
                self._omit(folder, "unreadable")
                continue
            if any(_DATABASE_MARKER.fullmatch(child.name) for child in children):
                self._omit(folder, "database")
                continue
            folders.extend(filter(self._visit, children))

    def _visit(self, path: Path) -> bool:
        """List or omit a path, and return whether it is a folder to enter."""
        if path.name in _IGNORED or path in self._hidden or len(self._listed) > self._max_entries + _MARGIN:
            return False
        status = path.lstat()
        is_file, is_folder = stat.S_ISREG(status.st_mode), stat.S_ISDIR(status.st_mode)
        if kind := self._recognize(path, status.st_mode):
            self._omit(path, kind)
            return False
        if is_file and (path in self._private or _VARIABLES.fullmatch(path.name)):
            self._omit(path, "may hold secrets")
        elif is_file and _is_database(path):
            self._omit(path, "database")
        elif is_file or is_folder or stat.S_ISLNK(status.st_mode):
            self._add(path, status)
        return is_folder

    def _add(self, path: Path, status: os.stat_result) -> None:
        self._listed[path] = status
        self.size += 0 if stat.S_ISDIR(status.st_mode) else status.st_size

    def _omit(self, path: Path, reason: str) -> None:
        self.omitted[_show(path.relative_to(self._root))] = reason

    def list_names(self) -> list[str]:
        """Return the first files that somebody may expect to be deployed."""
        files = (path for path, status in self._listed.items() if not stat.S_ISDIR(status.st_mode))
        named = (path for path in files if path.name not in _PLACEHOLDERS and not _LOG.fullmatch(path.name))
        return [_show(path.relative_to(self._root)) for path in named][:_MAX_NAMES]

    def read(self) -> list[Json]:
        entries = []
        for path, status in self._listed.items():
            name = "/".join(path.relative_to(self._root).parts)
            if _show(name) != name:
                raise OSError(0, "its name is not UTF-8", path)
            kind, mode, data = "folder", status.st_mode & 0o777, b""
            if stat.S_ISLNK(status.st_mode):
                kind, mode, data = "link", 0o777, os.fsencode(path.readlink())
            elif stat.S_ISREG(status.st_mode):
                kind, data = "file", path.read_bytes()
            entry = {"Path": name, "Kind": kind, "Mode": mode, "Data": base64.b64encode(data).decode()}
            entries.append({**entry, "Uid": status.st_uid, "Gid": status.st_gid})
        return entries


def _is_same(path: Path, other: str) -> bool:
    try:
        return path.samefile(other)
    except OSError:
        return False


def _is_database(path: Path) -> bool:
    if _DATABASE_FILE.fullmatch(path.name):
        return True
    try:
        with path.open("rb") as file:
            return bool(_DATABASE_HEADER.match(file.read(20)))
    except PermissionError:
        return path.suffix == ".db"  # any other file is reported if it is to be sent


def _show(path: object) -> str:
    return str(path).encode(errors="replace").decode()
