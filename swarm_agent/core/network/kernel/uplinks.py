"""Finds the engine's bridges that also connect the host to other hosts. On these, a packet from a member and one from a container arrive on the same
link, so the guards cannot distinguish them.

An administrator can have the engine put containers on an existing bridge that includes the host's network card (``"bridge": "br0"`` in daemon.json,
or ``com.docker.network.bridge.name``); such bridges are common on hosts with virtual machines.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from swarm_agent.core.network.kernel.netlink import Netlink
from swarm_agent.core.network.kernel.netlink_format import Link

_CONTAINERS = frozenset({"veth", "tun", "dummy"})
"""Kinds of links that lead to a container, to a virtual machine (a tap has kind "tun"), or nowhere."""
_FAR = "198.51.100.1"
"""An address that nobody uses (RFC 5737), so the route to it is the host's default route."""


def among(bridges: Iterable[str], links: Iterable[Link], ways: Collection[str]) -> frozenset[str]:
    """Those of ``bridges`` that lead off the host: they have a port that does, or are in ``ways``, the links known to. Pure."""
    links = tuple(links)
    masters = {link.master for link in links if link.master and link.kind not in _CONTAINERS}
    leading = {link.name for link in links if link.index in masters} | set(ways)
    return frozenset(bridges) & leading


def find_default_link(route: Netlink) -> int:
    """Return the index of the default route's link; 0 if there is none."""
    return route.way_to(_FAR)


def look(bridges: Iterable[str], data_addr: str, route: Netlink) -> frozenset[str]:
    """Those of ``bridges`` that lead off the host. The link with the address ``data_addr`` and the link of the default route are known to.
    ``route``: a socket in the host's namespace."""
    links = route.links().values()
    indexes = {route.holder(data_addr), find_default_link(route)}
    return among(bridges, links, {link.name for link in links if link.index in indexes})
