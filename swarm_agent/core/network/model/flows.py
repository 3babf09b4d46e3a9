"""Decides which tracked connections to delete. Pure; ``kernel.conntrack`` reads and deletes them."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from typing import NamedTuple

from swarm_agent.core.network.model.allowed_clients import is_admitted
from swarm_agent.core.network.model.changes import Cut
from swarm_agent.core.network.model.contract import PortKey
from swarm_agent.core.network.model.plan import NodePlan, OverlayPlan, PortPlan


class TrackedFlow(NamedTuple):
    """A tracked connection. Addresses of the swarm's networks are in their IPv4 form, as in a plan."""

    protocol: str
    destination: str
    port: int
    backend: str  # the destination after DNAT; "" if it was not translated
    backend_port: int
    client: str = ""


FlowFilter = Callable[[TrackedFlow], bool]


def match_cuts(cuts: Sequence[Cut]) -> FlowFilter:
    """Match the flows that any of the cuts names, and all TCP flows from or to a vanished task."""
    lists = {(cut.protocol, cut.port, cut.backend): cut.allowed for cut in cuts if cut.allowed is not None}
    cuts = [cut for cut in cuts if cut.allowed is None]
    vanished = _list_vanished(cuts)
    keys = {(cut.protocol, cut.vip or cut.port or "", cut.backend) for cut in cuts}
    # A virtual IP serves SCTP as it does TCP.
    keys |= {("sctp", cut.vip, cut.backend) for cut in cuts if not cut.port and cut.protocol == "tcp"}

    def matches(flow: TrackedFlow) -> bool:
        if flow.protocol == "tcp" and not vanished.isdisjoint(
            (flow.client, flow.backend or flow.destination)
        ):
            return True
        allowed = lists.get((flow.protocol, flow.port, flow.backend))
        if allowed is not None and is_admitted(allowed, flow.client) != bool(flow.backend):
            return True
        return any(
            (flow.protocol, frontend, backend) in keys
            for frontend in (flow.destination, flow.port, "")
            for backend in (flow.backend, "")
        )

    return matches


def _list_vanished(cuts: Sequence[Cut]) -> set[str]:
    return {cut.backend for cut in cuts if cut.backend and not cut.vip and not cut.port}


def find_stranded(cuts: Sequence[Cut], flows: Iterable[TrackedFlow]) -> dict[str, set[str]]:
    """Return the containers whose sockets name a vanished task itself: its addresses, by theirs.

    These are its direct clients, and the servers that it was connected to.
    """
    vanished, stranded = _list_vanished(cuts), dict[str, set[str]]()
    for flow in flows:
        if flow.client in vanished:
            stranded.setdefault(flow.backend or flow.destination, set()).add(flow.client)
        elif not flow.backend and flow.destination in vanished:
            stranded.setdefault(flow.client, set()).add(flow.destination)
    return stranded


def match_draining_ports(ports: Mapping[PortKey, PortPlan]) -> FlowFilter:
    """Match the host's flows to tasks that get no new connections."""
    draining = {(*key, backend) for key, port in ports.items() for backend in port.draining}
    return lambda flow: (flow.protocol, flow.port, flow.backend) in draining


def match_draining_vips(overlay: OverlayPlan) -> FlowFilter:
    """Match an overlay's flows to tasks that get no new connections."""
    return lambda flow: bool(flow.backend) and flow.backend not in overlay.vips.get(flow.destination, ())


def match_stale_ports(node: NodePlan, ports: Mapping[PortKey, PortPlan]) -> FlowFilter:
    """Match the host's flows that contradict the plan, for when the previous plan is unknown."""
    network = ipaddress.ip_network(node.underlay.node_network)

    @cache
    def is_task(address: str) -> bool:
        return ipaddress.ip_address(address) in network

    def is_stale(flow: TrackedFlow) -> bool:
        port = ports.get((flow.protocol, flow.port))
        if not flow.backend:
            return flow.protocol == "udp" and port is not None and bool(port.backends)
        if not is_task(flow.backend):
            return False  # another program's DNAT
        if port is None or port.target != flow.backend_port or not is_admitted(port.allowed, flow.client):
            return True
        is_draining = flow.protocol != "udp" and flow.backend in port.draining
        return not is_draining and flow.backend not in port.backends

    return is_stale


def match_stale_vips(overlay: OverlayPlan) -> FlowFilter:
    """Match an overlay's flows that contradict the plan, for when the previous plan is unknown."""
    present = {*overlay.locals, *overlay.remotes}

    def is_stale(flow: TrackedFlow) -> bool:
        backends = overlay.vips.get(flow.destination)
        if not flow.backend:
            return flow.protocol == "udp" and bool(backends)
        return backends is None or flow.backend not in (backends if flow.protocol == "udp" else present)

    return is_stale
