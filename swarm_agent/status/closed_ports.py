"""Finds the ports that a node's firewall closes although the user has not decided so. Pure."""

from __future__ import annotations

import functools
import ipaddress
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from swarm_agent.core.control.changes import AcceptedService
from swarm_agent.core.objects import ports
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL, PROXY_PORTS, is_proxy
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.ports import MOST_NAMED, PortKey
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import PortConfig
from swarm_agent.core.objects.stored.records import HostFirewall, Node, Service
from swarm_agent.core.store import View
from swarm_agent.shared import firewall_rules
from swarm_agent.shared.firewall_rules import CLOSED, DENIED, UNKNOWN, ClosedPorts, Firewall, InputRule
from swarm_agent.status.findings import Finding, finding


def find_problems(view: View, service: Service) -> Iterator[Finding]:
    """A port that other nodes may still serve is only worth a note: clients often reach a few hosts."""
    seen: Counter[str] = Counter()
    for (closed, what), nodes in _group_nodes(view, service).items():
        seen[closed.ports] += 1  # nodes with different firewalls need different commands
        names = sorted(node.description.hostname or node.id for node in nodes)
        more = f" and {len(names) - MOST_NAMED} more nodes" if len(names) > MOST_NAMED else ""
        ids = {node.id for node in nodes}
        has_others = any(n.id not in ids and n.status.state == NodeState.READY for n in view.nodes.all())
        ingress = (p.published_port for p in ports.of_service(service) if defaults.publish_mode(p) != "host")
        is_served_elsewhere = has_others and int(re.split("[-/]", closed.ports)[0]) in ingress
        yield finding(
            "PORT_CLOSED",
            names[0] if len(names) == 1 else "",
            f"port {closed.ports}" + (f" on {names[0]}" if seen[closed.ports] > 1 else ""),
            f"service {service.spec.name}: on {', '.join(names[:MOST_NAMED])}{more}, {what}",
            degree=len(names),
            severity="info" if is_served_elsewhere else None,
            service=service.spec.name or "",
            fix=firewall_rules.advise(closed),
        )


def list_warnings(view: View, service: Service) -> list[str]:
    return [f"{one.what}; {one.do}" for one in find_problems(view, service)]


def list_change_warnings(view: View, accepted: AcceptedService) -> list[str]:
    return list_warnings(view, accepted.service)


def describe_port(node: Node, port: PortKey) -> tuple[str, bool]:
    """Return what the node's firewall does with a port that is not open, and whether that is unintended."""
    record = node.description.firewall
    if record is not None and (record.is_obeyed or (is_proxy(node.spec.labels) and port[1] in PROXY_PORTS)):
        for closed, what in _find_closed(record, frozenset([port]), is_private=False):
            is_unintended = closed.access in (CLOSED, UNKNOWN)
            return f"{what}; {firewall_rules.advise(closed)}" if is_unintended else what, is_unintended
    return "", False


def describe_closed_sessions(view: View) -> str:
    """Name the managers whose firewall admits no node to the port of the sessions; "" if there are none.

    This only explains a lost node, because rules outside the firewall's listing may open the port.
    """
    grouped: dict[str, list[str]] = defaultdict(list)
    for node in view.nodes.by("has-firewall", key=True):
        record, port = node.description.firewall, node.rpc_addr.rpartition(":")[2]
        if record is None or node.role != "manager" or node.status.state != NodeState.READY or not port:
            continue
        for closed, what in _find_closed(record, frozenset([("tcp", int(port))]), is_private=True):
            if closed.access in (CLOSED, DENIED):
                grouped[what].append(node.description.hostname or node.id)
    return "; ".join(f"on {', '.join(sorted(grouped[what]))}, {what}" for what in sorted(grouped))


def _group_nodes(view: View, service: Service) -> dict[tuple[ClosedPorts, str], list[Node]]:
    """Return the nodes by the ports that they close, and by the description of that."""
    grouped: dict[tuple[ClosedPorts, str], list[Node]] = defaultdict(list)
    spec = service.spec
    if service.stopped_at or not (
        (spec.endpoint_spec and spec.endpoint_spec.ports) or HOSTS_LABEL in spec.labels
    ):
        return grouped
    nodes = sorted(view.nodes.by("has-firewall", key=True), key=lambda node: node.id)
    own: dict[str, list[PortConfig]] = defaultdict(list)
    for task in view.tasks.by("service", service.id) if nodes else ():
        if task.node_id and not task.status.state.terminal:
            own[task.node_id] += task.status.ports
    for node in nodes:
        record = node.description.firewall
        if record is None or node.status.state != NodeState.READY:
            continue
        served: dict[bool, set[PortKey]] = defaultdict(set)
        for port, is_private in _list_served(service, node, own, is_obeyed=record.is_obeyed):
            served[is_private].add(port)
        for is_private, keys in served.items():
            for closed, what in _find_closed(record, frozenset(keys), is_private=is_private):
                if closed.access in (CLOSED, UNKNOWN):
                    grouped[closed, what].append(node)
    return grouped


def _list_served(
    service: Service, node: Node, own: Mapping[str, list[PortConfig]], *, is_obeyed: bool
) -> Iterator[tuple[PortKey, bool]]:
    """Yield the ports at which outside clients reach the service there, and whether they are for some only.

    ``own``: the nodes that have its tasks, each with their ports in host mode.
    """
    if HOSTS_LABEL in service.spec.labels and is_proxy(node.spec.labels):
        yield from ((("tcp", number), False) for number in PROXY_PORTS)
    if not is_obeyed:  # the proxy is a program of the host, so it never bypasses the firewall
        return
    chosen, table = options(service.spec.labels), ports.map_addresses(service.spec)
    placement = service.spec.task_template and service.spec.task_template.placement
    # Before the first task is placed, a port in host mode may come to any node that can get one.
    may_run = node.id in own if own else node_matches((placement and placement.constraints) or (), node)
    published = [*own.get(node.id, ())]
    published += (p for p in ports.of_service(service) if may_run or defaults.publish_mode(p) != "host")
    for port in published:
        subnets = ports.find_addresses(table, port)
        if subnets is not None and (not subnets or _has_address(node, subnets)):
            key = defaults.protocol(port), port.published_port or 0
            yield key, bool(subnets or chosen.publish_allow)


def _has_address(node: Node, subnets: Sequence[str]) -> bool:
    """Whether other hosts can reach the node in one of the subnets. Nodes report no IPv6 addresses."""
    own = [ipaddress.ip_address(address) for address in node.description.addresses]
    networks = (network for network in map(ipaddress.ip_network, subnets) if not network.is_loopback)
    return any(network.prefixlen == 0 or any(one in network for one in own) for network in networks)


@functools.lru_cache(maxsize=1024)
def _find_closed(
    record: HostFirewall, keys: frozenset[PortKey], *, is_private: bool
) -> tuple[tuple[ClosedPorts, str], ...]:
    rules = tuple(InputRule(**msgspec.structs.asdict(rule)) for rule in record.rules)
    firewall = Firewall(record.name, rules, record.zones or ("",), record.has_ipv6, record.error)
    found = firewall_rules.find_closed(firewall, keys, is_private=is_private)
    return tuple((closed, firewall_rules.describe(firewall, closed)) for closed in found)
