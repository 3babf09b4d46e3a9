"""Copies a SQLite database that may be in use, within one read transaction.

If the file has the whole database, its bytes are copied: it may be an upload with a known checksum. If a
write-ahead log has a part of it, SQLite's own backup function merges the two.

A child process does it as the file's owner, so that the application can still open any ``-wal`` or ``-shm``
file that the copy creates. A container wrote the file, so the child is confined to a directory.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import sqlite3
import stat
from pathlib import Path
from typing import BinaryIO, NoReturn
from urllib.parse import quote

from swarm_agent.core.system import syscalls
from swarm_agent.data.backups.node.live.scan import LiveCopyRefused, ScannedFile

LOCK_TIMEOUT_S = 30.0
_NOT_COPIED = 3
# No program can be writing to such a file, so it is backed up as it is, with its journal.
_UNUSABLE = ("SQLITE_NOTADB", "SQLITE_CORRUPT", "SQLITE_READONLY_ROLLBACK")


def copy_database(jail: Path, source: str, target: str, file: ScannedFile) -> bool:
    """Return whether ``target`` has a copy. Both paths are absolute within ``jail``."""
    status = file.status
    with open(f"{jail}{target}", "xb") as copy:
        reader, writer = os.pipe()
        if (pid := os.fork()) == 0:
            _run_child(jail, source, target, file, writer)
        os.close(writer)
        with open(reader, encoding="utf-8", errors="replace") as pipe:
            error = pipe.read(300)
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        if code not in (0, _NOT_COPIED):
            raise LiveCopyRefused(
                f"the SQLite database {'/' + file.path!r} cannot be copied ({error or f'exit code {code}'})"
            )
        os.fchown(copy.fileno(), status.st_uid, status.st_gid)
        os.fchmod(copy.fileno(), stat.S_IMODE(status.st_mode))
        os.utime(copy.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))
    return code == 0


def _run_child(jail: Path, source: str, target: str, file: ScannedFile, errors: int) -> NoReturn:
    code = 1
    try:
        os.chroot(jail)
        os.chdir("/")
        syscalls.become_file_user(file.status.st_uid, file.status.st_gid)
        code = 0 if _copy(source, target, is_wal=file.header[18:19] == b"\2") else _NOT_COPIED
    except Exception as error:  # noqa: BLE001 - the child cannot raise it, and the parent reports it
        os.write(errors, str(error).encode(errors="replace"))
    finally:
        os._exit(code)


def _copy(source: str, target: str, *, is_wal: bool) -> bool:
    # A reader never changes the database, but only a writer removes the side files that it has created.
    mode = "rw" if is_wal and not os.path.lexists(f"{source}-wal") else "ro"
    uri = f"file:{quote(os.fsencode(source))}?mode={mode}"
    try:
        with (
            # Closed last, because closing any descriptor of the file releases SQLite's locks.
            open(os.open(source, os.O_RDONLY | os.O_NONBLOCK), "rb") as file,
            contextlib.closing(sqlite3.connect(uri, timeout=LOCK_TIMEOUT_S, uri=True)) as database,
        ):
            # One transaction: a backup in steps begins again after each write, and may never end.
            database.execute("BEGIN")
            database.execute("PRAGMA schema_version").fetchall()
            if _has_whole_database(file, source):
                with open(target, "wb") as output:
                    shutil.copyfileobj(file, output)
            else:
                with contextlib.closing(sqlite3.connect(target)) as copy:
                    copy.executescript("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")
                    database.backup(copy)
    except FileNotFoundError:
        return False
    except sqlite3.Error as error:
        if error.sqlite_errorname in _UNUSABLE or not os.path.lexists(source):
            return False
        raise
    return True


def _has_whole_database(file: BinaryIO, source: str) -> bool:
    """Return whether the file is complete, and cannot change until the read transaction ends.

    A reader that has begun with an empty log blocks checkpoints. Without a log, it blocks all commits.
    """
    try:
        is_same = os.path.samestat(os.fstat(file.fileno()), os.lstat(source))
    except FileNotFoundError:
        return False
    try:
        return is_same and os.lstat(f"{source}-wal").st_size == 0
    except FileNotFoundError:
        return is_same
