"""Linux calls that ``os`` and ``signal`` lack in Python 3.11 or in portable builds, such as conda-forge's."""

from __future__ import annotations

import ctypes
import os
import struct
import time

_LIBC = ctypes.CDLL(None, use_errno=True)
_MFD_CLOEXEC = 1
_MS_RDONLY, _MS_NOSUID, _MS_NODEV, _MS_REMOUNT, _MS_NOSYMFOLLOW = 1, 2, 4, 32, 256
_MS_BIND, _MS_REC, _MS_SLAVE, _MNT_DETACH = 4096, 16384, 1 << 19, 2
_CLONE_NEWNS = 0x20000
_PR_SET_KEEPCAPS, _CAPABILITY_VERSION, _CAP_DAC_OVERRIDE = 8, 0x20080522, 1
_AT_FDCWD, _RENAME_EXCHANGE = -100, 2
ST_NOSYMFOLLOW = 0x2000
# The same on x86 and Arm; glibc has no wrappers before 2.36.
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434


def memfd_create(name: str) -> int:
    """Open an anonymous file in memory that child processes do not inherit."""
    return _call("memfd_create", name.encode(), _MFD_CLOEXEC)


def pidfd_open(pid: int) -> int:
    return _call("syscall", _PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    _call("syscall", _PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def timerfd_create() -> int:
    """Open a timer. Reading it blocks until it expires."""
    return _call("timerfd_create", time.CLOCK_MONOTONIC, os.O_CLOEXEC)


def timerfd_set(timer: int, seconds: float) -> None:
    nanoseconds = max(1, int(seconds * 1e9))  # zero would disarm it
    _call("timerfd_settime", timer, 0, struct.pack("4l", 0, 0, *divmod(nanoseconds, 10**9)), 0)


def mount_bind(source: os.PathLike[str], target: os.PathLike[str], *, recursive: bool = False) -> None:
    _call("mount", os.fsencode(source), os.fsencode(target), 0, _MS_BIND | _MS_REC * recursive, 0)


def unshare_mounts() -> None:
    """Enter a new mount namespace, whose changes do not reach the host."""
    _call("unshare", _CLONE_NEWNS)
    _call("mount", 0, b"/", 0, _MS_REC | _MS_SLAVE, 0)


def restrict_mount(target: os.PathLike[str], *, read_only: bool) -> None:
    """Make a mount open no devices and, since Linux 5.10, follow no symbolic links."""
    read_only = read_only or bool(os.statvfs(target).f_flag & os.ST_RDONLY)
    flags = _MS_REMOUNT | _MS_BIND | _MS_NOSUID | _MS_NODEV | _MS_NOSYMFOLLOW | _MS_RDONLY * read_only
    _call("mount", 0, os.fsencode(target), 0, flags, 0)


def become_file_user(uid: int, gid: int) -> None:
    """Change the user, and give up all of root's powers except that of opening any file."""
    _call("prctl", _PR_SET_KEEPCAPS, 1, 0, 0, 0)
    os.setgroups([])
    os.setgid(gid)
    os.setuid(uid)
    kept = 1 << _CAP_DAC_OVERRIDE
    _call("capset", struct.pack("Ii", _CAPABILITY_VERSION, 0), struct.pack("6I", kept, kept, 0, 0, 0, 0))


def detach_mount(target: os.PathLike[str]) -> None:
    _call("umount2", os.fsencode(target), _MNT_DETACH)


def exchange_paths(one: os.PathLike[str], other: os.PathLike[str]) -> None:
    """Swap two names of one file system atomically."""
    _call("renameat2", _AT_FDCWD, os.fsencode(one), _AT_FDCWD, os.fsencode(other), _RENAME_EXCHANGE)


def _call(name: str, *arguments: bytes | int) -> int:
    function = getattr(_LIBC, name)
    result: int = function(*(ctypes.c_long(one) if isinstance(one, int) else one for one in arguments))
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
