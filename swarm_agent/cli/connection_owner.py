"""Finds the user behind a TCP connection from this machine: with sock_diag on Linux, and else with lsof."""

from __future__ import annotations

import shutil
import socket
import struct
import subprocess
import sys

_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, _REQUEST = 4, 20, 1
_LISTEN = 10
_ALL_STATES, _ANY_COOKIE = 0xFFFFFFFF, b"\xff" * 8
_TIMEOUT_S = 5
_LSOF_PATH = "/usr/sbin:/usr/bin:/usr/local/sbin:/usr/local/bin"  # PATH often lacks the first
# From nlmsghdr and inet_diag_msg: the message's type, and the socket's state, user and inode.
_RESPONSE = struct.Struct("=4xH10x xB62xII")


def find_owner(connection: socket.socket) -> int | None:
    """Return the user id of the other end of an IPv4 connection; None if the system does not reveal it."""
    return _ask_kernel(connection) if sys.platform == "linux" else _ask_lsof(connection)


def _ask_lsof(connection: socket.socket) -> int | None:
    """On macOS, lsof lists only the caller's own processes, unless that is root."""
    if not (program := shutil.which("lsof", path=_LSOF_PATH)):
        return None
    try:
        (host, port), (own_host, own_port) = connection.getpeername(), connection.getsockname()
        # No names, warnings or calls that may block; the fields are a process's user and each socket's ends.
        command = [program, "-n", "-P", "-w", "-b", f"-iTCP:{port}", "-Fun"]
        listed = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return None
    user = None
    for line in listed.stdout.decode(errors="replace").split("\n"):
        if line.startswith(("p", "u")):
            user = int(line[1:]) if line[0] == "u" and line[1:].isdecimal() else None
        elif line == f"n{host}:{port}->{own_host}:{own_port}":
            return user
    return None


def _ask_kernel(connection: socket.socket) -> int | None:
    if sys.platform != "linux":
        return None
    try:
        (host, port), (own_host, own_port) = connection.getpeername(), connection.getsockname()
        body = struct.pack("=BBxxI", socket.AF_INET, socket.IPPROTO_TCP, _ALL_STATES)
        body += struct.pack(
            "!HH16s16s4x8s", port, own_port, socket.inet_aton(host), socket.inet_aton(own_host), _ANY_COOKIE
        )
        with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
            kernel.settimeout(_TIMEOUT_S)
            kernel.send(struct.pack("=IHH8x", 16 + len(body), _SOCK_DIAG_BY_FAMILY, _REQUEST) + body)
            kind, state, user, inode = _RESPONSE.unpack_from(kernel.recv(4096))
    except (OSError, struct.error):
        return None
    # A closed socket has no inode, and seems to be root's. If it is gone, the lookup can find a listener.
    return user if kind == _SOCK_DIAG_BY_FAMILY and inode and state != _LISTEN else None


def can_find_owners() -> bool:
    """Try it with a connection of this process."""
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname(), _TIMEOUT_S),
        listener.accept()[0] as connection,
    ):
        return find_owner(connection) is not None
