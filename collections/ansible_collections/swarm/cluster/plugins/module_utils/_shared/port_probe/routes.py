# SPDX-License-Identifier: Apache-2.0
"""A host's IPv4 addresses and routes, also without iproute2."""

from __future__ import annotations

import contextlib
import fcntl
import ipaddress
import socket
import struct
from pathlib import Path

_SIOCGIFADDR = 0x8915


def list_addresses() -> dict[str, str]:
    """Return the first address of each interface that has one."""
    found = {}
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for _index, name in socket.if_nameindex():
            with contextlib.suppress(OSError):
                request = fcntl.ioctl(sock, _SIOCGIFADDR, struct.pack("40s", name.encode()))
                found[name] = socket.inet_ntoa(request[20:24])
    return found


def is_local(address: str) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        try:
            sock.bind((address, 0))
        except OSError:
            return False
    return True


def read_routes() -> list[list[str]]:
    """Return the main table as [network, interface], in the order in which the kernel prefers them."""
    routes = []
    for line in Path("/proc/net/route").read_text(encoding="utf-8").splitlines()[1:]:
        fields = line.split()
        destination, mask = (socket.inet_ntoa(struct.pack("=I", int(fields[i], 16))) for i in (1, 7))
        network = ipaddress.IPv4Network(f"{destination}/{mask}")
        routes.append((-network.prefixlen, int(fields[6]), str(network), fields[0]))
    return [[network, interface] for _length, _metric, network, interface in sorted(routes)]


def find_route(routes: list[list[str]], address: str) -> list[str]:
    """Return the route to an address; two empty strings if there is none."""
    wanted = ipaddress.IPv4Address(address)
    return next((route for route in routes if wanted in ipaddress.IPv4Network(route[0])), ["", ""])
