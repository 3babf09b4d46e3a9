"""Takes the digest of a folder's metadata, which changes with every write to a file in it."""

from __future__ import annotations

import os
import stat
from hashlib import blake2b
from pathlib import Path

from swarm_agent.core.objects.volumes import EMPTY_DIGEST

MAX_ENTRIES = 5000


def digest_tree(root: Path, limit: int = MAX_ENTRIES) -> str:
    """Return the digest of a folder or file; "" if it has more entries than ``limit``. Raises OSError.

    The folder's own name and metadata do not count, because the engine sets its owner for each container.
    No file is read: a program cannot write to one and keep its change time.
    """
    own = root.stat()
    if not stat.S_ISDIR(own.st_mode):
        return _hash([_describe("", own)])
    start = os.fspath(root)
    found, folders = [], [start]
    while folders:
        with os.scandir(folders.pop()) as entries:
            for entry in entries:
                found.append(_describe(entry.path.removeprefix(start), entry.stat(follow_symlinks=False)))
                if len(found) > limit:
                    return ""
                if entry.is_dir(follow_symlinks=False):
                    folders.append(entry.path)
    return _hash(sorted(found)) if found else EMPTY_DIGEST


def _describe(path: str, status: os.stat_result) -> str:
    """A socket, a pipe or a device stores nothing, although its times change."""
    if not (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode) or stat.S_ISLNK(status.st_mode)):
        return repr(path)
    return repr((path, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns))


def _hash(lines: list[str]) -> str:
    return blake2b("\n".join(lines).encode(), digest_size=12).hexdigest()
