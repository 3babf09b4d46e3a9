"""Reads which subnets, addresses and name servers the host itself uses. Blocks for a few milliseconds, plus about 10 for
each thousand routes."""

from __future__ import annotations

import ipaddress
import socket
import struct
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import TypeVar

from swarm_agent.core.network.dns import resolvconf
from swarm_agent.core.network.kernel import host_ipv6, uplinks
from swarm_agent.core.network.kernel.netlink import Netlink
from swarm_agent.core.network.kernel.netlink_format import (
    IFA_ADDRESS,
    IFA_LOCAL,
    LOCAL_TABLE,
    PROTOCOL,
    RT_SCOPE_LINK,
    RTA_DST,
    RTA_OIF,
    RTA_TABLE,
    RTM_GETADDR,
    RTM_GETROUTE,
    RTN_UNICAST,
    Link,
    address_of,
    attributes,
)
from swarm_agent.core.network.model.contract import HOST_LINK
from swarm_agent.core.objects.limits import ADDRESSES
from swarm_agent.core.objects.stored.records import HostNet, HostSubnet

_WIDEST = 8
"""Routes with a shorter prefix are ignored like a default route, which some VPNs split into two."""
_ENGINES = ("docker", "br-")
_NOT_THE_HOSTS = frozenset(("lo", HOST_LINK))

_Network = TypeVar("_Network", ipaddress.IPv4Network, ipaddress.IPv6Network)


def told(found: Iterable[HostSubnet], version: type[_Network]) -> tuple[HostSubnet, ...]:
    """Merge adjacent subnets on the same device, and sort; all are of one version of IP. If there are more than ``ADDRESSES``, keep those in which the host
    has an address, then the widest. Pure."""
    grouped: dict[tuple[bool, str], list[_Network]] = {}
    for one in found:
        grouped.setdefault((one.connected, one.device), []).append(version(one.subnet))
    whole = [
        (subnet, device, connected)
        for (connected, device), subnets in grouped.items()
        for subnet in ipaddress.collapse_addresses(subnets)
    ]
    whole.sort(key=lambda one: (not one[2], one[0].prefixlen, one[0], one[1]))
    return tuple(
        HostSubnet(subnet=str(subnet), device=device, connected=connected)
        for subnet, device, connected in sorted(whole[:ADDRESSES])
    )


def lowest(addresses: Collection[str]) -> tuple[str, ...]:
    """The ``ADDRESSES`` lowest addresses, sorted as text. Pure."""
    return tuple(sorted(sorted(addresses, key=socket.inet_aton)[:ADDRESSES]))


def read() -> HostNet:
    """The host's subnets, as returned by :func:`told`, without those of the loopback device and our own links; and its IPv4 addresses, without
    those on the engine's bridges either."""
    with Netlink() as route:
        links = {link.index: link for link in route.links().values()}
        found: dict[str, HostSubnet] = {}
        mtus: dict[str, int] = {}
        addresses = set()
        for address, length, link in _addresses(route, links):
            subnet = str(ipaddress.ip_network(f"{address}/{length}", strict=False))
            found[subnet] = HostSubnet(subnet=subnet, device=link.name, connected=True)
            if ":" not in address:
                mtus[address] = link.mtu
                if not link.name.startswith(_ENGINES):
                    addresses.add(address)
        if default := links.get(uplinks.find_default_link(route)):
            mtus[""] = default.mtu
        for subnet, device in _routes(route, links):
            found.setdefault(subnet, HostSubnet(subnet=subnet, device=device))
    return HostNet(
        subnets=(
            *told((one for one in found.values() if ":" not in one.subnet), ipaddress.IPv4Network),
            *told((one for one in found.values() if ":" in one.subnet), ipaddress.IPv6Network),
        ),
        addresses=lowest(addresses),
        mtus=mtus,
        name_servers=tuple(filter(_is_distant, resolvconf.of_host().servers)),
        ipv6=host_ipv6.exists(),
    )


def _addresses(route: Netlink, links: Mapping[int, Link]) -> Iterator[tuple[str, int, Link]]:
    """The addresses of the host's own links, with their prefix lengths; not the IPv6 ones that every link has."""
    for data in route.dump(RTM_GETADDR, struct.pack("=BBBBI", socket.AF_UNSPEC, 0, 0, 0, 0)):
        family, length, _, scope, owner = struct.unpack_from("=BBBBI", data)
        link = links.get(owner)
        if link is None or link.name in _NOT_THE_HOSTS or (family, scope) == (socket.AF_INET6, RT_SCOPE_LINK):
            continue
        parts = attributes(data[8:])
        yield address_of(parts.get(IFA_LOCAL) or parts[IFA_ADDRESS]), length, link


def _routes(route: Netlink, links: Mapping[int, Link]) -> Iterator[tuple[str, str]]:
    """Where the host's own routes lead, and through which device; "" if through several."""
    for data in route.dump(RTM_GETROUTE, struct.pack("=BBBBBBBBI", socket.AF_UNSPEC, *([0] * 8))):
        family, length, _, _, table, protocol, _, kind, _ = struct.unpack_from("=BBBBBBBBI", data)
        if family not in (socket.AF_INET, socket.AF_INET6) or kind != RTN_UNICAST or length < _WIDEST:
            continue
        parts = attributes(data[12:])
        table = struct.unpack("=I", parts[RTA_TABLE])[0] if RTA_TABLE in parts else table
        link = links.get(struct.unpack("=i", parts.get(RTA_OIF, b"\0" * 4))[0])
        device = link.name if link is not None else ""
        if table == LOCAL_TABLE or protocol == PROTOCOL or device in _NOT_THE_HOSTS:
            continue
        destination = ipaddress.ip_network((parts.get(RTA_DST, bytes(4)), length))
        if not destination.is_link_local or destination.version == 4:
            yield str(destination), device


def _is_distant(server: str) -> bool:
    """Whether it is the IPv4 address of another host; what people write there may be anything."""
    try:
        return not ipaddress.IPv4Address(server).is_loopback
    except ValueError:
        return False
