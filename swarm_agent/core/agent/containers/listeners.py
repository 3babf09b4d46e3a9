"""Reads the processes of a container and the sockets on which they listen, without sending them anything."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from swarm_agent.core.network.kernel.bound_sockets import read_inodes

_PROC = Path("/proc")
_ACCEPTS = 1 << 16  # the kernel's __SO_ACCEPTCON, among the flags of a Unix socket


class ListeningSocket(NamedTuple):
    name: str  # a TCP port, or the path of a Unix socket
    address: str = ""  # of a TCP port


class ContainerActivity(NamedTuple):
    commands: tuple[tuple[str, ...], ...] = ()
    listeners: tuple[ListeningSocket, ...] = ()


ReadActivity = Callable[[int], Awaitable[ContainerActivity]]
"""Takes the id of the container's main process. Raises OSError if that has ended or cannot be read."""


async def read_activity(pid: int) -> ContainerActivity:
    return await asyncio.to_thread(_read, _PROC / str(pid))


def _read(main: Path) -> ContainerActivity:
    """Count only the sockets that the processes hold, because the network may be the host's."""
    namespace, commands = (main / "ns/pid").readlink(), []
    held: set[str] = set()
    for process in _list_processes(namespace):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            commands.append(tuple(os.fsdecode((process / "cmdline").read_bytes()).split("\0")[:-1]))
            held.update(_list_open(process / "fd"))
    listeners = (one for inode, one in _list_listeners(main / "net") if f"socket:[{inode}]" in held)
    return ContainerActivity(tuple(commands), tuple(listeners))


def _list_processes(namespace: Path) -> Iterator[Path]:
    for process in (one for one in _PROC.iterdir() if one.name.isdigit()):
        with contextlib.suppress(OSError):
            if (process / "ns/pid").readlink() == namespace:
                yield process


def _list_open(folder: Path) -> Iterator[str]:
    for link in folder.iterdir():
        with contextlib.suppress(FileNotFoundError):
            yield str(link.readlink())


def _list_listeners(tables: Path) -> Iterator[tuple[str, ListeningSocket]]:
    for inode, bound in read_inodes(tables):
        if bound.protocol == "tcp":
            yield inode, ListeningSocket(str(bound.port), bound.address)
    for line in os.fsdecode((tables / "unix").read_bytes()).split("\n")[1:]:
        match line.split(maxsplit=7):
            case [_, _, _, flags, _, _, inode, path] if flags == f"{_ACCEPTS:08X}":
                yield inode, ListeningSocket(path)
