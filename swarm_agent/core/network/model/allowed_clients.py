"""Decides which clients a port with the label ``publish.allow`` admits. Pure.

The list is part of the port's DNAT rule, so the port is never translated without it. The host itself refuses
the other clients, as at an address where the port is not served.
"""

from __future__ import annotations

import ipaddress
from functools import lru_cache

from swarm_agent.core.objects.labels.port_addresses import collapse_subnets

_LOOPBACK = ("127.0.0.0/8", "::1/128")  # programs of the host can reach the tasks directly anyway


@lru_cache(maxsize=256)  # all ports of a range have the same list
def list_sources(allowed: tuple[str, ...]) -> tuple[str, ...]:
    """Return the subnets that are admitted, without overlaps. Both IP versions have at least one."""
    return collapse_subnets((*allowed, *_LOOPBACK))


@lru_cache(maxsize=256)
def _parse_sources(allowed: tuple[str, ...]) -> tuple[ipaddress.IPv4Network | ipaddress.IPv6Network, ...]:
    return tuple(map(ipaddress.ip_network, list_sources(allowed)))


def is_admitted(allowed: tuple[str, ...], client: str) -> bool:
    """Whether the client may use a port with this list. An empty list admits all."""
    if not allowed:
        return True
    address = ipaddress.ip_address(client)
    return any(address in subnet for subnet in _parse_sources(allowed))
