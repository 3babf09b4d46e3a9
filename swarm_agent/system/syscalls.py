"""Linux calls that ``os`` and ``signal`` lack in Python 3.11 or in portable builds, such as conda-forge's."""

from __future__ import annotations

import ctypes
import os
import struct
import time

_LIBC = ctypes.CDLL(None, use_errno=True)
_MFD_CLOEXEC = 1
_MS_BIND, _MNT_DETACH = 4096, 2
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


def mount_bind(source: os.PathLike[str], target: os.PathLike[str]) -> None:
    _call("mount", os.fsencode(source), os.fsencode(target), 0, _MS_BIND, 0)


def detach_mount(target: os.PathLike[str]) -> None:
    _call("umount2", os.fsencode(target), _MNT_DETACH)


def _call(name: str, *arguments: bytes | int) -> int:
    function = getattr(_LIBC, name)
    result: int = function(*(ctypes.c_long(one) if isinstance(one, int) else one for one in arguments))
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
