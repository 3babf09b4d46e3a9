"""Warnings about a stack's spec. Pure.

``list_unmet`` has those that fail ``--strict``: the swarm will not do what the files declare, and waiting
does not help. The others are advice, or depend on the present state of nodes.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator

from swarm_agent.core.control import names
from swarm_agent.core.control.scheduler.start_order import STOP_FIRST, choose_order
from swarm_agent.core.objects.labels import http_routes
from swarm_agent.core.objects.labels.options import PREFIX, options
from swarm_agent.core.objects.notices import with_prefix
from swarm_agent.core.objects.spec import defaults, driver_options, without_effect
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackSpec
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View
from swarm_agent.data.findings import volumes
from swarm_agent.stacks.planning import networks, traefik_labels
from swarm_agent.status import labels

_MAX_NAMES = 3
_MAX_SUGGESTIONS = 10


def list_unmet(view: View, stack: StackSpec) -> list[str]:
    """Return what a deployment of a valid spec would accept without carrying it out."""
    found = [
        (
            f"network {name} keeps its settings ({', '.join(change.path for change in changes)}). To change "
            "them, remove the stack first"
        )
        for name, changes in networks.list_differences(view, stack)
    ]
    for network in stack.networks:
        found += driver_options.list_ignored_options(network)
    declared = {(spec.name or "").lower() for spec in stack.services}
    for spec in stack.services:
        found += name_service(spec, _list_in_service(view, Service(id="", spec=spec), declared))
    return [*found, *list_full_networks(view, stack)]


def name_service(spec: ServiceSpec, warnings: Iterable[str]) -> list[str]:
    """Begin those warnings with the service's name that lack it."""
    name = spec.name or ""
    return [text if name in text else with_prefix(f"service {name}: ", text) for text in warnings]


def _list_in_service(view: View, service: Service, declared: set[str]) -> Iterator[str]:
    yield from without_effect.in_service(service.spec)
    yield from driver_options.list_attachment_warnings(service.spec.task_template, nodes=())
    for one in (*volumes.find_ignored_options(view, service), *labels.find_in_service(service)):
        yield f"{one.what}; {one.do}"
    for wanted in options(service.spec.labels).depends_on:
        is_declared = any(name.lower() in declared for name in names.meant(service, wanted.service))
        if not is_declared and names.named_service(view, service, wanted.service) is None:
            yield (
                f"the tasks of service {service.spec.name} wait for service {wanted.service}, which does "
                f"not exist. It is named in the label {PREFIX}depends-on"
            )


def list_full_networks(view: View, stack: StackSpec) -> Iterator[str]:
    """Warn of networks with too few addresses. The specs may have their names or their ids."""
    needed: Counter[str] = Counter()
    for spec in stack.services:
        has_virtual_ip = defaults.endpoint_mode(spec.endpoint_spec) != "dnsrr"
        for attached in spec.task_template.networks or ():
            stored = view.networks.get(attached.target or "")
            name = (stored.spec.name if stored else attached.target) or ""
            needed[name] += has_virtual_ip + _count_lasting_tasks(view, spec)
    for name, count in needed.items():
        room = networks.count_addresses(view, name, stack)
        if room is not None and count >= room:
            yield (
                f"network {name} has {room} addresses, but the stack needs {count}, so some tasks will not "
                "start. Use several networks, or a new one with a larger subnet"
            )


def _count_lasting_tasks(view: View, spec: ServiceSpec) -> int:
    """Jobs return their addresses, and a global service may be constrained to few nodes."""
    if defaults.is_job(spec):
        return 0
    if not defaults.is_global(spec):
        return defaults.replicas(spec)
    return sum(node_matches(defaults.constraints(spec.task_template), node) for node in view.nodes.all())


def list_traefik_hints(view: View, stack: StackSpec) -> list[str]:
    """Only a hint, because Traefik may run on other hosts or ports. It is given when a route changes."""
    changed = [spec for spec in stack.services if _changes_routes(view, spec)]
    has_proxy = any(http_routes.is_proxy(node.spec.labels) for node in view.nodes.all())
    found = [
        spec.name or ""
        for spec in changed
        if (has_proxy or http_routes.HOSTS_LABEL in spec.labels) and _uses_traefik(spec)
    ]
    if not found:
        return []
    hint = (
        f"the built-in proxy ignores the traefik.* labels of {join_names(found, _MAX_NAMES)}: "
        f"it reads {http_routes.HOSTS_LABEL} and {http_routes.PORT_LABEL} in deploy.labels"
    )
    unrouted = [s for s in changed if has_proxy and http_routes.HOSTS_LABEL not in s.labels]
    suggestions = map(_suggest_route, filter(_uses_traefik, unrouted))
    return [hint, *itertools.islice(filter(None, suggestions), _MAX_SUGGESTIONS)]


def _changes_routes(view: View, spec: ServiceSpec) -> bool:
    stored = next(view.services.by("name", (spec.name or "").lower()), None)
    differing = _merge_labels(spec).items() ^ (_merge_labels(stored.spec) if stored else {}).items()
    return any(key.startswith(("traefik.", http_routes.HOSTS_LABEL)) for key, _ in differing)


def _suggest_route(spec: ServiceSpec) -> str:
    suggested, missing = traefik_labels.suggest_labels(_merge_labels(spec))
    if not suggested:
        return ""
    text = " ".join(f"{label}={value}" for label, value in suggested.items())
    rest = f" (these do not cover {', '.join(missing)})" if missing else ""
    return f"to route {spec.name} through the built-in proxy, add to its deploy.labels: {text}{rest}"


def _merge_labels(spec: ServiceSpec) -> dict[str, str]:
    return {**(defaults.container(spec.task_template).labels or {}), **spec.labels}


def _uses_traefik(spec: ServiceSpec) -> bool:
    given = _merge_labels(spec)
    return given.get("traefik.enable") != "false" and any(key.startswith("traefik.") for key in given)


def list_ended_maintenance(before: Service, after: Service) -> list[str]:
    """Note a maintenance that the files end."""
    closed = http_routes.list_closed_urls(after.spec.labels)
    urls = ", ".join(url for url in http_routes.list_closed_urls(before.spec.labels) if url not in closed)
    note = (
        f"this deployment ends the maintenance of {urls}. To keep it, give service {after.spec.name} its "
        "label maintenance in the stack's files"
    )
    return [note] if urls else []


def list_interruptions(before: Service, after: Service, stack: Iterable[ServiceSpec]) -> list[str]:
    """Note an update that stops the only task behind a route before it starts the next."""
    spec, routes = after.spec, options(after.spec.labels).routes
    is_spared = all(route.hold or route.maintenance for route in routes)
    if routes and (is_spared or http_routes.HOSTS_LABEL not in before.spec.labels):
        return []
    is_single = all(
        defaults.is_replicated(one) and defaults.replicas(one) == 1 for one in (before.spec, spec)
    )
    stops_first = choose_order(after) == STOP_FIRST
    if not (is_single and stops_first and after.revision_id != before.revision_id):
        return []
    if not routes:
        return [] if after.kept_paths else _list_backend_interruptions(spec, stack)
    note = (
        f"service {spec.name} has one replica and the order stop-first, so this update interrupts requests. "
        f"To delay them instead, use the label {http_routes.PREFIX}hold. If two tasks may run at once, use "
        "the order start-first"
    )
    return [note]


def _list_backend_interruptions(spec: ServiceSpec, stack: Iterable[ServiceSpec]) -> list[str]:
    """A service that writes to a mount gets no note, because two of its tasks must not run at once."""
    if any(not one.read_only for one in defaults.container(spec.task_template).mounts or ()):
        return []
    routed = [
        one.name or ""
        for one in stack
        if http_routes.HOSTS_LABEL in one.labels
        and any(
            spec.name in names.meant(Service(id="", spec=one), wanted.service)
            and wanted.condition != "completed"
            for wanted in options(one.labels).depends_on
        )
    ]
    note = (
        f"service {spec.name} has one replica and the order stop-first, so this update interrupts requests "
        f"of {', '.join(routed)}: if two tasks may run at once, use a health check and the order start-first"
    )
    return [note] if routed else []
