"""Follows a request from outside to a published port through the swarm, and says where it ends. Pure.

A client may connect to any node, so all of them are told, each with what it does itself: their reports are made from the rules that they have loaded.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from swarm_agent.core.objects import ports
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.examination import Examination, PortReport
from swarm_agent.core.objects.labels.options import Options, options
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import PortConfig
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View
from swarm_agent.core.store.uniqueness import all_subnets_of
from swarm_agent.diagnostics.findings.doctor import name
from swarm_agent.status import closed_ports

MOST_NAMED = 5  # tasks, in a sentence
Address = ipaddress.IPv4Address | ipaddress.IPv6Address


class Hop(NamedTuple):
    """``node``: the host name; "" for the whole swarm. ``ends``: whether requests end here that should go on."""

    node: str
    says: str
    ends: bool = False


class _Publication(NamedTuple):
    """A service's port. ``tasks``: those that can be behind it, by their address on the node network."""

    service: str
    mode: str
    target: int
    options: Options
    tasks: dict[str, Task]
    addresses: tuple[str, ...]


def trace(
    view: View, examined: Mapping[str, Examination], client: Address | None, port: PortKey
) -> Iterator[Hop]:
    """``examined``: by node id, with a report about this port; without nodes that did not answer. ``client``: None for any outside."""
    nodes = sorted(view.nodes.all(), key=lambda node: (name(node), node.id))
    reports = {node_id: found.port for node_id, found in examined.items() if found.port is not None}
    found = _publication(view, port)
    if found is None:
        yield Hop("", f"no service publishes port {_text(port)}", ends=True)
        for node in nodes:
            report = reports.get(node.id, PortReport())
            if report.holder or report.backends:
                yield Hop(name(node), f"{report.holder or 'a standalone container'} gets the request")
        return
    where = "each node that runs one of its tasks" if found.mode == "host" else "every node"
    yield Hop("", f"service {found.service} publishes port {_text(port)} on {where}")
    if client is not None:
        yield from _client(view, found, reports, client)
    for node in nodes:
        what, is_unintended = closed_ports.describe_port(node, port)
        if what:
            yield Hop(name(node), what, ends=is_unintended)
        yield from _arrival(view, found, node, examined.get(node.id))
    yield from _answers(view, found, port, reports)


def _text(port: PortKey) -> str:
    return f"{port[1]}/{port[0]}"


def _publication(view: View, port: PortKey) -> _Publication | None:
    for service in view.services.all():
        for one in (*ports.of_service(service), *_chosen_by_nodes(view, service)):
            if (defaults.protocol(one), one.published_port) == port:
                tasks = view.tasks.by("service", service.id)
                return _Publication(
                    service.spec.name or "",
                    defaults.publish_mode(one),
                    one.target_port or 0,
                    options(service.spec.labels),
                    {t.node_address: t for t in tasks if t.node_address and not t.status.state.terminal},
                    ports.find_addresses(ports.map_addresses(service.spec), one) or (),
                )
    return None


def _chosen_by_nodes(view: View, service: Service) -> Iterator[PortConfig]:
    """Host-mode ports for which the service states no number."""
    stated = (service.spec.endpoint_spec and service.spec.endpoint_spec.ports) or ()
    if all(one.published_port for one in stated):
        return
    for task in view.tasks.by("service", service.id):
        if not task.status.state.terminal:
            yield from task.status.ports


def _client(
    view: View, found: _Publication, reports: Mapping[str, PortReport], client: Address
) -> Iterator[Hop]:
    """What is wrong with the client's address."""
    if client.version == 6 and not any(report.ipv6 for report in reports.values()):
        what = "the port is IPv4-only, because it is published on specific addresses or a host has no IPv6"
        yield Hop("", what, ends=True)
    if view.cluster is not None and client in ipaddress.ip_network(view.cluster.underlay.node_network):
        yield Hop("", f"{client} is an address of the swarm's node network, not an external one", ends=True)
    network_ids = {one.network_id for task in found.tasks.values() for one in task.networks}
    for network in filter(None, map(view.networks.get, sorted(network_ids))):
        for subnet in all_subnets_of(network):
            if client in ipaddress.ip_network(subnet):
                what = (
                    f"responses to {client} are misrouted, because the tasks' network {network.spec.name} "
                    f"uses the subnet {subnet}. Move the service to a network with another subnet"
                )
                yield Hop("", what, ends=True)


def _arrival(view: View, found: _Publication, node: Node, examination: Examination | None) -> Iterator[Hop]:
    """What a node does with a request that arrives there."""
    host = name(node)
    if node.status.state == NodeState.DOWN:
        yield Hop(host, "is down: requests to it time out", ends=True)
        return
    report = examination.port if examination is not None else None
    if examination is None or report is None:
        yield Hop(host, "did not report its port status: systemctl status swarm-agent", ends=True)
        return
    if report.holder:
        yield Hop(host, f"{report.holder} is bound to the port and receives the request", ends=True)
        return
    for trouble in examination.troubles:
        if trouble.code == "FIREWALL_CLOSED":
            yield Hop(host, trouble.what, ends=True)
    if not report.backends:
        by_design = found.mode == "host" or found.options.publish_tasks == "local"
        what = "runs no ready task" if by_design else "has no ready backend"
        yield Hop(host, f"refuses the request: it {what}", ends=not by_design)
        return
    yield Hop(host, _passes_on(view, found, report))
    behind = {found.tasks[address].node_id for address in report.backends if address in found.tasks}
    for path in examination.paths:
        if path.node_id not in behind or (path.latency is not None and path.large):
            continue
        other = _host(view, path.node_id)
        what = (
            f"packets to tasks on {other} are lost"
            if path.latency is None
            else f"large packets to tasks on {other} are lost: connections open, but large transfers hang"
        )
        yield Hop(host, what, ends=True)


def _passes_on(view: View, found: _Publication, report: PortReport) -> str:
    number = len(report.backends)
    named = [_task(view, found, address) for address in sorted(report.backends)[:MOST_NAMED]]
    more = f" and {number - MOST_NAMED} more" if number > MOST_NAMED else ""
    how = ""
    if number > 1:
        how = ", by client IP" if found.options.balance == "source" else ", round-robin"
    addresses = found.addresses or found.options.publish_addresses
    only = f"; only at its addresses in {', '.join(addresses)}" if addresses else ""
    if allowed := found.options.publish_allow:
        only += f"; only for clients in {join_names(allowed, MOST_NAMED)}"
    return f"forwards the request to {', '.join(sorted(named))}{more}{how}{only}"


def _answers(
    view: View, found: _Publication, port: PortKey, reports: Mapping[str, PortReport]
) -> Iterator[Hop]:
    """Whether the tasks accept connections, as their own nodes have tried."""
    behind = {address for report in reports.values() for address in report.backends} & found.tasks.keys()
    if port[0] != "tcp":
        if behind:
            yield Hop(
                "",
                f"the tasks were not probed, because only tcp ports can be probed and this port is {port[0]}",
            )
        return
    good = 0
    for address in sorted(behind, key=lambda address: found.tasks[address].name):
        node_id = found.tasks[address].node_id
        report = reports.get(node_id, PortReport())
        why = report.answers.get(address)
        if why:
            detail = report.listeners.get(address) or f"it must listen on 0.0.0.0:{found.target}"
            what = f"{_task(view, found, address)} is unreachable on port {found.target}: {why}; {detail}"
            yield Hop(_host(view, node_id), what, ends=True)
        good += why == ""
    if good:
        yield Hop("", f"{good} of {len(behind)} tasks accept connections on port {found.target}")


def _task(view: View, found: _Publication, address: str) -> str:
    task = found.tasks.get(address)
    if task is None:
        return address
    host = _host(view, task.node_id)
    return f"{task.service_name}.{task.slot} on {host}" if task.slot else f"{task.service_name} on {host}"


def _host(view: View, node_id: str) -> str:
    node = view.nodes.get(node_id)
    return name(node) if node is not None else node_id
