"""Conflicts of routes and published ports with other services (behaviour.md 5.6), with the swarm's own ports and with programs on the hosts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from swarm_agent.core.objects import ports
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import AlreadyInUse, Conflict, InvalidSpec
from swarm_agent.core.objects.labels import handover
from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL, MAX_ROUTES
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.objects.remedies import get_syntax
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import PortConfig, ServiceSpec
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import describe_outsider, find_policy
from swarm_agent.core.store.uniqueness import exceeds_route_limit, find_taken_route, taken_port


def must_not_be_the_swarms(
    spec: ServiceSpec, own: Mapping[PortKey, str], before: ServiceSpec | None = None
) -> None:
    """Refuse to publish a port that the swarm itself uses on its hosts.

    ``own``: these ports, and what for. ``before``: the previous spec; a port that it already had is accepted, because no host publishes it and
    the service must remain editable.

    Raises:
        InvalidSpec: a new port conflicts.
    """
    had = (
        {(defaults.protocol(p), p.published_port or 0) for p in _stated(before)}
        if before is not None
        else set()
    )
    for number, port in enumerate((spec.endpoint_spec and spec.endpoint_spec.ports) or ()):
        key = (defaults.protocol(port), port.published_port or 0)
        used_for = own.get(key)
        if used_for is not None and key not in had:
            raise InvalidSpec(
                f"published port {port.published_port}/{defaults.protocol(port)} is used by the swarm itself on every host ({used_for}): "
                "choose another port",
                f"EndpointSpec.Ports[{number}].PublishedPort",
            )


def held(view: View, spec: ServiceSpec) -> list[str]:
    """A warning for each port in the spec that some ready node does not publish because a program on the host holds it."""
    return _sentences(view, spec, [(defaults.protocol(p), p.published_port or 0) for p in _stated(spec)])


def held_ingress(view: View, service: Service) -> list[str]:
    """As :func:`held`, for a service's ingress ports, including automatically assigned ones."""
    return _sentences(view, service.spec, _ingress(service))


def ingress_holders(view: View, service: Service) -> dict[PortKey, list[tuple[str, str]]]:
    """The nodes on which a service's ingress ports are held, and by which programs."""
    return _where(view, service.spec, _ingress(service))


def held_everywhere(view: View, service: Service) -> set[PortKey]:
    """The ingress ports of a service that no ready node can publish."""
    holders = ingress_holders(view, service)
    if not holders:
        return set()
    up = sum(1 for node in view.nodes.all() if node.status.state == NodeState.READY)
    return {key for key, where in holders.items() if len(where) == up}


def _sentences(view: View, spec: ServiceSpec, wanted: list[PortKey]) -> list[str]:
    found = _where(view, spec, wanted)
    if found and find_policy(view, spec.labels):  # a holder can be another stack's container
        found = {key: [(node, ports.UNNAMED_HOLDER) for node, _ in where] for key, where in found.items()}
    return [ports.not_taken(key, found[key]) for key in wanted if key in found]


def _where(view: View, spec: ServiceSpec, wanted: list[PortKey]) -> dict[PortKey, list[tuple[str, str]]]:
    """For each held port, the ready nodes on which it is held, sorted by name, each with the program that holds it."""
    found: dict[PortKey, list[tuple[str, str]]] = {}
    if not wanted:
        return found
    keys = set(wanted)
    shared = handover.LABEL in spec.labels
    holding = {node.id: node for key in keys for node in view.nodes.by("held-port", key)}
    for node in sorted(holding.values(), key=lambda n: (n.description.hostname, n.id)):
        if node.status.state != NodeState.READY:
            continue
        for port in node.description.held_ports:
            if ports.key(port) in keys and not (shared and handover.is_engine(port.holder)):
                name = node.description.hostname or node.id
                found.setdefault(ports.key(port), []).append((name, port.holder))
    return found


def _ingress(service: Service) -> list[PortKey]:
    return [
        (defaults.protocol(p), p.published_port or 0)
        for p in (service.endpoint and service.endpoint.ports) or ()
        if defaults.publish_mode(p) == "ingress" and p.published_port
    ]


def _stated(spec: ServiceSpec) -> Iterator[PortConfig]:
    yield from (p for p in (spec.endpoint_spec and spec.endpoint_spec.ports) or () if p.published_port)


def must_be_free(view: View, service: Service) -> None:
    """Check a service, as it would be stored, for conflicts of ports and routes. The store repeats this check when it applies the write.

    Raises:
        InvalidSpec: another service has its route or one of its ports, which may be assigned automatically.
    """
    stored = view.services.get(service.id)
    check_routes(view, service)
    taken = taken_port(view.services, service, stored)
    if taken is not None:
        kind = "an ingress port" if taken.mode == "ingress" else "a host-published port"
        other = taken.holder
        holder = describe_outsider(view, service.spec.labels, other)
        conflict = Conflict("in_use", "port", str(taken.port[1]), "" if holder else other.spec.name or "")
        holder = holder or f"service '{other.spec.name}' ({other.id})"
        text = f"port '{taken.port[1]}' is already in use by {holder} as {kind}"
        advice = "choose another port" * get_syntax().reads_codes  # Docker's clients get its exact words
        raise AlreadyInUse(text, holder=other.id, advice=advice).with_conflicts(conflict)


def check_routes(view: View, service: Service) -> None:
    """Raise InvalidSpec for routes that the store would reject."""
    stored = view.services.get(service.id)
    path = f"Labels['{HOSTS_LABEL}']"
    if (taken := find_taken_route(view.services, service, stored)) is not None:
        route, holder = taken
        user = describe_user(view, service, holder)
        conflict = f"route {route} is already in use by {user}"
        raise AlreadyInUse(conflict, path, holder.id, "choose another host or path").with_conflicts(
            build_conflict(view, service, holder, "route", str(route))
        )
    if exceeds_route_limit(view.services, service, stored):
        raise InvalidSpec(f"a swarm can have at most {MAX_ROUTES} routes", path)


def build_conflict(view: View, service: Service, other: Service, kind: str, name: str) -> Conflict:
    is_hidden = describe_outsider(view, service.spec.labels, other)
    return Conflict("in_use", kind, name, "" if is_hidden else other.spec.name or "")


def describe_user(view: View, service: Service, other: Service) -> str:
    return describe_outsider(view, service.spec.labels, other) or f"service '{other.spec.name}'"
