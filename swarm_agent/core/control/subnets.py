"""Chooses subnets for overlays and for the node network that overlap nothing else: each other, or a network that a host uses. Pure.

If an overlay had the subnet of a host's LAN, its tasks could not answer clients in that LAN: the replies would go into the overlay. If the node network
had it, the host itself would lose its LAN.

If nothing remains, as with a VPN route to 10.0.0.0/8, routes are ignored first, then LANs, but never the
range around a host's address. The node network avoids 100.64.0.0/10 unless nothing else is free, because
Tailscale drops those sources on other links, and may be installed later.
"""

from __future__ import annotations

import functools
import ipaddress
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from swarm_agent.core.network.model.reserved import NEIGHBORHOOD
from swarm_agent.core.objects.stored.records import HostNet, Network, Node
from swarm_agent.core.objects.underlay import NODE_NETWORK, VXLAN_PORT, Underlay
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store.uniqueness import all_subnets_of, parse_span

IPNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network


class Exhausted(Exception):
    """A pool is exhausted. The message is shown to users as the reason."""

    def __init__(self, message: str, cause_code: str = "") -> None:
        super().__init__(message)
        self.cause_code = cause_code


class Used(NamedTuple):
    subnet: IPNetwork
    connected: bool  # the host has an address in the subnet
    node: str
    device: str
    span: tuple[int, int, int]  # see ``parse_span``

    def __str__(self) -> str:
        return f"node {self.node} {_use(self.subnet, self.device, connected=self.connected)}"


def _use(subnet: object, device: str, *, connected: bool) -> str:
    return f"{'is on' if connected else 'has a route to'} {subnet}{f' ({device})' if device else ''}"


def by_hosts(nodes: Iterable[Node]) -> list[Used]:
    """The subnets that the swarm's hosts themselves use, sorted by hostname. A shared one is listed once."""
    found: dict[tuple[str, bool], Used] = {}
    for node in sorted(nodes, key=lambda n: (n.description.hostname, n.id)):
        for s in node.description.subnets:
            if (s.subnet, s.connected) not in found:
                name, subnet = node.description.hostname or node.id, ipaddress.ip_network(s.subnet)
                found[s.subnet, s.connected] = Used(subnet, s.connected, name, s.device, parse_span(s.subnet))
    return list(found.values())


def collision(wanted: IPNetwork, nodes: Iterable[Node]) -> Used | None:
    """The first use of any of these addresses by a host."""
    return next((used for used in by_hosts(nodes) if used.subnet.overlaps(wanted)), None)


def hidden(overlay: IPNetwork, hosts: Iterable[Used]) -> Used | None:
    """The first of the hosts' subnets that tasks on this overlay cannot reach. Subnets are chosen within wide routes only if nothing else is free."""
    _, first, last = parse_span(str(overlay))
    near = (u for u in hosts if u.span[1] <= last and first <= u.span[2])  # ``overlaps`` is slow
    found = (u for u in near if _is_in_the_way(overlay, u.subnet, connected=u.connected))
    return next(found, None)


def free(
    taken: Iterable[str], nodes: Iterable[Node], pools: tuple[str, ...], size: int
) -> ipaddress.IPv4Network:
    """The first free block of the pools that overlaps no subnet in ``taken``, which includes the node network, or in use by a host.

    If the hosts' routes leave none (a VPN may route all of 10.0.0.0/8), avoid only the subnets in which hosts have addresses. If these leave none
    either (a very large LAN), avoid only the block around each host's address: an overlay that works only between tasks is better than none.

    The /16 around a host's address is probably a cloud network, whose other subnets have no route of their own. If the first free block is there,
    prefer the last one that is not: the next blocks, such as 10.1.0.0/24, are those that users state for their own networks.

    Raises:
        Exhausted: there is no free block.
    """
    ours = list(taken)
    hosts = [node.description for node in nodes]
    used = {s.subnet for host in hosts for s in host.subnets}
    connected = {s.subnet for host in hosts for s in host.subnets if s.connected}
    addresses = {address for host in hosts for address in host.addresses}
    nearby = set(filter(None, map(_widen, addresses)))
    for avoided in (used, connected, addresses):
        first = _free([*ours, *avoided], pools, size)
        if first is not None:
            is_nearby = any(first.overlaps(ipaddress.IPv4Network(one)) for one in nearby)
            return (is_nearby and _free([*ours, *avoided, *nearby], pools, size, from_end=True)) or first
    raise Exhausted("no free subnet in the default address pools")


@functools.lru_cache(maxsize=16384)  # each new network needs this for all hosts
def _widen(address: str) -> str:
    try:
        return str(ipaddress.IPv4Network(f"{address}/{NEIGHBORHOOD}", strict=False))
    except ValueError:  # a worker's report must not stop the allocation
        return ""


def _free(
    taken: list[str], pools: tuple[str, ...], size: int, *, from_end: bool = False
) -> ipaddress.IPv4Network | None:
    mask = (
        0xFFFFFFFF if from_end else 0
    )  # inverting all addresses reverses their order, and keeps blocks aligned
    spans = sorted(
        sorted((first ^ mask, last ^ mask)) for version, first, last in map(parse_span, taken) if version == 4
    )
    length = 1 << (32 - size)
    for text in pools:
        pool = ipaddress.IPv4Network(text)
        if pool.prefixlen > size:
            continue
        at, end = sorted((int(pool.network_address) ^ mask, int(pool.broadcast_address) ^ mask))
        for first, last in spans:
            if first >= at + length:
                break
            if last >= at:
                at = last + 1 + -(last + 1) % length
        if at <= end:
            return ipaddress.IPv4Network((at ^ mask, size), strict=False)
    return None


# --- the node network ------------------------------------------------------------------------------------------------
def use_of(node_network: str, host: HostNet) -> str:
    """How the host itself uses addresses of the node network, such as "is on 10.240.1.0/24 (eth0)"; "" if it does not."""
    wanted = ipaddress.IPv4Network(node_network)
    for used in host.subnets:
        if _is_in_the_way(wanted, ipaddress.ip_network(used.subnet), connected=used.connected):
            return _use(used.subnet, used.device, connected=used.connected)
    server = next((s for s in host.name_servers if ipaddress.IPv4Address(s) in wanted), "")
    return f"asks the name server {server}" if server else ""


# The shared address space of RFC 6598. Mesh VPNs drop packets from it that arrive on other links than theirs.
_LAST_RESORT = tuple(f"100.{second}.0.0/12" for second in (64, 80, 96, 112))


def choose_node_network(host: HostNet, pools: Iterable[str]) -> str:
    """The first candidate that the host does not use and the address pools need not share. Wider routes are avoided if possible.

    Raises:
        Exhausted: there is none.
    """
    taken = [ipaddress.IPv4Network(pool) for pool in pools]
    routes = [ipaddress.ip_network(used.subnet) for used in host.subnets]

    def select_free(candidates: Iterable[str]) -> list[ipaddress.IPv4Network]:
        return [
            found
            for found in map(ipaddress.IPv4Network, candidates)
            if not any(found.supernet_of(pool) for pool in taken) and not use_of(str(found), host)
        ]

    possible = select_free(_candidates()) or select_free(_LAST_RESORT)
    beyond = (found for found in possible if not any(found.overlaps(route) for route in routes))
    chosen = next(beyond, None) or next(iter(possible), None)
    if chosen is None:
        raise Exhausted("this host uses all private subnets itself")
    return str(chosen)


def _candidates() -> Iterator[str]:
    """Private ranges, the widest first. Without those from which the engine and the default address pools take their first subnets."""
    yield NODE_NETWORK
    yield from (f"10.{second}.0.0/12" for second in range(224, 0, -16))
    yield from ("198.18.0.0/15", "172.16.0.0/16")
    yield from (f"10.{second}.0.0/16" for second in range(255, 0, -1))


def choose_underlay(
    node_network: str | None, vxlan_port: int | None, host: HostNet, pools: tuple[str, ...]
) -> Underlay:
    """The underlay of a new swarm, with what the user stated.

    Raises:
        Exhausted: the stated node network is in use, or none is free.
    """
    if node_network:
        node_network = str(ipaddress.IPv4Network(node_network))
        if use := use_of(node_network, host):
            raise Exhausted(f"the host {use}")
    else:
        node_network = choose_node_network(host, pools)
    return Underlay(node_network=node_network, vxlan_port=vxlan_port or VXLAN_PORT)


def warnings(networks: Iterable[Network], host: HostNet) -> list[str]:
    """What a host should be told that joins a swarm with these overlays: which of its own subnets their tasks cannot reach."""
    overlays = [
        (network.spec.name or "", ipaddress.ip_network(subnet))
        for network in networks
        for subnet in all_subnets_of(network)
        if not network.spec.ingress  # which carries nothing
    ]
    out = []
    for used in host.subnets:
        own = ipaddress.ip_network(used.subnet)
        names = sorted({n for n, subnet in overlays if _is_in_the_way(subnet, own, connected=used.connected)})
        if names:
            listed = join_names(names, 3)
            use = _use(used.subnet, used.device, connected=used.connected)
            out.append(f"this host {use}, which tasks cannot reach from these overlapping networks: {listed}")
    return out


def _is_in_the_way(wanted: IPNetwork, used: IPNetwork, *, connected: bool) -> bool:
    """Wider routes, such as a VPN's to all of 10.0.0.0/8, are not: packets take the most specific one."""
    return used.overlaps(wanted) and (connected or wanted.prefixlen <= used.prefixlen)
