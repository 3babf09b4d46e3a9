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

from swarm_agent.network.state_files import HoldsEntry, StateFiles

log = logging.getLogger(__name__)

_LINK = b"swarm0"
_KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
_NO_MORE_FILES = {errno.EMFILE, errno.ENFILE}

Key = tuple[str, int]


class Holds:
    """The ports held now. ``keep`` updates them as far as the ports are free."""

    def __init__(self, journal: StateFiles) -> None:
        self._journal = journal
        self._held: dict[Key, tuple[socket.socket, ...]] = {}
        self._complained = False
        with contextlib.suppress(ValueError, OSError):
            _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
            resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))

    def keep(self) -> None:
        """Hold the ports in the state files, release all others, and write down the inodes of our sockets."""
        wanted = {(str(protocol), int(number)) for protocol, number in self._journal.get_ports().hold}
        for key in self._held.keys() - wanted:
            self._let_go(key)
        made = self._make(sorted(wanted - self._held.keys()), len(wanted))
        if made:  # before binding, so that the daemon never takes one for another program's socket
            self._held |= made
            self._write()
        for key, sockets in made.items():
            try:
                for held in sockets:
                    held.bind(("", key[1]))
            except OSError:  # another program has the port: retried with the next call
                self._let_go(key)
        self._write()

    def close(self) -> None:
        for key in list(self._held):
            self._let_go(key)

    def _make(self, keys: list[Key], wanted: int) -> dict[Key, tuple[socket.socket, ...]]:
        """Create the sockets to bind. Some are left out if there are too many open files, or while ``swarm0`` is missing."""
        made = {}
        for key in keys:
            try:
                made[key] = _sockets(key[0])
            except KeyError:
                continue  # SCTP, for which the kernel may have no sockets
            except OSError as error:
                if error.errno in _NO_MORE_FILES:
                    self._complain(wanted)
                    break
        return made

    def _let_go(self, key: Key) -> None:
        for held in self._held.pop(key):
            held.close()

    def _write(self) -> None:
        inodes = [os.fstat(held.fileno()).st_ino for sockets in self._held.values() for held in sockets]
        self._journal.put_holds(HoldsEntry(tuple(sorted(inodes))))

    def _complain(self, wanted: int) -> None:
        if not self._complained:
            log.warning(
                f"only {len(self._held)} of {wanted} published ports can be shown as in use, because of the limit on open files. "
                "Raise LimitNOFILE of swarm-agent-net. The ports work in any case"
            )
        self._complained = True


def _sockets(protocol: str) -> tuple[socket.socket, ...]:
    """One socket for each address family; only one on a host without IPv6."""
    made: list[socket.socket] = []
    try:
        for family in (socket.AF_INET, socket.AF_INET6):
            try:
                one = socket.socket(family, _KINDS[protocol])
            except OSError as error:
                if family == socket.AF_INET6 and error.errno not in _NO_MORE_FILES:
                    continue  # no IPv6 here
                raise
            made.append(one)
            if family == socket.AF_INET6:
                one.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            if protocol == "udp":
                one.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, _LINK)
    except (OSError, KeyError):
        for one in made:
            one.close()
        raise
    return tuple(made)
