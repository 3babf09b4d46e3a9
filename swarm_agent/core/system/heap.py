"""Returns freed memory to the system. glibc otherwise keeps the peak of every thread."""

import asyncio
import ctypes

TRIM_INTERVAL_S = 20.0
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8
_REUSED_BYTES = 16 << 20
_LIBC = ctypes.CDLL(None)


def share_between_threads() -> None:
    """Call before any thread starts. The interpreter's lock serialises most allocations anyway."""
    if hasattr(_LIBC, "mallopt"):
        _LIBC.mallopt(_M_ARENA_MAX, 1)


def reuse_buffers() -> None:
    """Keep freed buffers until the next trim.

    glibc would return the memory of each piece of an image or a copy to the system at once. Getting it back
    took a third of the CPU time of such a transfer.
    """
    if hasattr(_LIBC, "mallopt"):
        _LIBC.mallopt(_M_MMAP_THRESHOLD, _REUSED_BYTES)
        _LIBC.mallopt(_M_TRIM_THRESHOLD, 2 * _REUSED_BYTES)  # glibc's own proportion


async def trim_periodically() -> None:
    while hasattr(_LIBC, "malloc_trim"):
        await asyncio.sleep(TRIM_INTERVAL_S)
        _LIBC.malloc_trim(0)
