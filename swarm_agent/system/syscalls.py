"""Linux calls that ``os`` and ``signal`` lack in portable Python builds, such as conda-forge's."""

from __future__ import annotations

import ctypes
import os

_MFD_CLOEXEC = 1
# The same on x86 and Arm; glibc has no wrappers before 2.36.
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434


def memfd_create(name: str) -> int:
    """Open an anonymous file in memory that child processes do not inherit."""
    return _call("memfd_create", name.encode(), _MFD_CLOEXEC)


def pidfd_open(pid: int) -> int:
    return _call("syscall", _PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    _call("syscall", _PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def _call(name: str, *arguments: bytes | int) -> int:
    function = ctypes.CDLL(None, use_errno=True)[name]
    result: int = function(*(ctypes.c_long(one) if isinstance(one, int) else one for one in arguments))
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
