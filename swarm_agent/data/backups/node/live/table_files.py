"""Finds the tables that do not survive a crash, by their files, which needs no login. All calls block.

``depth`` is how far below ``folder`` a data directory can be.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

from swarm_agent.data.node import files

_NOT_CRASH_SAFE = (".MYD", ".ARZ", ".CSV")  # the rows of the engines MyISAM, ARCHIVE and CSV
_SYSTEM_SCHEMAS = ("mysql", "performance_schema", "sys")


def has_unlogged_rows(folder: Path, depth: int) -> bool:
    """Return whether an unlogged table of PostgreSQL has data. Recovery replaces it with its empty fork."""
    for database in files.find_folders(folder, "PG_VERSION", depth + 2):  # each one in base has that file
        for fork in database.glob("[0-9]*_init"):
            with contextlib.suppress(FileNotFoundError):  # the table was dropped
                is_table = not fork.lstat().st_size  # the fork of an index has a page
                if is_table and fork.with_name(fork.name.removesuffix("_init")).lstat().st_size:
                    return True
    return False


def find_not_crash_safe(folder: Path, depth: int) -> str:
    """Return a table of MySQL or MariaDB that a half-finished statement would damage; "" if there is none."""
    for directory in files.find_folders(folder, "ibdata1", depth):
        for file in directory.glob("*/*"):
            if file.suffix in _NOT_CRASH_SAFE and file.parent.name not in _SYSTEM_SCHEMAS:
                return f"{file.parent.name}.{file.stem}"
    return ""
