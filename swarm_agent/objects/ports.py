"""Published ports of services and revisions, and the message about one that a program on a host already holds."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

import msgspec

from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.specs import EndpointSpec, PortConfig
from swarm_agent.objects.stored.records import HeldPort, Revision, Service, ServiceEndpoint

PortKey = tuple[str, int]
UNNAMED_HOLDER = "another program"
MOST_NAMED = 5


def key(port: HeldPort) -> PortKey:
    return (port.protocol, port.number)


def of_service(service: Service) -> Iterator[PortConfig]:
    """All published ports that have a number: those in the spec, and those assigned automatically."""
    stated = (service.spec.endpoint_spec and service.spec.endpoint_spec.ports) or ()
    given = (service.endpoint and service.endpoint.ports) or ()
    return (p for p in (*stated, *given) if p.published_port)


def port_identity(port: PortConfig) -> tuple[str | None, str, int | None, str]:
    """What makes a port of a service the same one after an update, whatever its published number."""
    return (port.name, defaults.protocol(port), port.target_port, defaults.publish_mode(port))


def still_published(endpoint: ServiceEndpoint | None, spec: EndpointSpec | None) -> ServiceEndpoint | None:
    """``endpoint`` without the ports that the new ``spec`` gives up: another service may have them at once."""
    if endpoint is None:
        return None
    wanted = {port_identity(port): port.published_port for port in (spec and spec.ports) or ()}
    kept = tuple(
        port
        for port in endpoint.ports
        if port_identity(port) in wanted and wanted[port_identity(port)] in (None, 0, port.published_port)
    )
    return msgspec.structs.replace(endpoint, ports=kept)


def published_ports(service: Service) -> frozenset[PortKey]:
    return frozenset((defaults.protocol(p), p.published_port or 0) for p in of_service(service))


def not_taken(port: PortKey, where: Iterable[tuple[str, str]]) -> str:
    """The message that a port is not published on some nodes. ``where``: (node, program that holds it), in order."""
    found = list(where)
    named = [f"{node}, where {holder} holds it" for node, holder in found[:MOST_NAMED]]
    more = len(found) - len(named)
    rest = f"; and on {more} more node{'' if more == 1 else 's'}" if more else ""
    protocol, number = port
    return f"port {number}/{protocol} is not published on node {'; on node '.join(named)}{rest}"


def hide_holders(text: str) -> str:
    """Replace the programs in messages of ``not_taken``: one may be the container of another stack."""
    return re.sub(r", where [^;]*? holds it", f", where {UNNAMED_HOLDER} holds it", text)


def host_ports(revision: Revision) -> list[PortKey]:
    """(protocol, published port) of the host-mode ports with a fixed number; without one, the engine chooses a free port."""
    return [
        (defaults.protocol(p), p.published_port)
        for p in revision.endpoint.ports or ()
        if defaults.publish_mode(p) == "host" and p.published_port
    ]
