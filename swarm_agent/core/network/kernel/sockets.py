"""Finds the ports that programs of this host use, and decides which published ports the swarm therefore leaves to them.

Reads the host's sockets and the names of their programs. A published port that a program holds is *not taken* on this host: it is neither
forwarded to a service nor refused, so that the program remains reachable. The rules are in ``rules``; ``netd.port_holds`` holds ports for the swarm.

A program that listens only on a loopback address keeps just that; for all other clients the swarm takes the port, as Docker does.
A TCP socket counts if it listens, a UDP socket if it is bound and not connected. The swarm takes a port that it left to a program after nobody has
used it for ``PATIENCE_S``, so that a program that restarts finds its port free.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from swarm_agent.core.network.kernel.netlink import Netlink
from swarm_agent.core.network.kernel.netlink_format import NETLINK_SOCK_DIAG
from swarm_agent.core.network.model.contract import PortKey

PATIENCE_S = 30.0
_LISTENS, _UNCONNECTED = "0A", "07"
_SOCK_DIAG_BY_FAMILY = 20
_KINDS = (
    ("tcp", socket.IPPROTO_TCP, 1 << 10),
    ("udp", socket.IPPROTO_UDP, 1 << 7),
)  # with the states that count
_FILES = (("tcp", "tcp"), ("tcp", "tcp6"), ("udp", "udp"), ("udp", "udp6"))


class Listener(NamedTuple):
    """A socket that accepts connections or datagrams."""

    protocol: str
    number: int
    inode: int
    loopback: bool = False  # reachable from this host only


def listeners() -> list[Listener]:
    """The sockets in this thread's namespace.

    The kernel is asked for these alone. To read ``/proc/net/tcp`` it walks its whole table of connections, even if there are none: 1.5 ms each time on
    a small host.
    """
    try:
        return [_listener(protocol, message) for protocol, message in dump()]
    except OSError:  # a kernel without the modules for this
        return listed()


def dump() -> list[tuple[str, bytes]]:
    """Return the protocol and the kernel's ``struct inet_diag_msg`` of each listening socket."""
    with Netlink(NETLINK_SOCK_DIAG) as kernel:
        return [
            (protocol, message)
            for protocol, number, states in _KINDS
            for family in (socket.AF_INET, socket.AF_INET6)
            for message in kernel.dump(_SOCK_DIAG_BY_FAMILY, struct.pack("=BBxxI48x", family, number, states))
        ]


def _listener(protocol: str, message: bytes) -> Listener:
    """``message``: the kernel's ``struct inet_diag_msg``."""
    address = message[8:24]
    if message[0] == socket.AF_INET:
        loopback = address[0] == 127
    else:
        loopback = address == bytes(15) + b"\1" or address.startswith(bytes(10) + b"\xff\xff\x7f")
    (number,) = struct.unpack_from("!H", message, 4)
    (inode,) = struct.unpack_from("=I", message, 68)
    return Listener(protocol, number, inode, loopback)


def listed(proc: Path = Path("/proc/self/net")) -> list[Listener]:
    """Like ``listeners``, from the kernel's tables as text, for the namespace of the process's main thread."""
    found: list[Listener] = []
    for protocol, name in _FILES:
        try:
            with (proc / name).open() as lines:
                found += parse(protocol, lines)
        except FileNotFoundError:  # no IPv6 here
            continue
    return found


def parse(protocol: str, lines: Iterable[str]) -> Iterator[Listener]:
    """Parse the lines of one of the kernel's tables, including its heading."""
    rows = iter(lines)
    next(rows, None)
    for row in rows:
        fields = row.split()
        if protocol == "tcp" and fields[3] != _LISTENS:
            return
        if protocol == "udp" and fields[3] != _UNCONNECTED:
            continue
        address, _, number = fields[1].rpartition(":")
        yield Listener(protocol, int(number, 16), int(fields[9]), _is_loopback(address))


def _is_loopback(address: str) -> bool:
    """Whether an address in the kernel's notation (32-bit words with their bytes reversed) is a loopback address."""
    if address == "00000000000000000000000001000000":
        return True
    return address.endswith("7F") and (len(address) == 8 or address.startswith("0000000000000000FFFF0000"))


NOBODY_SEEN = "the kernel, or an unidentified program,"


class Programs:
    """Names of the programs that own sockets, by inode. Results are cached, because finding a socket's owner means searching all processes. Sockets of
    the kernel itself, such as those of tunnels, have none."""

    def __init__(self, proc: Path = Path("/proc")) -> None:
        self._proc = proc
        self._known: dict[int, str] = {}

    def names(self, inodes: Collection[int]) -> Mapping[int, str]:
        """The program's name and process id for each socket; ``NOBODY_SEEN`` if none is found."""
        self._known = {inode: name for inode, name in self._known.items() if inode in inodes}
        unknown = set(inodes) - self._known.keys()
        if unknown:
            self._look(set(unknown))
            for inode in unknown:
                self._known.setdefault(inode, NOBODY_SEEN)
        return self._known

    def _look(self, unknown: set[int]) -> None:
        processes = [folder for folder in self._proc.iterdir() if folder.name.isdigit()]
        for folder in sorted(processes, key=lambda folder: int(folder.name)):
            if not unknown:
                return
            try:
                found = {_inode(fd) for fd in (folder / "fd").iterdir()} & unknown
                name = (folder / "comm").read_text("utf-8", "replace").strip() if found else ""
            except OSError:  # the process has ended in the meantime
                continue
            for inode in found:
                self._known[inode] = f"{name} (pid {folder.name})"
            unknown -= found


def _inode(fd: Path) -> int:
    try:
        link = str(fd.readlink())
    except OSError:  # it was closed in the meantime
        return 0
    return int(link[8:-1]) if link.startswith("socket:[") else 0


class Seen(NamedTuple):
    """``holders``: the program that holds each port; ``inward``: ports on which programs listen only on loopback addresses."""

    holders: dict[PortKey, str]
    inward: frozenset[PortKey]


class HostSockets:
    """Finds which ports of this host other programs hold."""

    def __init__(
        self,
        look: Callable[[], list[Listener]] = listeners,
        programs: Programs | None = None,
    ) -> None:
        self._look = look
        self._programs = programs or Programs()

    def seen(self, ours: Callable[[], Collection[int]]) -> Seen:
        """``ours`` returns the inodes of the sockets that hold ports for the swarm. It is called after reading the sockets, so that one of ours that
        was just bound is not mistaken for another program's."""
        own = set(ours())  # and before, for those that are closed meanwhile
        looked = self._look()
        own.update(ours())
        found = [one for one in looked if one.inode not in own]
        names = self._programs.names({one.inode for one in found if not one.loopback})
        holders: dict[PortKey, str] = {}
        for one in found:
            if not one.loopback:
                holders.setdefault((one.protocol, one.number), names[one.inode])
        return Seen(
            holders,
            frozenset((one.protocol, one.number) for one in found if one.loopback) - holders.keys(),
        )


class Yielded:
    """The published ports that are left to programs of this host. Pure."""

    def __init__(self, patience_s: float = PATIENCE_S) -> None:
        self._patience_s = patience_s
        self._seen: dict[PortKey, float] = {}  # when a program was last seen there

    @property
    def ports(self) -> frozenset[PortKey]:
        return frozenset(self._seen)

    def remember(self, ports: Iterable[PortKey], now: float) -> None:
        """Restore the ports that were left to programs before this daemon started. They count as seen now, because after a reboot those programs may
        start later than the daemon."""
        for key in ports:
            self._seen[key] = now

    def forget(self, ports: Iterable[PortKey]) -> None:
        """Do not wait for the programs that held these ports to return."""
        for key in ports:
            self._seen.pop(key, None)

    def look(
        self, published: Collection[PortKey], holders: Mapping[PortKey, str], now: float
    ) -> frozenset[PortKey]:
        """Update and return the ports of ``published`` that the swarm does not take. ``now``: monotonic seconds."""
        for key in holders:
            if key in published:
                self._seen[key] = now
        for key, seen in list(self._seen.items()):
            if key not in published or now - seen >= self._patience_s:
                del self._seen[key]
        return self.ports
