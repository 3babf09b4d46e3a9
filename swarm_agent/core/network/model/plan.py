"""Decides what a node's network should be: turns the manager's view into a plan.

Owns every decision of the data path: which tasks are backends, which entries each host needs, which names lead where. Pure: no I/O, no clock, no
randomness; the same view gives the same plan. ``changes`` compares two plans; ``links``, ``rules`` and ``nft`` apply them to the kernel.

Invariant: plans hold sorted tuples and plain dicts with natural keys, so they can be compared by value.
"""

from __future__ import annotations

import functools
import ipaddress
from collections.abc import Iterable, Mapping

import msgspec
from msgspec import Struct

from swarm_agent.core.network.model.contract import (
    HOST_LINK,
    NODE_NETNS,
    Endpoint,
    LocalNetwork,
    NetworkView,
    Overlay,
    PortKey,
    StackService,
    TaskAddress,
    VirtualIP,
    netns_of,
)
from swarm_agent.core.network.model.metadata import derive_mac
from swarm_agent.core.network.model.names import collect_names
from swarm_agent.core.network.model.reserved import list_reserved
from swarm_agent.core.objects.ipv6 import NODE_SUBNET, SMALLEST_IPV6_MTU, Subnets6, ipv6_of
from swarm_agent.core.objects.labels.handover import STANDBY, select_state
from swarm_agent.core.objects.spec.local_networks import BRIDGE
from swarm_agent.core.objects.stored.records import NetworkSubnet, ipv6_subnets
from swarm_agent.core.objects.underlay import (
    VXLAN_OVERHEAD,
    VXLAN_PORT,
    Underlay,
    encrypted_mtu,
)


class Kernel(Struct, frozen=True):
    """What this host's kernel can do beyond the basics. ``hashing``: choose a backend by the client's address; ``zones``: track connections by the host
    they come from; ``ipv6``: filter and translate IPv6 packets, too."""

    hashing: bool = True
    zones: bool = True
    ipv6: bool = True
    nflog: bool = True  # report unanswered traffic
    ttl_rewriting: bool = True
    source_guard: bool = False  # it can enforce that, and the host is configured to


class HostIPv6(Struct, frozen=True):
    """``outside``: this host has an IPv6 address of its own, so that clients reach it there and its tasks reach others. ``alone``: it forwards IPv6
    packets only because the swarm needs it, so it must not forward any others. ``loopback``: it has the address ::1."""

    outside: bool = False
    alone: bool = False
    loopback: bool = True

    @classmethod
    def of(cls, *, address: bool, router: bool, allowed: bool, loopback: bool = True) -> HostIPv6:
        """``address``: the host has one; ``router``: it forwards IPv6 packets for others; ``allowed``: it may do so for the swarm."""
        outside = address and (router or allowed)
        return cls(outside, alone=outside and not router, loopback=loopback)


class OverlayPlan(Struct, frozen=True):
    """One overlay on this host. ``remotes``: address -> tunnel endpoint; ``vips``: virtual IP -> backends, in order."""

    network_id: str
    vni: int
    subnets: tuple[NetworkSubnet, ...]
    mtu: int
    data_addr: str  # this host's end of the tunnels
    remotes: dict[str, str]
    locals: tuple[str, ...]
    vips: dict[str, tuple[str, ...]]
    internal: bool = False
    vxlan_port: int = VXLAN_PORT
    by_source: tuple[str, ...] = ()  # virtual IPs at which the client's address decides
    lacks_ipv6: str = ""  # why it has no IPv6 on this host, though the network does
    encrypted: bool = False
    guarded: bool = False  # as ``Kernel.source_guard``
    sources: dict[str, str] = {}  # address of a single replica -> the virtual IP that its servers see

    @property
    def netns(self) -> str:
        return netns_of(self.network_id)

    @property
    def shape(self) -> tuple[object, ...]:
        """The parameters of the links; if one changes, all links are checked."""
        return (self.vni, self.subnets, self.mtu, self.data_addr, self.vxlan_port, self.encrypted)

    @property
    def subnets6(self) -> Subnets6:
        """Each address has its counterpart there (``objects.ipv6``)."""
        return ipv6_subnets(self.subnets)


class WireGuardPeer(Struct, frozen=True):
    """``address``: the only one that it may send from, and to which packets for it go."""

    endpoint: str  # IPv4 address
    port: int
    address: str


class EncryptionPlan(Struct, frozen=True):
    """The way out of the tunnels of encrypted networks. ``key``: this host's public key, as the others know it; ``address``: its end of the tunnels;
    ``peers``: by public key, the hosts that it shares such a network with."""

    key: bytes
    address: str
    mtu: int
    peers: dict[bytes, WireGuardPeer]
    on_trial: dict[bytes, int] = {}  # while encryption is pending, each peer's number
    unused: frozenset[bytes] = frozenset()  # peers that are only on trial


class NodePlan(Struct, frozen=True):
    """The routed node network. ``peers``: number -> data address; ``internal``: tasks of this host that may only answer on it."""

    number: int
    data_addr: str
    mtu: int
    peers: dict[int, str]
    internal: tuple[str, ...] = ()
    beside: tuple[str, ...] = ()  # containers whose DNS queries, to whatever server, are answered here
    zones: bool = True  # as in ``Kernel``
    underlay: Underlay = Underlay()
    ipv6: HostIPv6 | None = None  # None: this host has none
    encrypted: bool = False
    attached: dict[str, tuple[str, ...]] = {}  # subnet of an overlay -> node addresses of its containers here
    guarded: bool = False  # as ``Kernel.source_guard``
    # Only these reach a metadata service, because a container may outlive its entry in the view.
    unrestricted: tuple[str, ...] = ()
    ttl_rewriting: bool = True  # as in ``Kernel``

    @property
    def shape(self) -> tuple[object, ...]:
        return (self.number, self.data_addr, self.mtu, self.underlay, self.ipv6, self.encrypted)

    def tunnel_ends(self, peers: Mapping[int, str]) -> dict[int, str]:
        """Where the node network's packets for these hosts are sent, by number."""
        return {
            number: self.underlay.host_address(number) if self.encrypted else end
            for number, end in peers.items()
        }

    @property
    def subnet(self) -> ipaddress.IPv4Network:
        return self.underlay.subnet(self.number)

    @property
    def gateway(self) -> str:
        return self.underlay.gateway(self.number)

    @property
    def gateway6(self) -> str:
        return ipv6_of(NODE_SUBNET, self.gateway) if self.ipv6 is not None else ""

    @property
    def host_address(self) -> str:
        return self.underlay.host_address(self.number)


class PortPlan(Struct, frozen=True):
    """``spared``: at loopback addresses, the port still reaches a program of this host. ``addresses``: subnets; the port is served only at this host's
    addresses in them, or at all if there are none. ``ipv6``: also at its IPv6 addresses."""

    target: int
    backends: tuple[str, ...]
    draining: tuple[str, ...] = ()
    spared: bool = False
    by_source: bool = False
    addresses: tuple[str, ...] = ()
    ipv6: bool = False
    handover: str = ""  # if set, the port is shared with a Docker Swarm, and neither refused nor bound
    allowed: tuple[str, ...] = ()  # see ``allowed_clients``


class Left(Struct, frozen=True):
    """Published ports that are left to programs of this host, either completely or only at loopback addresses (``spared``)."""

    not_taken: frozenset[PortKey] = frozenset()
    spared: frozenset[PortKey] = frozenset()


class Guards(Struct, frozen=True):
    """What containers must not reach. ``inner``: the host's links with containers behind them."""

    inner: tuple[str, ...]
    members: tuple[str, ...]
    ports: tuple[int, ...]
    vxlan_port: int = VXLAN_PORT
    wireguard_ports: tuple[int, ...] = ()  # of the peers
    nflog: bool = True  # as in ``Kernel``
    reserved: tuple[str, ...] = ()  # ranges of addresses that are not routed out of the host
    # MACs of the tasks on the default bridge that reach a metadata service; None: all do
    unrestricted: tuple[str, ...] | None = None


class Names(Struct, frozen=True):
    """Names of one network, lower case; ``pointers``: address -> name."""

    name: str
    names: dict[str, tuple[str, ...]]
    pointers: dict[str, str]
    subnets6: Subnets6 = ()


class LocalTask(Struct, frozen=True):
    """A task of this host, as the name server knows it. ``internal``: all its networks are, so it reaches nothing beyond them."""

    task_id: str
    address: str
    networks: tuple[str, ...]
    servers: tuple[str, ...]
    internal: bool = False
    beside: bool = False
    restricted: bool = False
    stack: str = ""


_ABLE = Kernel()
_INSIDE = HostIPv6()


class Plan(Struct, frozen=True):
    node: NodePlan | None = None
    overlays: dict[str, OverlayPlan] = {}
    ports: dict[PortKey, PortPlan] = {}
    names: dict[str, Names] = {}
    tasks: dict[str, LocalTask] = {}
    guards: Guards | None = None
    local_networks: dict[str, LocalNetwork] = {}  # the engine makes each when a task needs it
    encryption: EncryptionPlan | None = None  # None: nothing here is encrypted


def plan(
    view: NetworkView,
    bridges: Iterable[str] = (),
    ports: Iterable[int] = (),
    left: Left | None = None,
    internal: Mapping[str, str] | None = None,
    beside: Mapping[str, str] | None = None,
    kernel: Kernel = _ABLE,
    ipv6: HostIPv6 = _INSIDE,
    planned: tuple[dict[str, OverlayPlan], dict[str, Names]] | None = None,
) -> Plan:
    """What this node's network should be. Raises ``ValueError`` for an invalid view.

    ``bridges``: the engine's bridges on this host; ``ports``: the control ports in this host's configuration; ``left``: published ports that are left
    to programs of this host; ``internal``: node addresses by task id of containers on internal networks alone. They stay kept in until they are gone,
    whatever the view still says of them: a network may be removed while its last containers stop. ``beside``: likewise of containers that have other
    networks, too. ``planned``: the result of ``plan_networks``, if the caller has it.
    """
    view.underlay.subnet(view.number)
    peers = {peer.number: peer.data_addr for peer in view.peers if peer.number != view.number}
    for number in peers:
        view.underlay.subnet(number)
    overlays, names = planned or plan_networks(view, kernel)
    encrypted = {overlay.network_id for overlay in view.overlays if overlay.encrypted}
    netns = [o.netns for o in overlays.values()]
    if len(set(netns)) != len(netns) or NODE_NETNS in netns:
        raise ValueError(
            "two networks of this node would share a namespace: their ids start with the same 12 characters"
        )

    kept_in = dict(internal or {})
    local_networks = {network.network_id: network for network in view.local_networks}
    networks: dict[str, OverlayPlan | LocalNetwork] = {**overlays, **local_networks}
    tasks = {
        task.task_id: plan_task(task, networks, kept_in, beside=task.task_id in (beside or {}))
        for task in view.local
    }
    kept_in |= {task.task_id: task.address for task in tasks.values() if task.internal}
    return Plan(
        node=NodePlan(
            view.number,
            view.data_addr,
            _mtu(view, encrypted=view.encrypted),
            peers,
            internal=in_order(set(kept_in.values())),
            beside=in_order(set((beside or {}).values())),
            zones=kernel.zones,
            ttl_rewriting=kernel.ttl_rewriting,
            underlay=view.underlay,
            ipv6=ipv6 if _has_ipv6(view, kernel) else None,
            encrypted=view.encrypted,
            attached=_group_by_subnet(view),
            guarded=kernel.source_guard,
            unrestricted=in_order([task.address for task in view.local if _reaches_metadata(view, task)]),
        ),
        encryption=plan_encryption(view, {e.node_id for e in view.endpoints if e.network_id in encrypted}),
        overlays=overlays,
        ports=plan_ports(view, left or Left(), kernel),
        names=names,
        tasks=tasks,
        guards=_guards(view, bridges, ports, kernel),
        local_networks=local_networks,
    )


def _reaches_metadata(view: NetworkView, task: TaskAddress) -> bool:
    if view.metadata_tasks is None:
        return not task.restricted
    return task.attached or task.task_id in view.metadata_tasks


def _list_unrestricted_macs(view: NetworkView) -> tuple[str, ...] | None:
    if view.metadata_tasks is None:
        return None
    on_bridge = set(view.metadata_tasks).difference(task.task_id for task in view.local)
    return tuple(sorted(set(map(derive_mac, on_bridge))))


def plan_networks(view: NetworkView, kernel: Kernel) -> tuple[dict[str, OverlayPlan], dict[str, Names]]:
    """The ``overlays`` and ``names`` of a plan."""
    if not kernel.hashing:
        view = _in_turn(view)
    nodes = {endpoint.node_id for endpoint in view.endpoints}
    peers = [peer for peer in view.peers if peer.node_id in nodes]
    tunnel_ends = {peer.node_id: peer.data_addr for peer in peers}
    encrypting = peers if any(overlay.encrypted for overlay in view.overlays) else []
    encrypted_ends = {peer.node_id: view.underlay.host_address(peer.number) for peer in encrypting}

    endpoints: dict[str, list[Endpoint]] = {overlay.network_id: [] for overlay in view.overlays}
    endpoints |= {local.network_id: [] for local in view.local_networks}
    # Sorted, so that the same entry wins if two have one address.
    for endpoint in sorted(view.endpoints, key=lambda e: e.task_id):
        if endpoint.network_id in endpoints:
            endpoints[endpoint.network_id].append(endpoint)
    vips: dict[str, list[VirtualIP]] = {overlay.network_id: [] for overlay in view.overlays}
    for vip in sorted(view.vips, key=lambda v: v.service_id):
        if vip.network_id in vips:
            vips[vip.network_id].append(vip)
    services: dict[str, list[StackService]] = {network_id: [] for network_id in endpoints}
    for service in view.services:
        if service.network_id in services:
            services[service.network_id].append(service)

    overlays = {}
    names = {}
    for overlay in view.overlays:
        here, virtual = endpoints[overlay.network_id], vips[overlay.network_id]
        overlays[overlay.network_id] = _overlay_plan(
            view,
            overlay,
            here,
            virtual,
            encrypted_ends if overlay.encrypted else tunnel_ends,
            kernel,
        )
        names[overlay.network_id] = _names(
            overlay.name, ipv6_subnets(overlay.subnets), here, virtual, services[overlay.network_id]
        )
    for local in view.local_networks:
        reached = [
            endpoint
            for endpoint in endpoints[local.network_id]
            if local.driver != BRIDGE or endpoint.node_id == view.node_id
        ]
        names[local.network_id] = _names(local.name, (), reached, [], services[local.network_id])
    return overlays, names


def plan_ports(view: NetworkView, left: Left, kernel: Kernel) -> dict[PortKey, PortPlan]:
    """The ``ports`` of a plan."""
    if not kernel.hashing:
        view = _in_turn(view)
    return _taken(_ports(view, view.underlay.subnet(view.number), ipv6=_has_ipv6(view, kernel)), left)


def _has_ipv6(view: NetworkView, kernel: Kernel) -> bool:
    return kernel.ipv6 and _mtu(view, encrypted=view.encrypted) >= SMALLEST_IPV6_MTU


def _group_by_subnet(view: NetworkView) -> dict[str, tuple[str, ...]]:
    addresses: dict[str, list[str]] = {}
    for task in view.local:
        for network_id in task.networks:
            addresses.setdefault(network_id, []).append(task.address)
    found: dict[str, tuple[str, ...]] = {}
    for overlay in view.overlays:
        if here := in_order(addresses.get(overlay.network_id, [])):
            found |= {
                subnet: here for one in overlay.subnets for subnet in (one.subnet, one.subnet6) if subnet
            }
    return found


def _mtu(view: NetworkView, *, encrypted: bool) -> int:
    return encrypted_mtu(view.mtu) if encrypted else view.mtu


def _choose_mtu(view: NetworkView, overlay: Overlay) -> int:
    """A stated MTU leaves room for encryption too, because a virtual IP passes on no path MTU errors."""
    if overlay.mtu and overlay.encrypted:
        return min(overlay.mtu, encrypted_mtu(max(overlay.mtu, view.mtu)))
    return overlay.mtu or _mtu(view, encrypted=overlay.encrypted)


def plan_encryption(view: NetworkView, sharing: set[str]) -> EncryptionPlan | None:
    """``sharing``: ids of the nodes with endpoints on encrypted overlays.

    A host without WireGuard gets a plan too: its tunnels then lead nowhere, instead of staying in plain text.
    """
    is_needed = view.encrypted or any(overlay.encrypted for overlay in view.overlays)
    is_on_trial = view.is_encryption_pending and bool(view.tunnel_key)
    if not (is_needed or is_on_trial):
        return None
    able = [peer for peer in view.peers if peer.tunnel_key and peer.number != view.number]
    used = {peer.tunnel_key for peer in able if view.encrypted or peer.node_id in sharing}
    on_trial = {peer.tunnel_key: peer.number for peer in able if is_on_trial}
    mtus = [_choose_mtu(view, overlay) for overlay in view.overlays if overlay.encrypted]
    return EncryptionPlan(
        key=view.tunnel_key,
        address=view.underlay.host_address(view.number),
        mtu=max((encrypted_mtu(view.mtu), *mtus)) + VXLAN_OVERHEAD,
        peers={
            peer.tunnel_key: WireGuardPeer(
                peer.data_addr, peer.tunnel_port, view.underlay.host_address(peer.number)
            )
            for peer in able
            if is_on_trial or peer.tunnel_key in used
        },
        on_trial=on_trial,
        unused=frozenset(on_trial.keys() - used),
    )


def _in_turn(view: NetworkView) -> NetworkView:
    """The view with all services balanced by round robin."""
    replace = msgspec.structs.replace
    return replace(
        view,
        vips=tuple(replace(vip, by_source=False) for vip in view.vips),
        ports=tuple(replace(port, by_source=False) for port in view.ports),
    )


def plan_task(
    task: TaskAddress,
    networks: Mapping[str, OverlayPlan | LocalNetwork],
    kept_in: Mapping[str, str],
    *,
    beside: bool,
) -> LocalTask:
    """``networks``: at least those of the task that are on this host."""
    known = [networks[network_id] for network_id in task.networks if network_id in networks]
    internal = bool(known) and len(known) == len(task.networks) and all(o.internal for o in known)
    internal = task.isolated or (not beside and (internal or task.task_id in kept_in))
    return LocalTask(
        task.task_id, task.address, task.networks, task.servers, internal, beside, task.restricted, task.stack
    )


def _guards(view: NetworkView, bridges: Iterable[str], ports: Iterable[int], kernel: Kernel) -> Guards:
    addresses = {view.data_addr, *(peer.data_addr for peer in view.peers), *view.members}
    members = in_order({address for address in addresses if is_ipv4(address)})
    return Guards(
        inner=tuple(sorted({HOST_LINK, *bridges})),
        members=members,
        ports=tuple(sorted({*ports, *view.control_ports})),
        vxlan_port=view.underlay.vxlan_port,
        wireguard_ports=tuple(sorted({p.tunnel_port for p in view.peers if 0 < p.tunnel_port < 1 << 16})),
        nflog=kernel.nflog,
        reserved=list_reserved(view, members),
        unrestricted=_list_unrestricted_macs(view),
    )


def is_ipv4(address: str) -> bool:
    try:
        ipaddress.IPv4Address(address)
    except ValueError:
        return False
    return True


def _overlay_plan(
    view: NetworkView,
    overlay: Overlay,
    endpoints: list[Endpoint],
    vips: list[VirtualIP],
    tunnel_ends: dict[str, str],
    kernel: Kernel,
) -> OverlayPlan:
    remotes, local = {}, []
    backends: dict[str, list[str]] = {}
    starting: dict[str, list[str]] = {}
    for endpoint in endpoints:
        if endpoint.node_id == view.node_id:
            local.append(endpoint.address)
        elif endpoint.node_id in tunnel_ends:
            remotes[endpoint.address] = tunnel_ends[endpoint.node_id]
        else:
            continue  # its node is not among the peers: unreachable, so not a backend
        if endpoint.ready or endpoint.starting:
            group = backends if endpoint.ready else starting
            group.setdefault(endpoint.service_id, []).append(endpoint.address)
    backends = starting | backends
    mtu, subnets = _choose_mtu(view, overlay), overlay.subnets
    lacks = ""
    if ipv6_subnets(subnets) and not kernel.ipv6:
        lacks = (
            "and this host's kernel has none: enable IPv6, or keep the tasks of this network off this node"
        )
    elif ipv6_subnets(subnets) and mtu < SMALLEST_IPV6_MTU:
        lacks = (
            f"which needs packets of {SMALLEST_IPV6_MTU} bytes, but the tunnel between the hosts carries "
            f"only {mtu}"
        )
    if lacks:
        subnets = tuple(msgspec.structs.replace(one, subnet6="", gateway6="") for one in subnets)
    return OverlayPlan(
        network_id=overlay.network_id,
        vni=overlay.vni,
        subnets=subnets,
        mtu=mtu,
        data_addr=view.underlay.host_address(view.number) if overlay.encrypted else view.data_addr,
        remotes=remotes,
        locals=in_order(local),
        internal=overlay.internal,
        vxlan_port=view.underlay.vxlan_port,
        vips={vip.address: rotate(in_order(backends.get(vip.service_id, [])), view.number) for vip in vips},
        by_source=in_order([vip.address for vip in vips if vip.by_source]),
        lacks_ipv6=lacks,
        encrypted=overlay.encrypted,
        guarded=kernel.source_guard,
        sources={one.address: one.service_address for one in endpoints if one.service_address},
    )


def _taken(ports: dict[PortKey, PortPlan], left: Left) -> dict[PortKey, PortPlan]:
    return {
        key: msgspec.structs.replace(port, spared=key in left.spared)
        for key, port in ports.items()
        if key not in left.not_taken
    }


def port_plan(view: NetworkView, key: PortKey) -> PortPlan | None:
    """What the node does with a published port, if no program of the host holds it and the kernel has all it needs; None: nothing."""
    return _ports(view, view.underlay.subnet(view.number), ipv6=True).get(key)


def _ports(view: NetworkView, own: ipaddress.IPv4Network, *, ipv6: bool) -> dict[PortKey, PortPlan]:
    """``ipv6``: whether this host has it. Ports are served by IPv6 only where all hosts have it, since clients may be sent to tasks on any."""
    everywhere = ipv6 and all(peer.ipv6 for peer in view.peers)

    @functools.cache  # all ports of a range have the same backends
    def select(
        ready: tuple[str, ...], stopping: tuple[str, ...], mode: str, tasks: str
    ) -> tuple[tuple[str, ...], tuple[str, ...]]:
        backends, draining = set(ready), set(stopping) - set(ready)
        local = {address for address in backends if ipaddress.IPv4Address(address) in own}
        if mode == "host":
            backends = local
            draining = {address for address in draining if ipaddress.IPv4Address(address) in own}
        elif tasks == "local" or (tasks == "prefer-local" and local):
            draining |= backends - local  # they keep the connections they have
            backends = local
        return rotate(in_order(backends), view.number), in_order(draining)

    ports: dict[PortKey, PortPlan] = {}
    # Managers prevent two services on one port. If it happens anyway, the lowest service id wins on every host.
    for port in sorted(view.ports, key=lambda p: (p.service_id, p.protocol, p.published), reverse=True):
        state = select_state(port.handover, view.node_id)
        ready = () if state == STANDBY else port.backends
        addresses = port.allowed_at if port.allowed else port.addresses + port.addresses6
        ports[port.protocol, port.published] = PortPlan(
            port.target,
            *select(ready, port.draining if ready else port.draining + port.backends, port.mode, port.tasks),
            handover=state,
            by_source=port.by_source,
            addresses=addresses,
            ipv6=everywhere and (not addresses or ":" in addresses[-1]),
            allowed=port.allowed,
        )
    return ports


def _names(
    network: str,
    subnets6: Subnets6,
    endpoints: list[Endpoint],
    vips: list[VirtualIP],
    services: list[StackService],
) -> Names:
    pointers = {vip.address: f"{vip.service_name}.{network}" for vip in vips}
    pointers |= {endpoint.address: f"{endpoint.task_name}.{network}" for endpoint in endpoints}
    found = collect_names(endpoints, vips, services)
    return Names(network, {name: in_order(found[name]) for name in sorted(found)}, pointers, subnets6)


def in_order(addresses: list[str] | set[str]) -> tuple[str, ...]:
    return tuple(sorted(set(addresses), key=_split_address))


@functools.lru_cache(maxsize=1024)  # each change sorts the addresses of all tasks of this host
def _split_address(address: str) -> tuple[int, ...]:
    return tuple(map(int, address.split(".")))


def rotate(backends: tuple[str, ...], by: int) -> tuple[str, ...]:
    """Rotate the backends, by host, so that the hosts' first connections do not all go to the same backend."""
    if not backends:
        return ()
    at = by % len(backends)
    return backends[at:] + backends[:at]
