"""The text of the nftables tables for each kind of namespace.

Owns the tables ``swarm`` in the host, in ``ov-node`` and in each ``ov-<network>``, one for IPv4 and, where there is IPv6, one for that. Pure; ``nft``
loads the text.
Invariants: the text of a whole table replaces it in one transaction, and an update changes a service's chain in one transaction, so no connection
ever meets an incomplete rule. The hooks' priority of -105 puts them before Docker's own at -100.

``ov-node`` is one hop more than a Docker bridge has, so it raises a TTL of 1 to 2 for its own tasks.

For published ports:

- Every inbound packet sets the mark, because a client may reuse its port through another host.
- Each sending host has a conntrack zone, so simultaneous connections from one client port get distinct source
  ports.
- Connections from loopback and local tasks get the source 10.240.0.N, which every host can route.
- A port without a ready backend is refused before the user's firewall can drop it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from swarm_agent.core.network.kernel import gate_rules, metadata_rules, source_rules, unanswered
from swarm_agent.core.network.kernel.netlink_format import mac_of
from swarm_agent.core.network.kernel.nft_batch import (
    SEED,
    ChangeElements,
    DeleteChain,
    DnatRule,
    PutChain,
    RuleUpdate,
    render_element,
)
from swarm_agent.core.network.model import allowed_clients, hashing
from swarm_agent.core.network.model.contract import HOST_LINK, PortKey
from swarm_agent.core.network.model.plan import NodePlan, OverlayPlan, PortPlan
from swarm_agent.core.network.model.port_groups import PortGroup, group_ports, select_alike
from swarm_agent.core.objects.ipv6 import NODE_SUBNET, NODE_SUBNETS6, Subnets6, ipv6_on, part_of
from swarm_agent.core.objects.underlay import Underlay

NODE_LINK = "nd1"  # the other end of HOST_LINK, in ov-node
SWING = "swing"  # the vxlan between the ov-node namespaces

_ZONES = """map zones {{ typeof ether saddr : ct zone; {elements}}}
  chain zones {{ type filter hook prerouting priority -300; policy accept;
    iifname "swing" ct original zone set ether saddr map @zones
  }}"""
_SEED = hex(SEED)


class _Family(NamedTuple):
    """A version of the IP protocol, in nftables' words. Tables of both versions are made from the same plan, which has IPv4 addresses."""

    name: str
    address: str  # the type
    subnets6: Subnets6 = ()  # of the IPv6 addresses; none for IPv4

    def of(self, address: str) -> str:
        return ipv6_on(self.subnets6, address) if self.subnets6 else address

    def part(self, subnet: str) -> str:
        """A subnet of the node network."""
        return part_of(NODE_SUBNET, subnet) if self.subnets6 else subnet

    @property
    def clear(self) -> str:
        """Removes the table, if there is one."""
        return f"add table {self.name} swarm\ndelete table {self.name} swarm\n"


_IPV4 = _Family("ip", "ipv4_addr")
_NODE_IPV6 = _Family("ip6", "ipv6_addr", NODE_SUBNETS6)


def _families(subnets6: Subnets6) -> tuple[_Family, ...]:
    """Those of a network."""
    return (_IPV4, _Family("ip6", "ipv6_addr", subnets6)) if subnets6 else (_IPV4,)


def _of_node(node: NodePlan) -> tuple[_Family, ...]:
    return _families(NODE_SUBNETS6 if node.ipv6 is not None else ())


def _elements(items: Iterable[str]) -> str:
    listed = ", ".join(items)
    return f"elements = {{ {listed} }}; " if listed else ""


def _spread(family: _Family, backends: tuple[str, ...], port: int = 0, *, by_source: bool = False) -> str:
    """The target of new connections: the backends in turn (round robin), or the one that the client's address leads to. ``port``: 0 keeps the client's."""
    if len(backends) == 1:
        address = family.of(backends[0])
        if not port:
            return address
        # nft 1.0.6 aborts when an IPv6 address and a port are concatenated outside a map.
        return f"[{address}]:{port}" if family.subnets6 else f"{address}:{port}"
    targets = hashing.table(backends) if by_source else backends
    number = (
        f"jhash {family.name} saddr mod {len(targets)} seed {_SEED}"
        if by_source
        else f"numgen inc mod {len(targets)}"
    )
    suffix = f" . {port}" if port else ""
    return f"{number} map {{ {', '.join(f'{i} : {family.of(b)}{suffix}' for i, b in enumerate(targets))} }}"


def _build_dnat(family: _Family, backends: tuple[str, ...], *, by_source: bool) -> DnatRule:
    """The counterpart of ``_spread``."""
    targets = hashing.table(backends) if by_source and len(backends) > 1 else backends
    return DnatRule(tuple(map(family.of, targets)), by_source)


def tests() -> dict[str, str]:
    """Rules that need parts of the kernel that not every host has, by the field of ``plan.Kernel``. Loading one changes nothing."""
    rules = {
        "hashing": (
            "ip",
            f"chain test {{ type nat hook prerouting priority -105; ip daddr 192.0.2.1 dnat to jhash ip saddr mod 2 seed {_SEED} map {{ 0 : 192.0.2.2, 1 : 192.0.2.3 }}; }}",
        ),
        "nflog": ("inet", unanswered.CHAINS),
        "zones": ("ip", _ZONES.format(elements="")),
        "ttl_rewriting": ("ip", _build_hop_chains(_IPV4, "192.0.2.0/24")),
        "ipv6": (
            "ip6",
            "chain test { type nat hook prerouting priority -105; ip6 daddr 2001:db8::1 dnat to 2001:db8::2; }",
        ),
    }
    return {
        name: f"table {family} swarm_test {{\n{text}\n}}\ndelete table {family} swarm_test\n"
        for name, (family, text) in rules.items()
    }


# --- overlays


def _vip_chain(vip: str) -> str:
    return "vip_" + vip.replace(".", "_")


def _vip_rule(family: _Family, backends: tuple[str, ...], *, by_source: bool) -> str:
    return f"dnat to {_spread(family, backends, by_source=by_source)}"


def overlay_table(overlay: OverlayPlan) -> str:
    """The virtual IPs of an overlay. One without backends has no map element; since br0 holds its address, it refuses connections at once."""
    guard = source_rules.build_table(subnet for _, subnet in overlay.subnets6) if overlay.guarded else ""
    return guard + "".join(_overlay_table(family, overlay) for family in _families(overlay.subnets6))


def _overlay_table(family: _Family, overlay: OverlayPlan) -> str:
    live = {vip: backends for vip, backends in overlay.vips.items() if backends}
    chains = "\n".join(
        f"  chain {_vip_chain(vip)} {{ {_vip_rule(family, backends, by_source=vip in overlay.by_source)}; }}"
        for vip, backends in live.items()
    )
    ip, of, kind = family.name, family.of, family.address
    gateway = overlay.subnets[0].gateway6 if family.subnets6 else overlay.subnets[0].gateway
    # Translated on the server's host, because every host takes the packets for a virtual IP itself.
    sources = _list_sources(family, overlay.sources)
    return f"""{family.clear}table {ip} swarm {{
  map sources {{ type {kind} : {kind}; {_elements(sources)}}}
  map vips {{ type {kind} : verdict; {_elements(f"{of(vip)} : goto {_vip_chain(vip)}" for vip in live)}}}
  set self {{ type {kind} . {kind}; {_elements(_pair(family, a) for a in overlay.locals)}}}
{chains}
  chain prerouting {{ type nat hook prerouting priority -105; policy accept;
    meta l4proto {{ tcp, udp, sctp }} {ip} daddr vmap @vips; }}
  chain postrouting {{ type nat hook postrouting priority 95; policy accept;
    ct status dnat {ip} saddr . {ip} daddr @self snat to {gateway} comment "a task that picked itself";
    meta l4proto tcp {ip} daddr . {ip} daddr @self snat to {ip} saddr map @sources comment "a single replica"; }}
}}
"""


def _list_sources(family: _Family, sources: Mapping[str, str]) -> list[str]:
    return [f"{family.of(address)} : {family.of(vip)}" for address, vip in sources.items()]


def update_sources(add: Mapping[str, str], remove: tuple[str, ...], subnets6: Subnets6 = ()) -> str:
    lines = []
    for family in _families(subnets6):
        lines += _members(family, "sources", _list_sources(family, add), map(family.of, remove))
    return "\n".join(lines)


def _pair(family: _Family, address: str) -> str:
    return f"{family.of(address)} . {family.of(address)}"


def update_vips(
    old: dict[str, tuple[str, ...]],
    put: dict[str, tuple[str, ...]],
    remove: tuple[str, ...],
    by_source: tuple[str, ...] = (),
    subnets6: Subnets6 = (),
) -> list[RuleUpdate]:
    """``old``: the backends of each virtual IP in the table as it is loaded now; ``by_source``, ``subnets6``: as in ``OverlayPlan``."""
    updates: list[RuleUpdate] = []
    for family in _families(subnets6):
        ip = family.name
        for vip, backends in {**dict.fromkeys(remove, ()), **put}.items():
            chain, hashed = _vip_chain(vip), vip in by_source
            element = [(family.of(vip), chain)]
            if backends:
                rule = _vip_rule(family, backends, by_source=hashed)
                updates.append(PutChain(ip, chain, rule, _build_dnat(family, backends, by_source=hashed)))
                if not old.get(vip):
                    updates.append(ChangeElements(ip, "vips", "add", element))
            elif old.get(vip):
                updates += [ChangeElements(ip, "vips", "delete", element), DeleteChain(ip, chain)]
    return updates


def update_self(add: tuple[str, ...], remove: tuple[str, ...], subnets6: Subnets6 = ()) -> list[RuleUpdate]:
    updates = []
    for family in _families(subnets6):
        updates += _update_set(
            family, "self", [_pair(family, a) for a in add], [_pair(family, a) for a in remove]
        )
    return updates


def _update_set(family: _Family, name: str, add: Iterable[str], remove: Iterable[str]) -> list[RuleUpdate]:
    listed = {"delete": [(key, "") for key in remove], "add": [(key, "") for key in add]}
    return [ChangeElements(family.name, name, verb, keys) for verb, keys in listed.items() if keys]


def _members(family: _Family, name: str, add: Iterable[str], remove: Iterable[str]) -> list[str]:
    """Changes of a map."""
    listed = {"delete": ", ".join(remove), "add": ", ".join(add)}
    return [
        f"{act} element {family.name} swarm {name} {{ {items} }}" for act, items in listed.items() if items
    ]


# --- the node network


def _zone_elements(underlay: Underlay, peers: Iterable[int]) -> list[str]:
    return [f"{mac_of(underlay.host_address(number))} : {number}" for number in peers]


def _peer_elements(underlay: Underlay, peers: Iterable[int]) -> list[str]:
    return [f"{mac_of(underlay.host_address(number))} : {number:#x}" for number in peers]


def node_table(node: NodePlan) -> str:
    """Rules in ov-node: send replies back through the host by which the connection came in.

    The connection's mark is set by *every* packet of the original direction: if a client reuses its port towards another host, its packets match the
    old conntrack entry, and a stale mark would misroute the answers. On the node network, tasks may answer but not start connections, so that tasks
    without a common overlay cannot reach each other. A task whose networks are all internal starts none beyond this namespace either; it still
    reaches the name server here, and answers clients of its published ports. One that has its default route on another network sees the gateway as the
    client of its published ports, because it can answer no other through here.

    A client may use one port for connections to two hosts, as a reverse proxy does. A task sees the client's own address, so if both reach the same
    task, it could not tell them apart. Each host's connections are therefore tracked in a zone of their own; where the answers' addresses would then be
    the same, the kernel gives one connection another source port.
    """
    guard = source_rules.build_table((NODE_SUBNET,)) if node.guarded else ""
    return guard + "".join(_node_table(family, node) for family in _of_node(node))


def _build_hop_chains(family: _Family, subnet: str) -> str:
    """Keep the hop through ov-node from using up a TTL, because a Docker bridge has no such hop.

    Metadata servers send credentials with a TTL of 2, so that containers get them, or 1, which still ends at
    the host. A raised packet goes to a local task, or to the host, which lowers it again, so routing loops end.
    """
    ttl = "ip6 hoplimit" if family.subnets6 else "ip ttl"
    return f"""chain hop_in {{ type filter hook prerouting priority -140; policy accept;
    {ttl} 1 iifname != "br0" {family.name} daddr {family.part(subnet)} {ttl} set 2
  }}
  chain hop_out {{ type filter hook forward priority -10; policy accept;
    {ttl} 1 oifname "{NODE_LINK}" ct direction reply {ttl} set 2
  }}"""


def _node_table(family: _Family, node: NodePlan) -> str:
    hops = _build_hop_chains(family, str(node.subnet)) if node.ttl_rewriting else ""
    zones = _ZONES.format(elements=_elements(_zone_elements(node.underlay, node.peers))) if node.zones else ""
    ip, reject = family.name, "icmpv6" if family.subnets6 else "icmp"
    outside = ""
    gateway = node.gateway6 if family.subnets6 else node.gateway
    if family.subnets6:  # the name server has IPv4 addresses alone
        queries = ""
        if node.ipv6 is not None and not node.ipv6.outside:
            outside = (
                f'iifname "br0" oifname "{NODE_LINK}" ct direction original reject with icmpv6 type no-route'
            )
    else:
        queries = f"""chain queries {{ type nat hook prerouting priority -100; policy accept;
    iifname "br0" ip saddr @beside meta l4proto {{ tcp, udp }} th dport 53 dnat to {node.gateway}
  }}"""
    to_metadata = metadata_rules.build_jump(ip, f'iifname "br0" {ip} saddr != @unrestricted')
    attached = "".join(
        f"set {_declare_attached(family, subnet, node.attached[subnet])}\n"
        for subnet in _select_subnets(family, node.attached)
    )
    attached += "\n".join(
        f"chain {name} {{ {''.join(f'{rule}; ' for rule in rules)}}}"
        for name, rules in _build_attached_chains(family, node, node.attached).items()
    )
    return f"""{family.clear}table {ip} swarm {{
  {zones}
  {hops}
  {attached}
  {metadata_rules.build_chain(reject)}
  set unrestricted {{ type {family.address}; {_elements(map(family.of, node.unrestricted))}}}
  map nodes {{ type ether_addr : mark; {_elements(_peer_elements(node.underlay, node.peers))}}}
  set internal {{ type {family.address}; {_elements(map(family.of, node.internal))}}}
  set beside {{ type {family.address}; {_elements(map(family.of, node.beside))}}}
  chain prerouting {{ type filter hook prerouting priority -150; policy accept;
    iifname "{SWING}" ct direction original ct mark set ether saddr map @nodes
    iifname "{NODE_LINK}" ct direction original ct mark != 0 ct mark set 0
    iifname "br0" ct direction reply ct mark != 0 meta mark set ct mark
  }}
  {queries}
  chain postrouting {{ type nat hook postrouting priority 95; policy accept;
    oifname "br0" {ip} daddr @beside snat to {gateway} comment "its answers would leave by another network"
    oifname "br0" jump shadowed
  }}
  chain forward {{ type filter hook forward priority 0; policy accept;
    iifname "br0" oifname {{ "br0", "{SWING}" }} ct direction original drop
    oifname "{NODE_LINK}" iifname "{NODE_LINK}" drop comment "for a peer, while the tunnel is replaced"
    oifname "{NODE_LINK}" meta mark != 0 drop comment "likewise a reply"
    iifname "br0" {ip} saddr != {family.part(str(node.subnet))} ct direction original drop comment "an address of another network"
    iifname "br0" {ip} saddr @internal ct direction original reject with {reject} type admin-prohibited
    {to_metadata}
    iifname "br0" ct state new jump misrouted
    {outside}
  }}
}}
"""


def _build_attached_chains(
    family: _Family, node: NodePlan, attached: Mapping[str, tuple[str, ...]]
) -> dict[str, list[str]]:
    """Rules for an overlay's addresses on the node network. They apply to that overlay's containers only.

    ``misrouted``: a container that has lost its link must not send the overlay's traffic to the outside.
    ``shadowed``: a client on a LAN inside the overlay's subnet would be answered through the overlay.
    """
    ip = family.name
    gateway = node.gateway6 if family.subnets6 else node.gateway
    error = "icmpv6 type addr-unreachable" if family.subnets6 else "icmp type host-unreachable"
    chains: dict[str, list[str]] = {"misrouted": [], "shadowed": []}
    for subnet in _select_subnets(family, attached):
        here = f"@{_name_attached(subnet)}"
        chains["misrouted"].append(f"{ip} daddr {subnet} {ip} saddr {here} reject with {error}")
        chains["shadowed"].append(f"{ip} saddr {subnet} {ip} daddr {here} snat to {gateway}")
    return chains


def _select_subnets(family: _Family, subnets: Iterable[str]) -> list[str]:
    return sorted(subnet for subnet in subnets if (":" in subnet) == bool(family.subnets6))


def _name_attached(subnet: str) -> str:
    """Name the set of the node addresses whose containers are on this subnet of an overlay."""
    return "on_" + re.sub(r"\W", "_", subnet)


def _declare_attached(family: _Family, subnet: str, addresses: Iterable[str]) -> str:
    return f"{_name_attached(subnet)} {{ type {family.address}; {_elements(map(family.of, addresses))}}}"


def update_attached_subnets(node: NodePlan, attached: Mapping[str, tuple[str, ...]]) -> str:
    """Add and remove the rules of the subnets that get their first container here, or lose their last."""
    lines: list[str] = []
    for family in _of_node(node) if attached.keys() != node.attached.keys() else ():
        table = f"{family.name} swarm"
        new = _select_subnets(family, attached.keys() - node.attached.keys())
        gone = _select_subnets(family, node.attached.keys() - attached.keys())
        lines += [f"add set {table} {_declare_attached(family, subnet, attached[subnet])}" for subnet in new]
        for name, rules in _build_attached_chains(family, node, attached).items():
            lines += [f"flush chain {table} {name}", *(f"add rule {table} {name} {rule}" for rule in rules)]
        lines += [f"delete set {table} {_name_attached(subnet)}" for subnet in gone]
    return "\n".join(lines)


def update_attached(node: NodePlan, attached: Mapping[str, tuple[str, ...]]) -> list[RuleUpdate]:
    """Update the containers of the subnets that keep their rules."""
    changed = [subnet for subnet, here in attached.items() if node.attached.get(subnet, here) != here]
    updates = []
    for family in _of_node(node):
        for subnet in _select_subnets(family, changed):
            had, has = (set(map(family.of, one[subnet])) for one in (node.attached, attached))
            updates += _update_set(family, _name_attached(subnet), sorted(has - had), sorted(had - has))
    return updates


def update_nodes(node: NodePlan, add: list[int], remove: list[int]) -> str:
    lines = []
    for family in _of_node(node):
        for name, elements in (("nodes", _peer_elements), ("zones", _zone_elements))[
            : 2 if node.zones else 1
        ]:
            lines += _members(family, name, elements(node.underlay, add), elements(node.underlay, remove))
    return "\n".join(lines)


def update_kept(node: NodePlan, name: str, add: tuple[str, ...], remove: tuple[str, ...]) -> list[RuleUpdate]:
    """``name``: of the set in ov-node, ``internal``, ``beside`` or ``unrestricted``."""
    updates = []
    for family in _of_node(node):
        updates += _update_set(family, name, map(family.of, add), map(family.of, remove))
    return updates


# --- the host


def _port_rule(family: _Family, group: PortGroup) -> str:
    # The host refuses other clients, and connections to other addresses.
    sources = group.allowed and allowed_clients.list_sources(group.allowed)
    at = "".join(
        f"{family.name} {field} {{ {', '.join(_select_subnets(family, subnets))} }} "
        for field, subnets in (("saddr", sources), ("daddr", group.addresses))
        if subnets
    )
    rule = f"{at}meta l4proto {group.protocol} dnat"
    if len(group.targets) == 1:
        (target,) = group.targets.values()
        kind = f"{family.name} addr . port " if len(group.backends) > 1 else ""
        return f"{rule} {kind}to {_spread(family, group.backends, target, by_source=group.by_source)}"
    rule += f" to {_spread(family, group.backends, by_source=group.by_source)}"
    if all(published == target for published, target in group.targets.items()):
        return rule
    pairs = ", ".join(f"{published} : {target}" for published, target in group.targets.items())
    return f"{rule} : {group.protocol} dport map {{ {pairs} }}"


def _list_port_elements(
    ports: Mapping[PortKey, PortPlan], groups: Mapping[str, PortGroup]
) -> dict[str, list[tuple[PortKey, str]]]:
    """The elements of the host's sets and maps of ports, by name."""
    return {
        "ports": [((g.protocol, n), chain) for chain, g in groups.items() for n in g.targets],
        "served": [((g.protocol, n), "") for g in groups.values() for n in g.targets],
        "closed": [(key, "") for key, port in ports.items() if not (port.backends or port.handover)],
        "spared": [(key, "") for key, port in ports.items() if port.spared],
    }


def _served(family: _Family, ports: Mapping[PortKey, PortPlan]) -> dict[PortKey, PortPlan]:
    """The ports that are published by this version of the protocol."""
    return {key: port for key, port in ports.items() if port.ipv6 or not family.subnets6}


def host_table(
    node: NodePlan, ports: dict[PortKey, PortPlan], gate: gate_rules.GateSettings | None = None
) -> str:
    """Rules in the host's own namespace: published ports, egress, and two filters.

    ``forward``: only connections through a published port may enter the node network from outside.
    ``input``: only current peers may send VXLAN packets; published ports without a backend refuse connections before the host's firewall sees them.
    """
    return "".join(_host_table(family, node, _served(family, ports), gate) for family in _of_node(node))


def _host_table(
    family: _Family, node: NodePlan, ports: dict[PortKey, PortPlan], gate: gate_rules.GateSettings | None
) -> str:
    groups = group_ports(ports)
    listed = _list_port_elements(ports, groups)
    elements = {name: [render_element(*element) for element in listed[name]] for name in listed}
    chains = "\n".join(f"  chain {name} {{ {_port_rule(family, group)}; }}" for name, group in groups.items())
    ip, own = family.name, family.of(node.host_address)
    if family.subnets6:
        local = "::1"
        # Link-local clients cannot be answered through a router, which this host is for its tasks.
        published = "ip6 saddr != fe80::/10 fib daddr type local meta l4proto . th dport vmap @ports"
        reached = (
            node.ipv6 is not None and node.ipv6.outside
        )  # else answers would get no further than this host
        peers, tunnels = "", ""
        alone = node.ipv6 is not None and node.ipv6.alone
        # Frames between the ports of a bridge may pass here, too.
        others = (
            f'iifname != "{HOST_LINK}" oifname != "{HOST_LINK}" meta iifkind . meta oifkind != {{ "bridge" . "bridge" }} drop'
            if alone
            else ""
        )
    else:
        local = "127.0.0.0/8"
        published, reached = "fib daddr type local meta l4proto . th dport vmap @ports", True
        peers = f"set peers {{ type ipv4_addr; {_elements(sorted(set(node.peers.values())))}}}"
        tunnels = f"udp dport {node.underlay.vxlan_port} ip saddr != @peers drop"
        others = ""
    return f"""{family.clear}table {ip} swarm {{
  map ports {{ type inet_proto . inet_service : verdict; {_elements(elements["ports"])}}}
  set served {{ type inet_proto . inet_service; {_elements(elements["served"])}}}
  set closed {{ type inet_proto . inet_service; {_elements(elements["closed"])}}}
  set spared {{ type inet_proto . inet_service; {_elements(elements["spared"])}}}
  {peers}
{chains}
  {gate_rules.build_chains(ip, gate) if gate is not None else ""}
  chain prerouting {{ type nat hook prerouting priority -105; policy accept;
    {ip} daddr {local} accept comment "from a neighbour; untranslated, the kernel drops it"
    {published if reached else ""}
  }}
  chain output {{ type nat hook output priority -105; policy accept;
    {ip} daddr {local} meta l4proto . th dport @spared accept comment "a program of this host's own listens there"
    {published}
  }}
  chain postrouting {{ type nat hook postrouting priority 95; policy accept;
    oifname "{HOST_LINK}" {ip} saddr {local} snat to {own} comment "localhost to a published port"
    oifname "{HOST_LINK}" {ip} saddr {family.part(str(node.subnet))} snat to {own} comment "a task to a published port"
    iifname "{HOST_LINK}" oifname != "{HOST_LINK}" {ip} saddr {family.part(node.underlay.node_network)} masquerade comment "egress"
  }}
  chain input {{ type filter hook input priority -10; policy accept;
    {tunnels}
    ct direction original meta l4proto . th dport @closed goto refuse
  }}
  chain refuse {{
    fib daddr type != local return
    {ip} daddr {local} meta l4proto . th dport @spared return
    meta l4proto tcp reject with tcp reset
    reject
  }}
  chain forward {{ type filter hook forward priority -10; policy accept;
    {others}
    oifname != "{HOST_LINK}" accept
    ct state established,related accept
    ct status dnat accept
    drop
  }}
}}
"""


def update_ports(
    old: dict[PortKey, PortPlan],
    put: dict[PortKey, PortPlan],
    remove: tuple[PortKey, ...],
    *,
    ipv6: bool = False,
) -> list[RuleUpdate]:
    """``old``: the ports in the tables as they are loaded now. ``ipv6``: there is a table for that."""
    removed = set(remove)
    before = {key: old[key] for key in (*put, *remove) if key in old}
    before |= select_alike(old, (*before.values(), *put.values()))
    after = {key: port for key, port in before.items() if key not in removed} | put
    return [
        update
        for family in ((_IPV4, _NODE_IPV6) if ipv6 else (_IPV4,))
        for update in _update_ports(family, _served(family, before), _served(family, after))
    ]


def _update_ports(
    family: _Family, old: dict[PortKey, PortPlan], new: dict[PortKey, PortPlan]
) -> Iterator[RuleUpdate]:
    had, has = group_ports(old), group_ports(new)
    for chain, group in has.items():
        if had.get(chain) != group:
            dnat = None
            if len(group.targets) == 1 and not (group.addresses or group.allowed):
                (target,) = group.targets.values()
                dnat = _build_dnat(family, group.backends, by_source=group.by_source)
                dnat = dnat._replace(protocol=group.protocol, port=target)
            yield PutChain(family.name, chain, _port_rule(family, group), dnat)
    before = _list_port_elements(old, had)
    for name, elements in _list_port_elements(new, has).items():
        was, now = set(before[name]), set(elements)
        for verb, changed in (("delete", was - now), ("add", now - was)):
            if changed:
                yield ChangeElements(family.name, name, verb, sorted(changed))
    for chain in sorted(had.keys() - has.keys()):
        yield DeleteChain(family.name, chain)


def update_peers(before: Iterable[str], after: Iterable[str]) -> str:
    had, has = set(before), set(after)
    return "\n".join(_members(_IPV4, "peers", sorted(has - had), sorted(had - has)))


NO_IPV6 = _NODE_IPV6.clear
"""Removes what only exists where there is IPv6, in the host and in ov-node."""


def no_table(*, ipv6: bool) -> str:
    """Removes the host's tables."""
    return _IPV4.clear + (_NODE_IPV6.clear if ipv6 else "")
