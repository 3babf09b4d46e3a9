"""What a task requires of a node, and the filters that check it, in Swarm's order.

:class:`Requirements` are independent of the service, so that tasks with equal requirements share the results of the filters. Everything that
depends on the service (replicas per node, affinities, volumes) is in :class:`Preferences`, which are checked after the requirements.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from swarm_agent.core.control.names import named_service
from swarm_agent.core.control.scheduler.pipeline import NodeCheck, build_checks
from swarm_agent.core.control.scheduler.usage import ClusterUsage, NodeUsage
from swarm_agent.core.objects import ports
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels import encryption, handover
from swarm_agent.core.objects.labels.options import Options, options
from swarm_agent.core.objects.spec import defaults, engine_needs
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.stored.records import Generic, HeldPort, Node, Revision, Service
from swarm_agent.core.objects.volumes import classify_mount, list_mounts, needs_several_nodes
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import find_policy, has_source_guard

ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv6l": "arm", "armv7l": "arm"}
LOCAL_NETWORKS = (
    "",
    "overlay",
    "bridge",
    "host",
    "none",
    "null",
    "macvlan",
    "ipvlan",
)  # available on every engine
NODE_ADDRESSES = (
    1021  # a node's subnet of the node network is a /22, of which the gateway has one, see ``allocator``
)


class Requirements(NamedTuple):
    """What a task needs on any node."""

    cpu: int = 0  # nano CPUs
    memory: int = 0  # bytes
    generic: tuple[tuple[str, int], ...] = ()  # (kind, amount)
    plugins: tuple[tuple[str, str], ...] = ()  # (type, name)
    constraints: tuple[str, ...] = ()
    platforms: tuple[tuple[str, str], ...] = ()  # (os, architecture), "" for any; one must match
    ports: tuple[tuple[str, int], ...] = ()  # (protocol, port) on the host
    addressed: bool = False  # whether it needs an address on the node network
    shares_ports: bool = False  # whether the engine may hold ``ports``, during their handover
    source_guard: bool = False  # whether the node must enforce it
    engine: int = 0  # the oldest major version that supports its mounts


class Preferences(NamedTuple):
    """What the service adds to the requirements, with names resolved. Hard preferences are filters, soft ones affect the ranking."""

    service_id: str
    revision_id: str
    max_replicas: int = 0
    strategy: str = "spread"
    with_hard: tuple[str, ...] = ()  # ids of services that must be on the same node
    apart_hard: tuple[str, ...] = ()  # ids of services that must not be on the same node
    with_soft: tuple[str, ...] = ()
    apart_soft: tuple[str, ...] = ()
    held: tuple[str, ...] = ()  # existing volumes that the node must hold
    preferred: tuple[str, ...] = ()  # existing volumes that the node should hold
    avoid: str = ""  # id of the node that the task must leave
    spread: tuple[str, ...] = ()  # spread descriptors, most important first
    checks: tuple[NodeCheck, ...] = ()  # of the features' filters


# --- from specs -----------------------------------------------------------------------------------------------------------
def demand_of(revision: Revision, view: View) -> Requirements:
    """What the tasks of a revision need."""
    template = revision.template
    reservations = template.resources and template.resources.reservations
    generic: dict[str, int] = {}
    for resource in (reservations and reservations.generic_resources) or ():
        wanted = resource.discrete_resource_spec
        if named := resource.named_resource_spec:  # as with Docker, no node fulfils it
            generic[f"{named.get('Kind')} named {named.get('Value')}"] = 1
        if wanted is not None and wanted.kind:
            generic[wanted.kind] = generic.get(wanted.kind, 0) + (wanted.value or 0)
    addressed = bool(revision.networks or revision.endpoint.ports or revision.http_port)
    plugins = _plugins(revision, view)
    service = view.services.get(revision.service_id)
    if addressed and encryption.of_node_network(view.networks.all(), view.cluster):
        plugins.add(encryption.PLUGIN)
    return Requirements(
        cpu=(reservations and reservations.nano_cpus) or 0,
        memory=(reservations and reservations.memory_bytes) or 0,
        generic=tuple(sorted(generic.items())),
        plugins=tuple(sorted(plugins)),
        constraints=defaults.constraints(template),
        platforms=_platforms(revision),
        ports=tuple(sorted(set(ports.host_ports(revision)))),
        addressed=addressed,
        shares_ports=is_handed_over(revision, view),
        engine=engine_needs.find_need(template).release,
        source_guard=service is not None and find_policy(view, service.spec.labels) is not None,
    )


def is_handed_over(revision: Revision, view: View) -> bool:
    service = view.services.get(revision.service_id)
    return service is not None and handover.LABEL in service.spec.labels


def _platforms(revision: Revision) -> tuple[tuple[str, str], ...]:
    placement = revision.template.placement
    found = tuple(
        (p.os or "", ARCHITECTURES.get(p.architecture or "", p.architecture or ""))
        for p in (placement and placement.platforms) or ()
    )
    return () if ("", "") in found else found


def _plugins(revision: Revision, view: View) -> set[tuple[str, str]]:
    wanted = set()
    for mount in defaults.container(revision.template).mounts or ():
        driver = (
            mount.volume_options
            and mount.volume_options.driver_config
            and mount.volume_options.driver_config.name
        )
        if mount.type == "volume" and driver and driver != "local":
            wanted.add(("Volume", driver))
    for network_id in revision.networks:
        network = view.networks.get(network_id)
        if network is not None and (network.spec.driver or "") not in LOCAL_NETWORKS:
            wanted.add(("Network", str(network.spec.driver)))
        if network is not None and encryption.asked_for(network.spec):
            wanted.add(encryption.PLUGIN)
    log = revision.template.log_driver
    if log is not None and log.name not in (None, "", "none", "default"):
        wanted.add(("Log", str(log.name)))
    return wanted


def local_volumes(revision: Revision) -> tuple[str, ...]:
    """Names of the local volumes, except templated names, which differ from task to task."""
    names = {m.source or "" for m in list_mounts(revision.template) if not classify_mount(m).shared}
    return tuple(sorted(name for name in names if "{{" not in name))


def options_of(service: Service | None) -> Options:
    """The service's options. Invalid labels, which may have been stored before these labels had a meaning, are ignored."""
    try:
        return options({} if service is None else service.spec.labels)
    except InvalidSpec:
        return Options()


def preferences_of(
    revision: Revision,
    service: Service | None,
    view: View,
    usage: ClusterUsage,
    avoid: str = "",
    *,
    preset: bool = False,
) -> Preferences:
    """``preset``: for a task that belongs on a certain node, so the location of volumes does not matter."""
    wanted = options_of(service)
    placement = revision.template.placement
    beside: dict[tuple[bool, bool], list[str]] = {}
    for affinity in wanted.affinities:
        named = None if service is None else named_service(view, service, affinity.service)
        other = "" if named is None else named.id
        if other == revision.service_id and affinity.together and other not in usage.hosting:
            continue  # the first task of a service with affinity to itself may go anywhere
        beside.setdefault((affinity.together, affinity.hard), []).append(other)
    volumes: tuple[str, ...] = ()
    if not preset and wanted.volume_affinity != "ignore":
        volumes = tuple(name for name in local_volumes(revision) if name in usage.volumes)
    # Backup labels imply "require", which must not keep replicas from the nodes that they have to spread to.
    is_spread = volumes and wanted.volume and service is not None and needs_several_nodes(service.spec)
    required = wanted.volume_affinity == "require" and not is_spread
    return Preferences(
        service_id=revision.service_id,
        revision_id=revision.id,
        max_replicas=(placement and placement.max_replicas) or 0,
        strategy=wanted.strategy,
        with_hard=tuple(beside.get((True, True), ())),
        apart_hard=tuple(beside.get((False, True), ())),
        with_soft=tuple(beside.get((True, False), ())),
        apart_soft=tuple(beside.get((False, False), ())),
        held=volumes if required else (),
        preferred=() if required else volumes,
        avoid=avoid,
        spread=spread_of(revision),
        checks=build_checks(usage.filters, view, service, revision),
    )


def spread_of(revision: Revision) -> tuple[str, ...]:
    """The spread descriptors of a revision, most important first."""
    placement = revision.template.placement
    return tuple(
        p.spread.spread_descriptor
        for p in (placement and placement.preferences) or ()
        if p.spread and p.spread.spread_descriptor
    )


# --- the filters --------------------------------------------------------------------------------------------------------
def refusal(
    requirements: Requirements, node: Node, use: NodeUsage, addresses: int, static: str | None = None
) -> str:
    """The code of the first filter after "ready" that rejects a node; "" if it passes all.

    ``addresses``: how many of the node's addresses are in use. ``static``: the result of :func:`static_refusal`, if known.
    """
    if (requirements.cpu or requirements.memory or requirements.generic) and not _fits(
        requirements, node, use
    ):
        return "resources"
    if static is None:
        static = static_refusal(requirements, node)
    if static:
        return static
    if requirements.ports and any(port in use.ports for port in requirements.ports):
        return "ports"
    if requirements.addressed and (not node.number or addresses >= NODE_ADDRESSES):
        return "addresses"
    return ""


def static_refusal(requirements: Requirements, node: Node) -> str:
    """As :func:`refusal`, but only the filters that depend on nothing but the node's row."""
    if requirements.engine and engine_needs.is_older(node.description.engine_version, requirements.engine):
        return "engine"
    if requirements.source_guard and not has_source_guard(node):
        return "source-guard"
    if requirements.plugins and missing_plugins(requirements, node):
        return "plugins"
    if requirements.constraints and not node_matches(requirements.constraints, node):
        return "constraints"
    if requirements.platforms and not _platform(requirements, node):
        return "platform"
    if requirements.ports and held_ports(requirements, node):
        return "held-ports"
    return ""


def held_ports(requirements: Requirements, node: Node) -> list[HeldPort]:
    """The required host-mode ports that programs on the node's host hold."""
    return [
        held
        for held in node.description.held_ports
        if (held.protocol, held.number) in requirements.ports
        and not (requirements.shares_ports and handover.is_engine(held.holder))
    ]


def _fits(requirements: Requirements, node: Node, use: NodeUsage) -> bool:
    total = node.description
    if requirements.cpu and total.nano_cpus - use.cpu < requirements.cpu:
        return False
    if requirements.memory and total.memory_bytes - use.memory < requirements.memory:
        return False
    return not requirements.generic or all(
        free_generic(node, use, kind) >= n for kind, n in requirements.generic
    )


def free_generic(node: Node, use: NodeUsage, kind: str) -> int:
    """How many resources of a kind are free.

    A node may have switched between reporting a count and reporting names. Each resource assigned under the old scheme then occupies one under
    the new one. An assigned name that the node no longer reports occupies none of the others.
    """
    counted = use.generic.get(kind, 0)
    total = 0
    names = []
    for told in node.description.generic:
        if told.kind == kind:
            if told.name:
                names.append(told.name)
            else:
                total += told.count
    if names:
        return max(0, sum((kind, name) not in use.names for name in names) - counted)
    named = sum(given == kind for given, _ in use.names) if use.names else 0
    return max(0, total - counted - named)


def pick_generic(node: Node, use: NodeUsage, wanted: Iterable[tuple[str, int]]) -> tuple[Generic, ...]:
    """Choose generic resources of a node for a task: free names if the kind has names, else a count."""
    out: list[Generic] = []
    for kind, count in wanted:
        names = [g.name for g in node.description.generic if g.name and g.kind == kind]
        if names:
            free = [name for name in sorted(set(names)) if (kind, name) not in use.names]
            out += [Generic(kind=kind, name=name) for name in free[:count]]
        elif count:
            out.append(Generic(kind=kind, count=count))
    return tuple(out)


def missing_plugins(requirements: Requirements, node: Node) -> list[tuple[str, str]]:
    """The required plugins that the node lacks. Log drivers are not checked if the engine reports none."""
    have = {(p.type, p.name) for p in node.description.plugins}
    logs = any(kind == "Log" for kind, _ in have)
    return [
        (kind, name)
        for kind, name in requirements.plugins
        if (kind, name) not in have and (kind, f"{name}:latest") not in have and (kind != "Log" or logs)
    ]


def _platform(requirements: Requirements, node: Node) -> bool:
    about = node.description
    architecture = ARCHITECTURES.get(about.architecture, about.architecture)
    return any(
        (not os or os == about.os) and (not wanted or wanted == architecture)
        for os, wanted in requirements.platforms
    )


def wish_refusal(preferences: Preferences, node: Node, use: NodeUsage, usage: ClusterUsage) -> str:
    """The code of the first service-specific filter that rejects the node; "" if none does."""
    for check in preferences.checks:
        if not check.accepts(node, use):
            return check.code
    if preferences.max_replicas and use.by_service.get(preferences.service_id, 0) >= preferences.max_replicas:
        return "max-replicas"
    hosting, node_id = usage.hosting, node.id
    for other in preferences.with_hard:
        if node_id not in hosting.get(other, ()):
            return "affinity"
    for other in preferences.apart_hard:
        if node_id in hosting.get(other, ()):
            return "affinity"
    for volume in preferences.held:
        if node_id not in usage.volumes.get(volume, ()):
            return "volume"
    return "moves" if node_id == preferences.avoid else ""


def unmet(preferences: Preferences, node_id: str, usage: ClusterUsage) -> int:
    """How many soft preferences a node does not meet."""
    count = 0
    for other in preferences.with_soft:
        count += node_id not in usage.hosting.get(other, ())
    for other in preferences.apart_soft:
        count += node_id in usage.hosting.get(other, ())
    for name in preferences.preferred:
        count += node_id not in usage.volumes.get(name, ())
    for check in preferences.checks:
        count += not check.prefers(node_id)
    return count


# --- messages -------------------------------------------------------------------------------------------------------------
def on_nodes(text: str) -> Callable[[int], str]:
    return lambda n: f"{text} on {n} node{'' if n == 1 else 's'}"


TEXTS: Mapping[str, Callable[[int], str]] = {
    "ready": lambda n: f"{n} node{'' if n == 1 else 's'} not available for new tasks",
    "resources": on_nodes("insufficient resources"),
    "plugins": on_nodes("missing plugin"),
    "constraints": on_nodes("scheduling constraints not satisfied"),
    "platform": on_nodes("unsupported platform"),
    "held-ports": on_nodes("host-mode port held by another program"),
    "ports": on_nodes("host-mode port already in use"),
    "engine": on_nodes("engine too old for the task's mounts"),
    "source-guard": on_nodes("source guard for a restricted stack not enforced"),
    "addresses": on_nodes("no free address on the node network"),
    "max-replicas": lambda n: "max replicas per node limit exceed",  # noqa: ARG005 - Docker's text has no count
    "affinity": on_nodes("affinity not satisfied"),
    "volume": on_nodes("volume not present"),
    "moves": lambda n: f"the task is moving away from {n} node{'' if n == 1 else 's'}",
}
"""By built-in filter, in the order of the checks. Filters that Docker has, too, use Docker's texts."""


def state_of(node: Node) -> str:
    """Why a node takes no new tasks; "" if it does."""
    if node.status.state != NodeState.READY:
        return node.status.state.word
    if node.spec.availability != "active":
        return {"drain": "drained", "pause": "paused"}.get(node.spec.availability, "")
    if node.departure is not None:
        return "leaving the swarm"
    condition = node.blocking_condition
    return f"unschedulable ({condition.message})" if condition is not None else ""
