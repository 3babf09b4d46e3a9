"""Reads bulk data from sockets, and ends connections so that the other side notices a failure."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from collections.abc import AsyncIterator

BULK = 16 << 10  # a smaller read is passed on at once
PAUSE_S = 0.001
MAX_PAUSES = 8
_SO_SNDBUFFORCE = 32
_READ = 256 << 10  # more than a unix socket holds by default


class TunnelSocket(socket.socket):
    """A connection to another node's engine. ``broken``: its EOF is the tunnel's, not the engine's."""

    broken = False
    resets = False  # see ``reset_on_close``

    def is_reset(self) -> bool:
        return self.resets and self.fileno() < 0


def reset_on_close(sock: socket.socket, *, enabled: bool) -> None:
    """Choose whether closing sends a reset instead of an orderly end."""
    if isinstance(sock, TunnelSocket):
        sock.resets = enabled
    with contextlib.suppress(OSError):  # the connection has ended already
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", enabled, 0))


def enlarge_buffer(sock: socket.socket, size: int) -> None:
    """Let a unix socket accept a write of this size at once, if this process may exceed the usual limit."""
    with contextlib.suppress(OSError):
        sock.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, size)


async def read_batches(sock: socket.socket, most: int) -> AsyncIterator[bytes]:
    """Yield all input of a non-blocking socket, joining bulk data that arrives within some milliseconds.

    Passing a piece on costs much more than its bytes do, and the engine writes only 32 KiB at a time.
    """
    loop = asyncio.get_running_loop()
    while data := await loop.sock_recv(sock, min(most, _READ)):
        pieces, size = [data], len(data)
        try:
            for _ in range(MAX_PAUSES):
                if len(data) < BULK or size == most:
                    break
                if len(data) < _READ:
                    await asyncio.sleep(PAUSE_S)
                pieces.append(data := sock.recv(min(most - size, _READ)))
                size += len(data)
        except BlockingIOError:
            pass
        except OSError:
            yield b"".join(pieces)
            raise
        yield b"".join(pieces)
