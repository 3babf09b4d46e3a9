"""Named network namespaces, compatible with ``ip netns``: a file under ``/run/netns`` on which the namespace is mounted.

Creates, removes and enters namespaces, and sets sysctls in them. Standard library only, because netd uses it too (Python 3.11 has no ``os.setns``).
Entering affects only the calling *thread*; never await inside ``entered``.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import functools
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

CLONE_NEWNET: Final = 0x40000000
MS_BIND, MS_REC, MS_SHARED = 4096, 16384, 1 << 20
MNT_DETACH: Final = 2

FOLDER: Final = Path("/run/netns")

_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int, what: str) -> None:
    if result != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{what}: {os.strerror(code)}")


def _mount(source: str, target: str, flags: int) -> None:
    _check(
        _libc.mount(source.encode(), target.encode(), b"none", ctypes.c_ulong(flags), None), f"mount {target}"
    )


@functools.lru_cache(maxsize=1024)
def path_of(name: str) -> Path:
    return FOLDER / name


def entered(name: str) -> contextlib.AbstractContextManager[None]:
    """Run the block with this thread in the named namespace."""
    return entered_at(path_of(name))


@contextlib.contextmanager
def entered_at(path: Path) -> Iterator[None]:
    """Like ``entered``, for a namespace file at any path."""
    home = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        target = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            _check(_libc.setns(target, CLONE_NEWNET), f"enter namespace {path.name}")
        finally:
            os.close(target)
        try:
            yield
        finally:
            _check(_libc.setns(home, CLONE_NEWNET), "return from namespace")
    finally:
        os.close(home)


@contextlib.contextmanager
def entered_new() -> Iterator[None]:
    """Run the block in an empty namespace without a name, which ends with everything in it."""
    with entered_at(Path("/proc/thread-self/ns/net")):
        _check(_libc.unshare(CLONE_NEWNET), "create a network namespace")
        yield


def names(prefix: str) -> list[str]:
    try:
        return sorted(entry.name for entry in FOLDER.iterdir() if entry.name.startswith(prefix))
    except FileNotFoundError:
        return []


def usable(name: str) -> bool:
    """Whether a file with that name exists and is a network namespace (after a crash it may be an empty file)."""
    try:
        with entered(name):
            return True
    except OSError as error:
        if error.errno in {errno.ENOENT, errno.EINVAL}:
            return False
        raise


def make(name: str) -> bool:
    """Create the namespace unless it exists; returns whether it was created. A new one has ``lo`` down and the kernel's default settings."""
    if usable(name):
        return False
    _prepare_folder()
    target = path_of(name)
    with contextlib.suppress(OSError):
        target.unlink()
    os.close(os.open(target, os.O_RDONLY | os.O_CREAT | os.O_EXCL, 0o444))
    home = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        _check(_libc.unshare(CLONE_NEWNET), "create a network namespace")
        try:
            _mount("/proc/thread-self/ns/net", str(target), MS_BIND)
        finally:
            _check(_libc.setns(home, CLONE_NEWNET), "return from namespace")
    except OSError:
        target.unlink(missing_ok=True)
        raise
    finally:
        os.close(home)
    return True


def hold() -> int:
    """A file descriptor of this thread's namespace. It keeps the namespace alive even if its name is removed."""
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)


def restore(name: str, held: int) -> None:
    """Give the namespace ``held`` its name back, even if the name is used for another one now."""
    _prepare_folder()
    remove(name)
    target = path_of(name)
    os.close(os.open(target, os.O_RDONLY | os.O_CREAT | os.O_EXCL, 0o444))
    try:
        _mount(f"/proc/self/fd/{held}", str(target), MS_BIND)
    except OSError:
        target.unlink(missing_ok=True)
        raise


def remove(name: str) -> None:
    """Remove the name. The namespace itself exists until nothing uses it any more, so delete its links first."""
    target = path_of(name)
    if not target.exists():
        return
    while _libc.umount2(str(target).encode(), MNT_DETACH) == 0:
        pass
    target.unlink(missing_ok=True)


def identity(name: str) -> int:
    """Inode of the namespace; 0 if there is none. It differs after the namespace was recreated."""
    try:
        return os.stat(f"{FOLDER}/{name}").st_ino  # noqa: PTH116 - each check calls it for every network
    except FileNotFoundError:
        return 0


def _prepare_folder() -> None:
    FOLDER.mkdir(parents=True, exist_ok=True)
    # Shared (as by `ip netns add`), so that later mounts are visible in the mount namespaces of the engine and netd.
    try:
        _mount("", str(FOLDER), MS_SHARED | MS_REC)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        _mount(str(FOLDER), str(FOLDER), MS_BIND | MS_REC)
        _mount("", str(FOLDER), MS_SHARED | MS_REC)


def read_sysctl(key: str) -> str:
    """Read a short kernel setting. These are polled, and a file object would cost five times as much."""
    fd = os.open(f"/proc/sys/{key}", os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.read(fd, 256).decode().strip()
    finally:
        os.close(fd)


def set_sysctl(key: str, value: str) -> bool:
    """Set one kernel setting in this thread's namespace; returns whether it differed. ``key`` uses slashes."""
    if read_sysctl(key) == value:
        return False
    Path("/proc/sys", key).write_text(value)
    return True


def set_sysctls(settings: Mapping[str, str]) -> list[str]:
    """Set kernel settings; returns the keys of those that differed."""
    return [key for key, value in settings.items() if set_sysctl(key, value)]
