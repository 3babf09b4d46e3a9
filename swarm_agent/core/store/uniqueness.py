"""Uniqueness constraints: names, image tags, routes, published ports and subnets. Pure.

The API calls these functions to report a conflict, and the store calls them again when it applies an entry. So if two concurrent requests both
find a name free, the second write is rejected, even across a change of leaders.
"""

from __future__ import annotations

import functools
import ipaddress
from typing import Any, NamedTuple

from swarm_agent.core.objects import ports
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.labels.http_routes import ANY_HOST, MAX_ROUTES, count_routes, list_claims
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import PortConfig
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.records import Config, Network, Secret, Service
from swarm_agent.core.store.tables import Rows, View


class TakenPort(NamedTuple):
    """A port that a service wants to publish, but another one already does."""

    port: PortKey
    mode: str  # the other service's publish mode
    holder: Service


def name_is_taken(rows: Rows[Any], name: str, own_id: str = "") -> bool:
    """Whether another row has this name, ignoring case. "" is never taken."""
    return bool(name) and any(row.id != own_id for row in rows.by("name", name.lower()))


def taken_port(services: Rows[Service], wanted: Service, stored: Service | None) -> TakenPort | None:
    """A conflict of ``wanted`` with the ports of other services. An ingress port conflicts with any other use of its number, a host-mode port
    only with ingress ports. What ``stored``, the row that it replaces, publishes already is not checked again."""
    has = frozenset(map(_claim, ports.of_service(stored))) if stored is not None else frozenset()
    claims: dict[str, frozenset[tuple[PortKey, str]]] = {}  # by service; each may have thousands
    for port in ports.of_service(wanted):
        claim = _claim(port)
        if claim in has:
            continue
        key, mode = claim
        for other in services.by("port", key):
            if other.id == wanted.id:
                continue
            if other.id not in claims:
                claims[other.id] = frozenset(map(_claim, ports.of_service(other)))
            for their_mode in ("ingress", "host"):
                if (key, their_mode) in claims[other.id] and "ingress" in (mode, their_mode):
                    return TakenPort(key, their_mode, other)
    return None


def find_taken_route(
    services: Rows[Service], wanted: Service, stored: Service | None
) -> tuple[str, Service] | None:
    """Return a host name with its path that ``wanted`` adds to ``stored``, and the service that has it."""
    kept = list_claims(stored.spec.labels) if stored is not None else ()
    for host, path in list_claims(wanted.spec.labels):
        for other in services.by("http-host", host) if (host, path) not in kept else ():
            if other.id != wanted.id and (host, path) in list_claims(other.spec.labels):
                return host + path, other
    return None


def exceeds_route_limit(services: Rows[Service], wanted: Service, stored: Service | None) -> bool:
    """Whether ``wanted`` gains a route, and the swarm then has too many."""
    count, before = (
        count_routes(one.spec.labels) if one is not None and list_claims(one.spec.labels) else 0
        for one in (wanted, stored)
    )
    if count <= before:
        return False
    others = [other for other in services.by("http-host", ANY_HOST) if other.id != wanted.id]
    return count + sum(count_routes(other.spec.labels) for other in others) > MAX_ROUTES


def _claim(port: PortConfig) -> tuple[PortKey, str]:
    """A published port and its mode."""
    return (defaults.protocol(port), port.published_port or 0), defaults.publish_mode(port)


@functools.lru_cache(maxsize=16384)  # each new network is compared with all others
def parse_span(subnet: str) -> tuple[int, int, int]:
    """The IP version of a subnet, and its first and last address."""
    parsed = ipaddress.ip_network(subnet)
    return parsed.version, int(parsed.network_address), int(parsed.broadcast_address)


def overlapping(networks: Rows[Network], wanted: Network) -> Network | None:
    """Another network of which a subnet overlaps an allocated or requested subnet of ``wanted``."""
    subnets = [parse_span(subnet) for subnet in all_subnets_of(wanted)]
    for other in networks.all() if subnets else ():
        if other.id == wanted.id:
            continue
        allocated = [text for one in other.subnets for text in (one.subnet, one.subnet6) if text]
        for taken in allocated if other.subnets else all_subnets_of(other):
            version, first, last = parse_span(taken)
            for own_version, own_first, own_last in subnets:
                if version == own_version and first <= own_last and own_first <= last:
                    return other
    return None


def ingress_network(networks: Rows[Network]) -> Network | None:
    return next((network for network in networks.all() if network.spec.ingress), None)


def subnets_of(network: Network, *, ipv6: bool = False) -> tuple[str, ...]:
    """The allocated IPv4 or IPv6 subnets, else those that the spec requests."""
    if network.subnets:
        return tuple(dict.fromkeys(filter(None, (s.subnet6 if ipv6 else s.subnet for s in network.subnets))))
    return tuple(config.subnet or "" for config in defaults.ipam_configs(network.spec, ipv6=ipv6))


def all_subnets_of(network: Network) -> tuple[str, ...]:
    """Both the IPv4 and the IPv6 ones."""
    return subnets_of(network) + subnets_of(network, ipv6=True)


def may_be_stored(view: View, row: Record, stored: Record | None) -> bool:
    """Whether ``row`` violates no uniqueness constraint. ``stored``: the row that it replaces; only what differs from it is checked."""
    if isinstance(row, Service):
        before = stored if isinstance(stored, Service) else None
        return (
            _may_be_named(view.services, row, stored)
            and taken_port(view.services, row, before) is None
            and find_taken_route(view.services, row, before) is None
            and not exceeds_route_limit(view.services, row, before)
        )
    if isinstance(row, Network):
        moved = not isinstance(stored, Network) or all_subnets_of(row) != all_subnets_of(stored)
        if row.spec.ingress and stored is None and ingress_network(view.networks) is not None:
            return False
        return _may_be_named(view.networks, row, stored) and not (moved and overlapping(view.networks, row))
    if isinstance(row, StoredImage):
        return all(other.id == row.id for name in row.names for other in view.images.by("name", name))
    if isinstance(row, Secret):
        return _may_be_named(view.secrets, row, stored)
    return not isinstance(row, Config) or _may_be_named(view.configs, row, stored)


def _may_be_named(rows: Rows[Any], row: Any, stored: Any) -> bool:
    same = stored is not None and stored.spec.name == row.spec.name
    return same or not name_is_taken(rows, row.spec.name or "", row.id)
