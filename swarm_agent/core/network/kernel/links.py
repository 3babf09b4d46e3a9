"""Makes this host's namespaces, links, addresses, routes and forwarding entries match a plan.

Owns the namespaces ``ov-<network>`` and ``ov-node`` with their contents, and ``swarm0`` in the host. Reads the current state first and changes only
what differs, so a repeated call changes nothing; adopting the network after a restart and repairing it are the same call. Plans come from ``plan``,
the text of rules from ``rules``. Runs in the worker thread; nothing here may be called from the event loop.

Each namespace needs ``ip_forward``, or DNAT on a bridge fails for every connection. An overlay's bridge calls
iptables, so that the rules of virtual IPs see its frames; ``ov-node`` is routed, and must not inherit that
setting. ``rp_filter`` is off, because a client's packets enter ``ov-node`` by the tunnel while their way back
is the host. Redirects would make tasks bypass the gateway.

The tunnels' source is the host's data address, because peers accept no other. Behind 1:1 NAT the host lacks
that address, so its routes select the source. If the address appears later, as during a boot, the next check
recreates the tunnels with it. If it disappears, a running agent keeps it as the source, so that the traffic
of a VPN that is down does not leave by the default route.
"""

from __future__ import annotations

import dataclasses
import errno
import logging
import os
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from swarm_agent.core.network.kernel import namespaces, rules
from swarm_agent.core.network.kernel.namespace_handles import NamespaceHandles, Spaces, write_rules
from swarm_agent.core.network.kernel.netlink import Netlink
from swarm_agent.core.network.kernel.netlink_format import (
    LOCAL_TABLE,
    Message,
    NetlinkError,
    Route,
    RoutingRule,
    mac_of,
)
from swarm_agent.core.network.model.contract import HOST_LINK, NODE_NETNS, WIREGUARD_NETNS
from swarm_agent.core.network.model.plan import NodePlan, OverlayPlan
from swarm_agent.core.objects.ipv6 import NODE_SUBNET, NODE_SUBNETS6, Subnets6, ipv6_of, ipv6_on, part_of
from swarm_agent.core.objects.underlay import NODE_VNI, Underlay

log = logging.getLogger(__name__)

PREFIX = "ov-"
PORT = "vp"  # prefix of a container's link on its bridge; the endpoint's id follows
TUNNEL = "vx0"
HOST_SIDE, NODE_SIDE = "169.254.51.1", "169.254.51.2"
UNMARKED = RoutingRule(50, 0, 254)
"""Routes packets without a mark by the main table. Most have none, so they skip the peers' rules, however many hosts there are."""

# docs/design/network.md, "Settings of the kernel", gives the reason for each.
_QUIET = {
    "net/ipv4/ip_forward": "1",
    "net/ipv4/conf/all/rp_filter": "0",
    "net/ipv4/conf/default/rp_filter": "0",
    "net/ipv4/conf/all/send_redirects": "0",
    "net/ipv4/conf/default/send_redirects": "0",
    "net/bridge/bridge-nf-call-arptables": "0",
    "net/bridge/bridge-nf-call-ip6tables": "0",
    "net/bridge/bridge-nf-filter-vlan-tagged": "0",
}
_IPV6 = {
    # New namespaces may inherit the host's settings.
    "net/ipv6/conf/default/disable_ipv6": "0",
    "net/ipv6/conf/all/disable_ipv6": "0",
    "net/ipv6/conf/default/accept_ra": "0",  # containers could advertise themselves as routers
    "net/ipv6/conf/all/forwarding": "1",
}


def _overlay_sysctls(*, ipv6: bool) -> dict[str, str]:
    called = {"net/bridge/bridge-nf-call-iptables": "1"}
    if ipv6:
        called |= {"net/bridge/bridge-nf-call-ip6tables": "1", **_IPV6}
    return {**_QUIET, **called}


def _node_sysctls(*, ipv6: bool) -> dict[str, str]:
    return {**_QUIET, "net/bridge/bridge-nf-call-iptables": "0", **(_IPV6 if ipv6 else {})}


# --- overlays


def make_overlay(spaces: Spaces, overlay: OverlayPlan, *, rewrite: bool = True) -> None:
    """Set up an overlay, or check and repair it. ``rewrite``: load the rules even if they have not been changed since they were last loaded."""
    space = spaces.ensure(overlay.netns)
    keep_sysctls(overlay.netns, _overlay_sysctls(ipv6=bool(overlay.subnets6)))
    route = space.route
    space.forget_links()
    route.ensure_link("lo")
    _make_bridge(route, mac_of(overlay.subnets[0].gateway), overlay.mtu)
    source = overlay.data_addr if overlay.encrypted else _choose_source(spaces, overlay.data_addr)
    tunnel = _Tunnel(overlay.vni, source, overlay.vxlan_port, overlay.mtu)
    _make_tunnel(_way_out(spaces, encrypted=overlay.encrypted), space, TUNNEL, tunnel)
    space.watch.tunnel = route.index(TUNNEL)
    route.ensure_link(TUNNEL, master=route.index("br0"), mtu=overlay.mtu)
    keep_sysctls(overlay.netns, _of_devices("br0"))
    subnets6 = overlay.subnets6
    addresses = [f"{one.gateway}/{one.subnet.partition('/')[2]}" for one in overlay.subnets]
    addresses += sorted({f"{one.gateway6}/128" for one in overlay.subnets if one.subnet6})
    route.set_addresses("br0", [*addresses, *_vip_addresses(overlay.vips, subnets6)])
    # These replace the kernel's own routes, which are not restored if another program removes them.
    routes = {Route(one.subnet, "br0", source=one.gateway) for one in overlay.subnets}
    routes |= {Route(subnet6, "br0") for _, subnet6 in subnets6}
    equal_routes(route, routes)
    _equal_entries(
        route,
        TUNNEL,
        {(mac_of(a), end) for a, end in overlay.remotes.items()},
        {(own, mac_of(a)) for a in overlay.remotes for own in _own(a, subnets6)},
    )
    write_rules(space, rules.overlay_table(overlay), rewrite=rewrite)


def _own(address: str, subnets6: Subnets6) -> tuple[str, ...]:
    """An interface's address, and its IPv6 address if the network has those."""
    return (address, ipv6_on(subnets6, address)) if subnets6 else (address,)


def _vip_addresses(vips: Iterable[str], subnets6: Subnets6) -> list[str]:
    return [f"{own}/{128 if ':' in own else 32}" for vip in vips for own in _own(vip, subnets6)]


def drop_overlay(spaces: Spaces, netns: str) -> None:
    """Remove a namespace with all its links. The VXLAN id of its tunnel can be used again when this returns."""
    if spaces.knows(netns) or namespaces.usable(netns):
        space = spaces.get(netns)
        for link in space.route.links().values():
            if link.kind in {"bridge", "vxlan", "veth"}:
                space.route.delete_link(link.name)
    spaces.close(netns)
    namespaces.remove(netns)


def set_remotes(
    spaces: Spaces, netns: str, add: dict[str, str], remove: dict[str, str], subnets6: Subnets6 = ()
) -> None:
    """``subnets6``: of the network, as in ``OverlayPlan``."""
    space = spaces.get(netns)
    route = space.route
    messages: list[Message] = []
    for address, end in remove.items():
        if address not in add:  # an add replaces the old entry; removing that first would lose packets
            messages.append(route.forwarding_message(TUNNEL, mac_of(address), end, add=False))
            messages += [
                route.neighbour_message(TUNNEL, own, mac_of(address), add=False)
                for own in _own(address, subnets6)
            ]
    for address, end in add.items():
        messages.append(route.forwarding_message(TUNNEL, mac_of(address), end, add=True))
        messages += [
            route.neighbour_message(TUNNEL, own, mac_of(address), add=True) for own in _own(address, subnets6)
        ]
    space.watch.send(route.do, messages)


def set_vip_addresses(
    spaces: Spaces, netns: str, add: Iterable[str], remove: Iterable[str], subnets6: Subnets6 = ()
) -> None:
    if not (add or remove):
        return
    space = spaces.get(netns)
    route = space.route
    messages = [route.address_message("br0", own, add=False) for own in _vip_addresses(remove, subnets6)]
    messages += [route.address_message("br0", own, add=True) for own in _vip_addresses(add, subnets6)]
    space.watch.send(route.do, messages)


# --- the node network


def make_node(spaces: Spaces, node: NodePlan, *, rewrite: bool = True) -> None:
    """Set up the node network and its links to the host and the other hosts, or check and repair them. ``rewrite``: as for ``make_overlay``."""
    space, host = spaces.ensure(NODE_NETNS), spaces.host()
    keep_sysctls(NODE_NETNS, _node_sysctls(ipv6=node.ipv6 is not None))
    _make_pair(space, host)
    route = space.route
    space.forget_links()
    route.ensure_link("lo")
    _make_bridge(route, mac_of(node.gateway), node.mtu)
    mac = mac_of(node.host_address)
    end = node.host_address if node.encrypted else _choose_source(spaces, node.data_addr)
    tunnel = _Tunnel(NODE_VNI, end, node.underlay.vxlan_port, node.mtu, mac)
    _make_tunnel(_way_out(spaces, encrypted=node.encrypted), space, rules.SWING, tunnel)
    space.watch.tunnel = route.index(rules.SWING)
    route.ensure_link(rules.SWING, mtu=node.mtu, mac=mac)
    keep_sysctls(NODE_NETNS, _of_devices("br0", rules.SWING, rules.NODE_LINK))

    # /32 with a route of our own: without broadcast addresses, a task can have any address of the subnet.
    route.set_addresses("br0", _also_ipv6(node, [f"{node.gateway}/32"]))
    route.set_addresses(rules.NODE_LINK, _also_ipv6(node, [f"{NODE_SIDE}/30"]))
    routes = {
        # onlink, so that they do not depend on the kernel's own route, which is not restored if another program removes it.
        Route("0.0.0.0/0", rules.NODE_LINK, gateway=HOST_SIDE, onlink=True),
        Route(f"{node.host_address}/32", rules.NODE_LINK, gateway=HOST_SIDE, onlink=True),
        Route(str(node.subnet), "br0", source=node.gateway),
    }
    hosts = {number: node.underlay.host_address(number) for number in node.peers}
    for number in node.peers:
        routes |= _peer_routes(node.underlay, number)
    marks = {*_rules(node, UNMARKED), *(rule for number in node.peers for rule in _peer_rules(node, number))}
    forwarding = {(mac_of(hosts[number]), end) for number, end in node.tunnel_ends(node.peers).items()}
    neighbours = {(own, mac_of(host)) for host in hosts.values() for own in _own(host, _subnets6(node))}
    _equal_entries(route, rules.SWING, forwarding, neighbours)
    equal_routes(route, _routes(node, routes))
    have = route.rules()
    route.do(
        *(route.rule_message(rule, add=True) for rule in sorted(marks - have, key=_rule_order)),
        *(route.rule_message(rule, add=False) for rule in sorted(have - marks, key=_rule_order)),
    )
    write_rules(space, rules.node_table(node), rewrite=rewrite)

    if node.ipv6 is not None:  # the host may have it switched off for its links
        namespaces.set_sysctl(f"net/ipv6/conf/{HOST_LINK}/disable_ipv6", "0")
    host.route.set_addresses(HOST_LINK, _also_ipv6(node, [f"{HOST_SIDE}/30", f"{node.host_address}/32"]))
    way = Route(
        node.underlay.node_network, HOST_LINK, gateway=NODE_SIDE, source=node.host_address, onlink=True
    )
    routes = _routes(node, {way})
    if node.ipv6 is not None and node.ipv6.loopback:
        # By IPv6, answers to localhost's connections to published ports are only taken if the link they come in by has a route to ::1. On a host
        # without that address, connections to it would hang instead of failing at once.
        routes.add(Route("::1/128", HOST_LINK, table=LOCAL_TABLE, local=True))
    equal_routes(host.route, routes)


def drop_node(spaces: Spaces) -> None:
    drop_overlay(spaces, NODE_NETNS)
    spaces.host().route.delete_link(HOST_LINK)


def set_peers(spaces: Spaces, node: NodePlan, add: dict[int, str], remove: dict[int, str]) -> None:
    underlay, space = node.underlay, spaces.get(NODE_NETNS)
    route = space.route
    messages: list[Message] = []
    for number, end in node.tunnel_ends(remove).items():
        if number not in add:
            host = underlay.host_address(number)
            messages.append(route.forwarding_message(rules.SWING, mac_of(host), end, add=False))
            routes = sorted(_routes(node, _peer_routes(underlay, number)), key=_route_order)
            messages += [route.route_message(r, add=False) for r in routes]
            messages += [route.rule_message(rule, add=False) for rule in _peer_rules(node, number)]
            messages += [
                route.neighbour_message(rules.SWING, own, mac_of(host), add=False)
                for own in _own(host, _subnets6(node))
            ]
    for number, end in node.tunnel_ends(add).items():
        host = underlay.host_address(number)
        messages.append(route.forwarding_message(rules.SWING, mac_of(host), end, add=True))
        messages += [
            route.neighbour_message(rules.SWING, own, mac_of(host), add=True)
            for own in _own(host, _subnets6(node))
        ]
        routes = sorted(_routes(node, _peer_routes(underlay, number)), key=_route_order)
        messages += [route.route_message(r, add=True) for r in routes]
        messages += [route.rule_message(rule, add=True) for rule in _peer_rules(node, number)]
    route.do(*messages)
    gone = [n for n in remove if n not in add]
    space.nft.run(rules.update_nodes(node, [n for n in add if n not in remove], gone))


def _peer_routes(underlay: Underlay, number: int) -> set[Route]:
    hop = underlay.host_address(number)  # resolved by a permanent neighbour entry, not by ARP
    return {
        Route(f"{hop}/32", rules.SWING, gateway=hop, onlink=True),
        Route(str(underlay.subnet(number)), rules.SWING, gateway=hop, onlink=True),
        Route("0.0.0.0/0", rules.SWING, gateway=hop, onlink=True, table=10000 + number),
    }


def _peer_rules(node: NodePlan, number: int) -> tuple[RoutingRule, ...]:
    return _rules(node, RoutingRule(100, number, 10000 + number))


# --- its counterpart in IPv6: the same links, addresses, routes and rules, where this host has IPv6


def _subnets6(node: NodePlan) -> Subnets6:
    return NODE_SUBNETS6 if node.ipv6 is not None else ()


def _also_ipv6(node: NodePlan, addresses: list[str]) -> list[str]:
    return [*addresses, *(part_of(NODE_SUBNET, a) for a in addresses if node.ipv6 is not None)]


def _rules(node: NodePlan, rule: RoutingRule) -> tuple[RoutingRule, ...]:
    return (rule, dataclasses.replace(rule, ipv6=True)) if node.ipv6 is not None else (rule,)


def _routes(node: NodePlan, routes: set[Route]) -> set[Route]:
    if node.ipv6 is None:
        return routes
    return routes | {
        dataclasses.replace(
            route,
            destination="::/0"
            if route.destination == "0.0.0.0/0"
            else part_of(NODE_SUBNET, route.destination),
            gateway=route.gateway and ipv6_of(NODE_SUBNET, route.gateway),
            source=route.source and ipv6_of(NODE_SUBNET, route.source),
        )
        for route in routes
    }


def _make_pair(space: NamespaceHandles, host: NamespaceHandles) -> None:
    """The veth pair of ``swarm0`` in the host and ``nd1`` in ov-node. If either end is missing, the pair is recreated."""
    if host.route.find_link(HOST_LINK) is None or space.route.find_link(rules.NODE_LINK) is None:
        space.route.delete_link(rules.NODE_LINK)
        host.route.delete_link(HOST_LINK)
        target = os.open(namespaces.path_of(NODE_NETNS), os.O_RDONLY | os.O_CLOEXEC)
        try:
            host.route.make_veth(HOST_LINK, rules.NODE_LINK, peer_netns_fd=target, mtu=1500)
        finally:
            os.close(target)
        space.route.forget()
    host.route.ensure_link(HOST_LINK)
    space.route.ensure_link(rules.NODE_LINK)


# --- shared parts


def _of_devices(*devices: str) -> dict[str, str]:
    return {
        f"net/ipv4/conf/{device}/{key}": "0" for device in devices for key in ("rp_filter", "send_redirects")
    }


def keep_sysctls(netns: str, settings: dict[str, str]) -> list[str]:
    """Set the kernel settings that differ; returns their keys."""
    with namespaces.entered(netns):
        return namespaces.set_sysctls(settings)


def _poll_sysctls(space: NamespaceHandles, settings: dict[str, str]) -> list[str]:
    if space.sysctls.matches(settings):
        return []
    assert space.name is not None
    with namespaces.entered(space.name):
        changed = namespaces.set_sysctls(settings)
        space.sysctls.open(settings)
    return changed


def keep_overlay_sysctls(space: NamespaceHandles, *, ipv6: bool) -> list[str] | None:
    """Restore the kernel settings of an overlay. Returns those that had changed; None if a link they belong to is missing."""
    try:
        return _poll_sysctls(space, {**_overlay_sysctls(ipv6=ipv6), **_of_devices("br0")})
    except FileNotFoundError:
        return None


def keep_node_sysctls(space: NamespaceHandles, *, ipv6: bool) -> list[str] | None:
    """Like ``keep_overlay_sysctls``, for the node network."""
    try:
        devices = _of_devices("br0", rules.SWING, rules.NODE_LINK)
        return _poll_sysctls(space, {**_node_sysctls(ipv6=ipv6), **devices})
    except FileNotFoundError:
        return None


def _make_bridge(route: Netlink, mac: str, mtu: int) -> None:
    have = route.find_link("br0")
    if have is not None and have.kind != "bridge":
        route.delete_link("br0")
        have = None
    if have is None:
        route.make_bridge("br0", mac)
    route.ensure_link("br0", mac=mac, mtu=mtu)


class _Tunnel(NamedTuple):
    """A vxlan device. ``local``: its source address, if that is fixed; ``port``: of UDP, on both ends."""

    vni: int
    local: str
    port: int
    mtu: int
    mac: str | None = None


def _choose_source(spaces: Spaces, data_addr: str) -> str:
    """Return the source address of unencrypted tunnels; "" leaves it to the routes.

    Peers accept only the data address, but behind 1:1 NAT the host cannot send from it. An address that the host
    has lost stays the source, so that the traffic of a VPN that is down does not leave by the default route.
    """
    return data_addr if spaces.has_had_address(data_addr) else ""


def lacks_source(space: NamespaceHandles) -> bool:
    """Whether a network's tunnel exists, and has no fixed source address."""
    tunnel = space.route.find_link(rules.SWING if space.name == NODE_NETNS else TUNNEL)
    return tunnel is not None and not tunnel.local


def _way_out(spaces: Spaces, *, encrypted: bool) -> NamespaceHandles:
    """The namespace from which a tunnel's packets are sent. That of encrypted ones has no other way out than WireGuard."""
    if not encrypted:
        return spaces.host()
    if not namespaces.usable(WIREGUARD_NETNS):
        raise OSError(errno.ENODEV, "the network is encrypted, and this host has no WireGuard for it")
    return spaces.get(WIREGUARD_NETNS)


def _make_tunnel(way_out: NamespaceHandles, space: NamespaceHandles, name: str, wanted: _Tunnel) -> None:
    have = space.route.find_link(name)
    identity = ("vxlan", wanted.vni, wanted.local, wanted.port)
    if have is not None and (have.kind, have.vni, have.local, have.port) == identity:
        if way_out.name is None or have.lower == space.route.namespace_id(way_out.held):
            return
        log.warning(f"tunnel {wanted.vni} lost its underlay interface: recreating it")
    if have is not None:
        space.route.delete_link(name)
    assert space.name is not None
    target = os.open(namespaces.path_of(space.name), os.O_RDONLY | os.O_CLOEXEC)

    def make() -> None:
        way_out.route.make_vxlan(name, **wanted._asdict(), netns_fd=target)

    try:
        make()
    except NetlinkError as error:
        if error.errno != errno.EEXIST:
            raise
        if not _free_lost_tunnel(way_out, name, wanted):
            raise NetlinkError(
                errno.EEXIST, f"vxlan id {wanted.vni} is in use on this host by something else"
            ) from error
        make()
    finally:
        os.close(target)
    space.route.forget()


def _free_lost_tunnel(way_out: NamespaceHandles, name: str, wanted: _Tunnel) -> bool:
    """Remove a tunnel of ours from a namespace that has lost its name but still has a process in it. Returns whether there was one.

    A tunnel is ours if it has our name, port and id, is in another namespace than the host's, and sends its packets through ``way_out``.
    """
    here = namespaces.hold() if way_out.name is None else os.dup(way_out.held)
    try:
        return _free_lost_tunnel_of(here, name, wanted)
    finally:
        os.close(here)


def _free_lost_tunnel_of(way_out: int, name: str, wanted: _Tunnel) -> bool:
    known = {namespaces.identity(netns) for netns in namespaces.names(PREFIX)}
    for place in sorted(Path("/proc").glob("[0-9]*/ns/net")):
        try:
            identity = place.stat().st_ino
            if identity in known:
                continue
            known.add(identity)
            with namespaces.entered_at(place):
                route = Netlink()
        except OSError:
            continue  # the process has ended in the meantime
        with route:
            have, lower = route.find_link(name), route.namespace_id(way_out)
            if have is None or (have.kind, have.vni, have.port) != ("vxlan", wanted.vni, wanted.port):
                continue
            if have.lower >= 0 and have.lower == lower:
                log.warning(f"removing tunnel {wanted.vni} from a network namespace whose name was deleted")
                return route.delete_link(name)
    return False


def _equal_entries(
    route: Netlink, device: str, forwarding: set[tuple[str, str]], neighbours: set[tuple[str, str]]
) -> None:
    have_forwarding = {entry for entry in route.forwarding(device) if entry[0] != "00:00:00:00:00:00"}
    have_neighbours = route.neighbours(device)
    macs = {mac for mac, _ in forwarding}
    messages = [
        route.forwarding_message(device, m, end, add=False)
        for m, end in sorted(have_forwarding - forwarding)
        if m not in macs
    ]
    messages += [
        route.forwarding_message(device, m, end, add=True) for m, end in sorted(forwarding - have_forwarding)
    ]
    wanted = {address for address, _ in neighbours}
    messages += [
        route.neighbour_message(device, a, m, add=False)
        for a, m in sorted(have_neighbours - neighbours)
        if a not in wanted
    ]
    messages += [
        route.neighbour_message(device, a, m, add=True) for a, m in sorted(neighbours - have_neighbours)
    ]
    route.do(*messages)


def equal_routes(route: Netlink, wanted: set[Route]) -> None:
    have = route.routes()
    adds = [route.route_message(r, add=True) for r in sorted(wanted - have, key=_route_order)]
    # An add replaces the route with the same destination and table; a removal afterwards would hit the new one.
    kept = {(r.destination, r.table) for r in wanted}
    removes = [
        route.route_message(r, add=False)
        for r in sorted(have - wanted, key=_route_order)
        if (r.destination, r.table) not in kept
    ]
    route.do(*adds, *removes)


def _route_order(route: Route) -> tuple[int, str, str]:
    return (route.table, route.destination, route.device)


def _rule_order(rule: RoutingRule) -> tuple[int, int, bool]:
    return (rule.priority, rule.mark, rule.ipv6)
