"""Small files that make this host what it is: membership, certificates, keys. Each is replaced atomically, and kept twice.

The second one, ``.<name>.copy``, begins with a digest of the rest. So a file that a disk has lost or changed is noticed and restored. Both have the same time of
modification: a file that is newer than its copy was written by somebody else, such as an older release or an administrator, and counts. Directories and files are
readable by root alone, unless stated otherwise.
"""

from __future__ import annotations

import contextlib
import hashlib
import logging
import os
import time
from collections.abc import Callable
from pathlib import Path

log = logging.getLogger(__name__)

_DIGEST_SIZE = 65  # SHA-256 in hexadecimal, and a line's end
Parser = Callable[[bytes], object]  # raises ValueError for malformed content


def write_atomically(path: Path, data: bytes, mode: int = 0o600) -> None:
    """Replace a file durably. A crash leaves either the old or the new content."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    now = time.time_ns()
    _replace(_copy_of(path), hashlib.sha256(data).hexdigest().encode() + b"\n" + data, mode, now)
    _replace(path, data, mode, now)  # the copy has counted since it was there


def read_written(path: Path, parse: Parser = bytes) -> bytes:
    """The content that was last written, even if one of the two files is damaged, missing or unreadable. Raises FileNotFoundError if there is none, OSError if
    neither can be read. A newer file counts only if ``parse`` accepts it."""
    why: OSError = FileNotFoundError(f"{path} is missing, and has no backup copy")
    try:
        found: bytes | None = path.read_bytes()
    except FileNotFoundError:
        found = None
    except OSError as err:
        found, why = None, err
    kept = _kept(path)
    if kept is None:
        if found is None:
            raise why
        return found
    if found and found != kept and _is_newer(path) and _is_valid(found, parse):
        log.warning(
            "%s was changed by another program or release: ignoring its backup copy. "
            "To return to that copy, delete the file and restart the agent",
            path,
        )
        return found
    if found != kept:
        log.warning(
            "%s is %s: using its backup copy", path, "missing" if found is None else "damaged or outdated"
        )
    return kept


def repair_written(path: Path, parse: Parser, mode: int = 0o600) -> None:
    """Rewrite a damaged file from its copy, or a damaged copy from its file.

    Otherwise a second fault would lose the content. Nothing else may write the file meanwhile.
    """
    try:
        data = read_written(path, parse)
    except OSError:
        return  # the file's reader reports this error
    with contextlib.suppress(OSError):
        if path.read_bytes() == data and (_kept(path) is not None or not _is_valid(data, parse)):
            return
    try:
        write_atomically(path, data, mode)
    except OSError as err:
        log.warning("cannot repair %s: %s", path, err)
    else:
        log.warning("repaired %s and its backup copy", path)


def keep_private(folder: Path) -> None:
    """Make a directory, or close one that somebody has opened to others, as by restoring it from a backup. Root's programs write there, and nobody else may look."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    mode = folder.stat().st_mode & 0o777
    if mode & 0o077:
        folder.chmod(0o700)
        log.warning(
            "%s was readable by other users (mode %o): permissions corrected. If this host is shared, rotate its keys: docs/security.md, Certificates",
            folder, mode,
        )  # fmt: skip


def remove_written(path: Path) -> None:
    """Remove a file, its copy, and the temporary files that a crash may have left."""
    for one in (_copy_of(path), path):
        one.unlink(missing_ok=True)
        _temporary(one).unlink(missing_ok=True)


def _is_newer(path: Path) -> bool:
    return path.stat().st_mtime_ns > _copy_of(path).stat().st_mtime_ns


def _is_valid(data: bytes, parse: Parser) -> bool:
    try:
        parse(data)
    except (ValueError, RecursionError):
        return False
    return True


def _kept(path: Path) -> bytes | None:
    """The content of the copy; None if that is missing, damaged or unreadable."""
    try:
        raw = _copy_of(path).read_bytes()
    except OSError:
        return None
    digest, data = raw[:_DIGEST_SIZE], raw[_DIGEST_SIZE:]
    return data if digest == hashlib.sha256(data).hexdigest().encode() + b"\n" else None


def _replace(path: Path, data: bytes, mode: int, at: int) -> None:
    """``at``: the time of modification, nanoseconds since the epoch."""
    temporary = _temporary(path)
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode)
    try:
        rest = memoryview(data)
        while rest:  # a nearly full disk writes a part without an error
            rest = rest[os.write(descriptor, rest) :]
        os.utime(descriptor, ns=(at, at))
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
    temporary.replace(path)
    sync_folder(path.parent)


def sync_folder(folder: Path) -> None:
    """Make the creation, renaming and removal of a folder's entries durable."""
    directory = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def _copy_of(path: Path) -> Path:
    return path.with_name(f".{path.name}.copy")


def _temporary(path: Path) -> Path:
    return path.with_name(f".{path.name.lstrip('.')}.new")
