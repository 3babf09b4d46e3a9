"""Allocates addresses, virtual IPs, ports, VXLAN ids and node numbers.

Allocation is serial, with a cursor, so that a freed address is not reused at once. If a pool is exhausted, the caller gets the reason; allocation
is retried when something is freed.
"""

from __future__ import annotations

import contextlib
import functools
import ipaddress
from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import chain, repeat
from typing import NamedTuple

import msgspec

from swarm_agent.core.control import subnets
from swarm_agent.core.control.controller import Controller, Wanted
from swarm_agent.core.control.scheduler.usage import ClusterUsage, bare
from swarm_agent.core.control.subnets import Exhausted
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects import ipv6
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.ports import keep_numbers
from swarm_agent.core.objects.spec import defaults, driver_options, local_networks
from swarm_agent.core.objects.spec.specs import IPAMConfig, PortConfig
from swarm_agent.core.objects.stored.records import (
    Network,
    NetworkAddress,
    NetworkSubnet,
    Node,
    Revision,
    Service,
    ServiceEndpoint,
    Task,
    VirtualAddress,
)
from swarm_agent.core.objects.underlay import Underlay
from swarm_agent.core.store import Change
from swarm_agent.core.store.uniqueness import subnets_of

# Docker Swarm counts from 4096 on the same UDP port: no number means two networks.
FIRST_VNI, LAST_VNI = 1 << 23, (1 << 24) - 1
DYNAMIC_PORTS = (30000, 32767)
MAX_RECLAIMED = 200  # addresses of stopped containers that a full network frees at a time


# --- networks ------------------------------------------------------------------------------------------------------
class NetworkController(Controller):
    """Allocates what a network needs before tasks can use it."""

    kind = KeyKind.NETWORK
    watches = (Network,)
    early = True

    def everything(self) -> Iterable[Wanted]:
        return [Key(KeyKind.NETWORK, network.id) for network in self.store.networks.all()]

    def interests(self, change: Change) -> Iterable[Wanted]:
        return (Key(KeyKind.NETWORK, change.row.id),)

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(f"{key.kind}/{key.id}")
        network = p.view.networks.get(key.id)
        if network is not None:
            allocate_network(p, network)


def allocate_network(p: Transaction, network: Network) -> None:
    """Allocate a network's subnets, gateways and VXLAN id. A local network has them from each host."""
    if network.subnets or local_networks.is_local(network.spec):
        return
    configs = defaults.ipam_configs(network.spec)
    cluster = p.view.cluster
    if cluster is None:
        return
    if not configs:
        try:
            taken = (cluster.underlay.node_network, *chain.from_iterable(p.usage.subnets.values()))
            pools = cluster.default_addr_pool
            chosen = subnets.free(taken, list(p.view.nodes.all()), pools, cluster.subnet_size)
        except Exhausted:
            return
        configs = (IPAMConfig(subnet=str(chosen)),)
    vni = driver_options.parse_vni(network.spec)
    if not vni or vni in p.usage.vnis:  # two concurrent requests for one id must not share a tunnel
        vni = next(n for n in _serial(p.usage, "vni", FIRST_VNI, LAST_VNI) if n not in p.usage.vnis)
        p.usage.cursors["vni"] = vni
    found = [_subnet(config) for config in configs]
    if network.spec.enable_ipv6:
        found = _with_ipv6(p, network, found, vni % FIRST_VNI)
    p.put(msgspec.structs.replace(network, subnets=tuple(found), vni=vni))


def _subnet(config: IPAMConfig) -> NetworkSubnet:
    subnet = ipaddress.IPv4Network(config.subnet or "")
    reserved = (config.auxiliary_addresses or {}).values()
    gateway = config.gateway or next(
        (str(a) for a in subnet.hosts() if str(a) not in reserved), str(subnet[1])
    )
    return NetworkSubnet(subnet=str(subnet), gateway=gateway)


def _with_ipv6(
    p: Transaction, network: Network, found: list[NetworkSubnet], number: int
) -> list[NetworkSubnet]:
    """The subnets with the IPv6 subnets of the spec, in order; those that are left share the last one. ``number``: of the one to try first, if none is
    requested."""
    configs = defaults.ipam_configs(network.spec, ipv6=True)
    if not configs:
        taken = chain.from_iterable(subnets_of(other, ipv6=True) for other in p.view.networks.all())
        configs = (IPAMConfig(subnet=ipv6.free_subnet(taken, number)),)
    by_ipv6 = [_subnet6(one, config) for one, config in zip(found, configs, strict=False)]
    return [
        msgspec.structs.replace(one, subnet6=subnet6, gateway6=gateway6)
        for one, (subnet6, gateway6) in zip(found, chain(by_ipv6, repeat(by_ipv6[-1])), strict=False)
    ]


def _subnet6(one: NetworkSubnet, config: IPAMConfig) -> tuple[str, str]:
    """An IPv6 subnet and its gateway, as the kernel writes them, so that they can be compared."""
    subnet = str(ipaddress.IPv6Network(config.subnet or ""))
    gateway = config.gateway or ipv6.ipv6_of(subnet, one.gateway)
    return subnet, str(ipaddress.IPv6Address(gateway))


# --- nodes -----------------------------------------------------------------------------------------------------------
def allocate_node(p: Transaction, node: Node) -> None:
    """Allocate a node's number, which determines its subnet of the node network."""
    if node.number:
        return
    last = _underlay(p).last_number
    number = next((n for n in range(1, last + 1) if n not in p.usage.numbers), 0)
    if number:
        p.put(msgspec.structs.replace(node, number=number))


def _underlay(p: Transaction) -> Underlay:
    cluster = p.view.cluster
    return cluster.underlay if cluster is not None else Underlay()


# --- services --------------------------------------------------------------------------------------------------------
def allocate(p: Transaction, service_id: str) -> Exhausted | None:
    """As :func:`allocate_service`, for the current revision of a service that may no longer exist."""
    service = p.view.services.get(service_id)
    if service is None:
        return Exhausted("the service no longer exists")
    revision = p.view.revisions.get(service.revision_id)
    if revision is None:
        return Exhausted(f"revision {service.revision_id} is missing")
    p.view.group(service_id)
    return allocate_service(p, service, revision)


def allocate_service(p: Transaction, service: Service, revision: Revision) -> Exhausted | None:
    """Allocate a service's virtual IPs and published ports. Returns the reason if this is impossible."""
    current = service.endpoint or ServiceEndpoint()
    try:
        vips = _virtual_ips(p, current, revision)
        ports = _ports(p.usage, service, current, revision)
    except Exhausted as err:
        return err
    endpoint = ServiceEndpoint(ports=ports, virtual_ips=vips)
    if endpoint != service.endpoint:
        p.put(msgspec.structs.replace(service, endpoint=endpoint))
    return None


def _virtual_ips(p: Transaction, current: ServiceEndpoint, revision: Revision) -> tuple[VirtualAddress, ...]:
    """One on each overlay; none for a service whose name leads to its tasks (``dnsrr``), as it always does on local networks.

    Docker also shows one on the ingress network for a service that publishes ports there, first in the list, and clients look for it. Nothing listens
    on it, there as here.
    """
    if defaults.endpoint_mode(revision.endpoint) == "dnsrr":
        return ()
    have = {v.network_id: v for v in current.virtual_ips}
    out = []
    given: dict[str, set[str]] = {}
    if defaults.publishes_on_ingress(revision.endpoint) and p.usage.ingress:
        with contextlib.suppress(Exhausted):  # a service does not wait for an address that nobody uses
            out.append(_virtual_ip(p, have, p.usage.ingress, ()))
    for network_id in revision.networks:
        if _is_local(p, network_id):
            continue
        vip = _virtual_ip(p, have, network_id, given.setdefault(network_id, set()))
        out.append(vip)
    return tuple(out)


def _virtual_ip(
    p: Transaction, have: dict[str, VirtualAddress], network_id: str, given: Container[str]
) -> VirtualAddress:
    if network_id in have:
        return have[network_id]
    network = ready_network(p, network_id)
    return VirtualAddress(network_id=network_id, address=_take_address(p, network, given))


def _ports(
    usage: ClusterUsage, service: Service, current: ServiceEndpoint, revision: Revision
) -> tuple[PortConfig, ...]:
    """The published ports. A dynamic one keeps its number while its name, protocol, target and mode are unchanged."""
    wanted = revision.endpoint.ports or ()
    out: list[PortConfig] = []
    given = {(defaults.protocol(port), port.published_port) for port in wanted if port.published_port}
    for port, kept in zip(wanted, keep_numbers(current.ports, wanted), strict=True):
        protocol, mode = defaults.protocol(port), defaults.publish_mode(port)
        published = port.published_port or 0
        if mode == "ingress":
            if published:
                owner = usage.published.get((protocol, published), service.id)
                if owner != service.id:
                    raise Exhausted(f"port {published}/{protocol} is already published by service {owner}")
            else:
                published = kept or _dynamic_port(usage, protocol, given)
            given.add((protocol, published))
        out.append(
            PortConfig(
                name=port.name,
                protocol=protocol,
                target_port=port.target_port,
                published_port=published or None,
                publish_mode=mode,
            )
        )
    return tuple(out)


def _dynamic_port(usage: ClusterUsage, protocol: str, given: set[tuple[str, int]]) -> int:
    pool = f"port/{protocol}"
    for port in _serial(usage, pool, *DYNAMIC_PORTS):
        key = (protocol, port)
        if key not in usage.published and key not in given and key not in usage.held_ports:
            usage.cursors[pool] = port
            return port
    raise Exhausted(f"no free {protocol} port between {DYNAMIC_PORTS[0]} and {DYNAMIC_PORTS[1]}")


# --- tasks -----------------------------------------------------------------------------------------------------------
def needs_node_address(revision: Revision) -> bool:
    """Whether tasks of this revision need an address on the node network: for overlays (default route, DNS), published ports and routes."""
    return bool(revision.networks or revision.endpoint.ports or revision.http_port)


def allocate_task(p: Transaction, task: Task, revision: Revision) -> Task:
    """Allocate the addresses of a task that has just been placed, and write it.

    Raises:
        Exhausted: with the reason; nothing was written.
    """
    networks = []
    for network_id in revision.networks:
        if _is_local(p, network_id):
            networks.append(NetworkAddress(network_id=network_id, address=""))
            continue
        network = ready_network(p, network_id)
        networks.append(NetworkAddress(network_id=network_id, address=_take_address(p, network, ())))
    node_address = ""
    if needs_node_address(revision):
        node_address = free_node_address(p, task.node_id)
    placed = task
    if networks or node_address:
        placed = msgspec.structs.replace(task, networks=tuple(networks), node_address=node_address)
    p.put(placed)
    return placed


def _take_address(p: Transaction, network: Network, given: Container[str]) -> str:
    """As :func:`free_address`. In a full network, stopped containers lose theirs for the caller's retry."""
    try:
        return free_address(p.usage, network, given)
    except Exhausted:
        stopped = (a for a in p.view.attachments.all() if a.state == "reclaimable" and a.complete)
        holders = [a for a in stopped if any(part.network_id == network.id for part in a.networks)]
        for attachment in holders[:MAX_RECLAIMED]:
            left = tuple(part for part in attachment.networks if part.network_id != network.id)
            # The container may start before this commits, and keep its address.
            p.write_unbooked(attachment, msgspec.structs.replace(attachment, networks=left) if left else None)
        raise


def _is_local(p: Transaction, network_id: str) -> bool:
    network = p.view.networks.get(network_id)
    return network is not None and local_networks.is_local(network.spec)


def ready_network(p: Transaction, network_id: str) -> Network:
    network = p.view.networks.get(network_id)
    if network is None:
        raise Exhausted(f"network {network_id} no longer exists")
    if not network.subnets:
        raise Exhausted(f"network {network.spec.name} has no subnet: the default address pools are exhausted")
    return network


def free_node_address(p: Transaction, node_id: str) -> str:
    """The next free address of a node on the node network."""
    node = p.view.nodes.get(node_id)
    if node is None or not node.number:
        raise Exhausted(f"node {node_id} has no subnet in the node network yet")
    pool = _underlay(p).subnet(node.number)
    taken = (p.usage.node_addresses[node_id], (str(pool[1]),))
    return bare(_free(p.usage, f"node/{node_id}", [_part(str(pool))], taken))


def requested_address(usage: ClusterUsage, network: Network, address: str) -> str:
    """An address that a user asked for, with its prefix length."""
    subnets = [ipaddress.IPv4Network(one.subnet) for one in network.subnets]
    number = int(ipaddress.IPv4Address(address))
    subnet = next((subnet for subnet in subnets if number in _hosts(subnet)), None)
    if subnet is None:
        raise Exhausted(f"address {address} is not in {', '.join(map(str, subnets))}")
    if address in (one.gateway for one in network.subnets) or address in usage.addresses[network.id]:
        raise Exhausted(f"address {address} is already in use", Cause.ADDRESS_IN_USE)
    return f"{address}/{subnet.prefixlen}"


def free_address(usage: ClusterUsage, network: Network, given: Container[str]) -> str:
    """The next free address of a network, with its prefix length. The subnets are used one after another, as if they were one, so that a freed address is
    given again last, even if no other is free in its subnet."""
    taken = (usage.addresses[network.id], _reserved(network), given)
    return _free(usage, network.id, _parts(network), taken)


def room(usage: ClusterUsage, network: Network) -> tuple[int, int]:
    """How many of a network's addresses for tasks and services are in use, and how many there are."""
    parts, used = _parts(network), usage.addresses[network.id]

    def count(addresses: Iterable[str]) -> int:
        numbers = (int(ipaddress.IPv4Address(address)) for address in addresses)
        return sum(any(number in part.numbers for part in parts) for number in numbers)

    there = sum(len(part.numbers) for part in parts) - count(_reserved(network))
    limited = any(config.ip_range for config in defaults.ipam_configs(network.spec))
    # Users may have chosen others beside a range. Without one, there is no need to look at each.
    return count(used) if limited else len(used), there


class _Part(NamedTuple):
    """The part of a subnet from which addresses are chosen."""

    text: str
    length: int  # the subnet's prefix length
    numbers: range  # the addresses


@functools.lru_cache(maxsize=4096)
def _part(subnet: str, ip_range: str = "") -> _Part:
    whole, within = ipaddress.IPv4Network(subnet), ipaddress.IPv4Network(ip_range or subnet, strict=False)
    numbers = _hosts(whole)
    first = max(int(within.network_address), numbers.start)
    last = min(int(within.broadcast_address), numbers.stop - 1)
    return _Part(str(within), whole.prefixlen, range(first, last + 1))


def _hosts(subnet: ipaddress.IPv4Network) -> range:
    """All addresses that interfaces can have, as numbers."""
    return range(int(subnet.network_address) + 1, int(subnet.broadcast_address))


def _parts(network: Network) -> list[_Part]:
    configs = chain(defaults.ipam_configs(network.spec), repeat(IPAMConfig()))
    return [
        _part(one.subnet, config.ip_range or "")
        for one, config in zip(network.subnets, configs, strict=False)
    ]


def _reserved(network: Network) -> set[str]:
    """The gateways and the auxiliary addresses."""
    configs = defaults.ipam_configs(network.spec)
    auxiliary = chain.from_iterable((config.auxiliary_addresses or {}).values() for config in configs)
    return {*(one.gateway for one in network.subnets), *auxiliary}


def _free(usage: ClusterUsage, pool: str, parts: Sequence[_Part], taken: tuple[Container[str], ...]) -> str:
    """An address of these parts, with its prefix length."""
    for position in _serial(usage, pool, 0, sum(len(part.numbers) for part in parts) - 1):
        part, number = _place(parts, position)
        address = str(ipaddress.IPv4Address(number))
        if not any(address in some for some in taken):
            usage.cursors[pool] = position
            return f"{address}/{part.length}"
    raise Exhausted(f"no free address in {', '.join(part.text for part in parts)}", Cause.NO_FREE_ADDRESS)


def _place(parts: Sequence[_Part], position: int) -> tuple[_Part, int]:
    """The part in which a position is, counted through all of them, and the address there."""
    for part in parts:
        if position < len(part.numbers):
            return part, part.numbers[position]
        position -= len(part.numbers)
    raise IndexError(position)


def _serial(usage: ClusterUsage, pool: str, first: int, last: int) -> Iterator[int]:
    """All numbers of ``first..last``, starting after the pool's last allocation."""
    start = usage.cursors.get(pool, first - 1) + 1
    yield from range(start, last + 1)
    yield from range(first, min(start, last + 1))
