"""Lists the addresses and ports on which a container listens, without sending it anything."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from collections.abc import Awaitable, Callable, Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from swarm_agent.core.network.kernel import namespaces, sockets

_LISTENING = {"tcp": "0A", "udp": "07"}


class BoundSocket(NamedTuple):
    protocol: str
    port: int
    address: str


ReadSockets = Callable[[Collection[int]], Awaitable[dict[int, list[BoundSocket]]]]
"""Takes process ids. The result lacks those that have ended."""


async def read_sockets(pids: Collection[int]) -> dict[int, list[BoundSocket]]:
    return await asyncio.to_thread(_read_all, pids)


def _read_all(pids: Collection[int]) -> dict[int, list[BoundSocket]]:
    found = {}
    for pid in pids:
        with contextlib.suppress(OSError):
            try:
                with namespaces.entered_at(Path(f"/proc/{pid}/ns/net")):
                    found[pid] = [_decode(protocol, message) for protocol, message in sockets.dump()]
            except OSError:  # a kernel without sock_diag; the tables cost milliseconds
                found[pid] = list(read_tables(Path(f"/proc/{pid}/net")))
    return found


def _decode(protocol: str, message: bytes) -> BoundSocket:
    """``message``: the kernel's ``struct inet_diag_msg``."""
    family = message[0]
    address = socket.inet_ntop(family, message[8 : 12 if family == socket.AF_INET else 24])
    return BoundSocket(protocol, int.from_bytes(message[4:6], "big"), address)


def read_tables(folder: Path) -> Iterator[BoundSocket]:
    return (bound for _, bound in read_inodes(folder))


def read_inodes(folder: Path) -> Iterator[tuple[str, BoundSocket]]:
    for protocol, state in _LISTENING.items():
        for family, name in ((socket.AF_INET, protocol), (socket.AF_INET6, f"{protocol}6")):
            if family == socket.AF_INET6 and not (folder / name).exists():
                continue
            for fields in map(str.split, (folder / name).read_text().splitlines()[1:]):
                if fields[3] == state:
                    address, _, port = fields[1].partition(":")
                    words = (int(address[at : at + 8], 16) for at in range(0, len(address), 8))
                    packed = b"".join(struct.pack("=I", word) for word in words)
                    yield fields[9], BoundSocket(protocol, int(port, 16), socket.inet_ntop(family, packed))
