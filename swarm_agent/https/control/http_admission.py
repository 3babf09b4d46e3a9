"""Checks of routes against other services, against published ports, and against encrypted networks."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from ipaddress import ip_address, ip_network

from swarm_agent.core.control.admission import build_conflict, check_routes, describe_user
from swarm_agent.core.control.changes import AcceptedService
from swarm_agent.core.objects import ports
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import Conflict, FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.labels import encryption
from swarm_agent.core.objects.labels.http_routes import (
    HOSTS_LABEL,
    PROXY_LABEL,
    PROXY_PORTS,
    find_bypass,
    is_internal,
    is_proxy,
    is_wildcard,
    list_certificate_labels,
    list_claims,
    list_secrets,
)
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.certificate_records import ISSUERS_ID, CertificateIssuers, TrustedFronts
from swarm_agent.core.objects.stored.records import Content, Node, Service
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import describe_outsider
from swarm_agent.https.certificates.sources import find_dns_source
from swarm_agent.https.control.route_secrets import find_secret, list_password_errors, protects_route


def check_service(view: View, service: Service) -> None:
    """Raise InvalidSpec if the service, as it would be stored, conflicts with a route or a proxy host."""
    stored = view.services.get(service.id)
    check_routes(view, service)  # a taken route is the better explanation for the conflicts below
    _check_certificate_source(view, service)
    for label, error in list_password_errors(view, service):
        if stored is None or stored.spec.labels.get(label) != service.spec.labels[label]:
            name = list_secrets(service.spec.labels, "auth")[label]
            missing = () if find_secret(view, service, name) else (Conflict("missing", "secret", name),)
            raise InvalidSpec(f"label {label}: {error}", f"Labels['{label}']").with_conflicts(*missing)
    if added := _list_proxy_ports(service) - _list_proxy_ports(stored):
        proxy = next((node for node in view.nodes.all() if is_proxy(node.spec.labels)), None)
        if proxy is not None:
            raise InvalidSpec(
                f"port {min(added)}/tcp is used by the reverse proxy on node {_name(proxy)}: set the label "
                f"{HOSTS_LABEL} instead, publish another port, or use host mode on other nodes",
                "EndpointSpec.Ports",
            )


def _list_other_certificates(view: View, service: Service) -> Iterator[tuple[str, Service, str]]:
    """Yield each host name for which another service has another certificate, with that service and value."""
    for host, label in list_certificate_labels(service.spec.labels).items():
        source = service.spec.labels[label]
        for other in view.services.by("http-host", host):
            their_label = list_certificate_labels(other.spec.labels).get(host)
            theirs = other.spec.labels[their_label] if their_label else source
            if other.id != service.id and theirs != source:
                yield host, other, theirs


def _check_certificate_source(view: View, service: Service) -> None:
    """Services that share a host name share its certificate."""
    for host, other, theirs in _list_other_certificates(view, service):
        label = list_certificate_labels(service.spec.labels)[host]
        is_hidden = describe_outsider(view, service.spec.labels, other)
        value = "another value" if is_hidden else f"the value {theirs}"  # it can name a secret
        raise InvalidSpec(
            f"label {label}: {describe_user(view, service, other)} has {value} for "
            f"{host}, and a host name has one certificate",
            f"Labels['{label}']",
        ).with_conflicts(build_conflict(view, service, other, "certificate", host))


def check_node(view: View, node: Node) -> None:
    """Raise if the change would make a node a proxy host while a service has the ports on all hosts."""
    value, stored = (node.spec.labels or {}).get(PROXY_LABEL), view.nodes.get(node.id)
    if stored is not None and value == (stored.spec.labels or {}).get(PROXY_LABEL):
        return
    if value not in (None, "true", "false"):
        raise InvalidSpec(f'label {PROXY_LABEL} must be "true" or "false"', f"Labels['{PROXY_LABEL}']")
    for port in PROXY_PORTS if value == "true" else ():
        for service in view.services.by("port", ("tcp", port)):
            if port in _list_proxy_ports(service):
                raise FailedPrecondition(
                    f"node {_name(node)} cannot run the reverse proxy: service '{service.spec.name}' "
                    f"publishes port {port}/tcp on all nodes. Remove the port, or publish it in host mode"
                )


def list_warnings(view: View, accepted: AcceptedService) -> list[str]:
    service = accepted.service
    if HOSTS_LABEL not in service.spec.labels:
        return []
    warnings = []
    if not any(is_proxy(node.spec.labels) for node in view.nodes.all()):
        warnings.append(
            f"no node serves the route of {service.spec.name}: add hosts to the inventory group swarm_proxies"
        )
    routes = options(service.spec.labels).routes
    warnings += (
        (
            f"{route.url} is restricted, but {url} reaches the same path of {service.spec.name} without a "
            "restriction: add a restricted route for that address too"
        )
        for route in routes
        if (url := find_bypass(route, routes))
    )
    if any(route.is_restricted for route in routes):
        warnings += _list_disconnected(view)
    warnings += _list_untrusted(view, service)
    warnings += _list_unsticky(service)
    networks = (view.networks.get(one.target or "") for one in service.spec.task_template.networks or ())
    encrypted = [one.spec.name for one in networks if one and encryption.of_network(one, view.cluster)]
    if encrypted and not encryption.of_node_network(view.networks.all(), view.cluster):
        warnings.append(
            f"requests from the reverse proxy reach {service.spec.name} in plain text, although its network "
            f"{encrypted[0]} is encrypted: set swarm_encrypt_networks: true, or encrypt the ingress network"
        )
    return warnings


def list_version_warnings(view: View, version: Content) -> list[str]:
    """Return the warnings about a new version of a secret."""
    return _list_disconnected(view) if protects_route(view, version.owner) else []


def list_front_warnings(view: View, fronts: TrustedFronts) -> list[str]:
    warnings, own = _list_disconnected(view), []
    subnets = [ip_network(subnet) for subnet in fronts.proxy_protocol]
    for node in view.nodes.all():
        with contextlib.suppress(ValueError):  # it has reported no address yet
            address = ip_address(node.status.addr)
            if any(address in subnet for subnet in subnets):
                own.append(_name(node))
    if own:
        warnings.append(
            f"{min(own)} is listed as a load balancer with the PROXY protocol, so ordinary requests from "
            "that host and its tasks fail. List only the balancer's addresses"
        )
    return warnings


def _list_disconnected(view: View) -> list[str]:
    """Warn of proxy hosts that miss a change of who has access. HAProxy serves without the agent."""
    return sorted(
        (
            f"proxy host {_name(node)} is down, restarting or slow, and may keep serving with its earlier "
            "passwords, allow lists and trusted fronts. Bring its agent back, or stop swarm-agent-proxy there"
        )
        for node in view.nodes.all()
        if is_proxy(node.spec.labels) and (node.status.state != NodeState.READY or node.status.pause)
    )


def _list_untrusted(view: View, service: Service) -> Iterator[str]:
    """Warn of names that get a private certificate, although no label asks for that."""
    issuers = view.tables[CertificateIssuers].get(ISSUERS_ID)
    has_acme = issuers is not None and issuers.acme is not None
    for host in dict(list_claims(service.spec.labels)):
        if find_dns_source(view, host):
            continue
        if is_wildcard(host):
            advice = (
                "list it in swarm_acme_dns_names, or set its route's label certificate to secret:NAME or "
                "private"
            )
        elif not has_acme and not is_internal(host):
            advice = (
                "set swarm_acme_directory and swarm_acme_agree_to_terms in the inventory and run the "
                "playbook swarm.cluster.site, or set its route's label certificate to secret:NAME or private"
            )
        else:
            continue
        users = (service, *view.services.by("http-host", host))
        if not any(host in list_certificate_labels(one.spec.labels) for one in users):
            yield (
                f"{host} gets a certificate from the private CA, which browsers do not trust by default: "
                f"{advice}"
            )


def _list_unsticky(service: Service) -> Iterator[str]:
    """Warn of routes that will not keep a client on one task, although a label seems to ask for that."""
    given, chosen = service.spec.labels, options(service.spec.labels)
    missing = [label for route in chosen.routes if (label := route.format_label("sticky")) not in given]
    if missing and chosen.balance == "source":
        yield (
            f"the routes of {service.spec.name} ignore the label swarm-agent.balance: to keep each browser "
            f'on one task, set {missing[0]} to "true", and otherwise to "false"'
        )


def _list_proxy_ports(service: Service | None) -> set[int]:
    """Return the proxy's ports that a service publishes on all hosts."""
    return {
        port.published_port
        for port in (ports.of_service(service) if service is not None else ())
        if port.published_port in PROXY_PORTS
        and (defaults.protocol(port), defaults.publish_mode(port)) == ("tcp", "ingress")
    }


def _name(node: Node) -> str:
    return node.description.hostname or node.id
