"""Holds a bound socket for each published port, so that other programs see that the port is in use.

A published port is an nftables rule, not a socket: a program of the host could bind it without an error and would never be reached. Therefore
netd binds each published port, on IPv4 and IPv6, and never listens. Binding it then fails for other programs, as with Docker, and if our rules
are flushed, the kernel refuses connections at once. A bound UDP socket would receive datagrams, so UDP sockets are also bound to ``swarm0``:
datagrams from outside find no socket and are refused.

Owns these sockets. The daemon decides which ports to hold and writes them to the state files; ``sockets`` deals with ports that another program
holds. Standard library only.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import resource
import socket
from typing import Any

from swarm_agent.core.network.state_files import HoldsEntry, StateFiles
from swarm_agent.core.network.state_log import StateLogReader, read_stamp

log = logging.getLogger(__name__)

_LINK = b"swarm0"
_KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
_NO_MORE_FILES = {errno.EMFILE, errno.ENFILE}
_RESERVED_FILES = 4096  # for DNS, the plugin and the state files

Key = tuple[str, int]


class Holds:
    """The ports held now. ``keep`` updates them as far as the ports are free."""

    def __init__(self, journal: StateFiles) -> None:
        self._journal = journal
        self._held: dict[Key, socket.socket] = {}
        self._inodes: dict[Key, int] = {}
        self._missing: set[Key] = set()  # wanted, but not held
        self._log = StateLogReader(journal.ports_path, "")
        self._stamp: tuple[int, ...] = ()
        self._complained = False
        with contextlib.suppress(ValueError, OSError):
            _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
            resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))

    def keep(self) -> None:
        """Hold the ports in the state files, release all others, and write down the inodes of our sockets."""
        if (stamp := read_stamp(self._journal.ports_path)) != self._stamp:
            ports = self._journal.get_ports()
            self._stamp, self._log = stamp, StateLogReader(self._journal.ports_path, ports.log)
            self._apply((ports.hold, self._missing.union(self._held).difference(ports.hold)))
        self._log.replay(self._apply)
        made = self._make(sorted(self._missing), len(self._held) + len(self._missing))
        if made:  # before binding, so that the daemon never takes one for another program's socket
            self._held |= made
            self._inodes |= {
                key: os.fstat(held.fileno()).st_ino for key, held in made.items() if key[0] == "udp"
            }
            if not self._write():  # the next call tries again
                for key in [key for key in made if key[0] == "udp"]:
                    self._let_go(key)
                    del made[key]
        for key, held in made.items():
            try:
                held.bind(("", key[1]))
                self._missing.remove(key)
            except OSError:  # another program has the port: retried with the next call
                self._let_go(key)
        self._write()

    def close(self) -> None:
        for key in list(self._held):
            self._let_go(key)

    def _apply(self, change: Any) -> None:
        added, removed = ({(protocol, number) for protocol, number in keys} for keys in change)
        # The kernel may have no sockets for SCTP.
        self._missing.update(key for key in added if key[0] in _KINDS and key not in self._held)
        self._missing -= removed
        for key in removed:
            if key in self._held:
                self._let_go(key)

    def _make(self, keys: list[Key], wanted: int) -> dict[Key, socket.socket]:
        """Create the sockets to bind. Some are left out if there are too many open files, or while ``swarm0`` is missing."""
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        capacity = limit - min(_RESERVED_FILES, limit // 2)
        made: dict[Key, socket.socket] = {}
        for key in keys:
            if len(self._held) + len(made) >= capacity:
                self._complain(wanted)
                break
            try:
                made[key] = _open_socket(key[0])
            except OSError as error:
                if error.errno in _NO_MORE_FILES:
                    self._complain(wanted)
                    break
        return made

    def _let_go(self, key: Key) -> None:
        self._held.pop(key).close()
        self._inodes.pop(key, None)

    def _write(self) -> bool:
        """Return whether the file is up to date. A full disk must not end the process that serves DNS."""
        entry = HoldsEntry(tuple(sorted(self._inodes.values())), reads_logs=True)
        written = self._journal.get_holds()
        if written != entry or not written.reads_logs:
            try:
                self._journal.put_holds(entry)
            except OSError as error:
                log.debug(f"cannot record the held ports: {error}")
                return False
        return True

    def _complain(self, wanted: int) -> None:
        if not self._complained:
            log.warning(
                f"cannot reserve all {wanted} published ports on this host, because of the limit on open "
                "files. The ports still work. To reserve them, raise LimitNOFILE of swarm-agent-net"
            )
        self._complained = True


def _open_socket(protocol: str) -> socket.socket:
    """A socket for both address families, or for IPv4 on a host without IPv6."""
    try:
        made = socket.socket(socket.AF_INET6, _KINDS[protocol])
    except OSError:
        made = socket.socket(socket.AF_INET, _KINDS[protocol])
    try:
        if made.family == socket.AF_INET6:
            made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        if protocol == "udp":
            made.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, _LINK)
    except OSError:
        made.close()
        raise
    return made
