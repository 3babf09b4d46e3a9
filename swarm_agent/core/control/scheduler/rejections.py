"""Explains why a task is not placed: how many nodes each filter rejects, with Docker's texts, and the nearest miss."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from typing import NamedTuple

from swarm_agent.core.control.scheduler.feasibility import (
    ARCHITECTURES,
    TEXTS,
    Preferences,
    Requirements,
    demand_of,
    free_generic,
    held_ports,
    missing_plugins,
    preferences_of,
    refusal,
    state_of,
    static_refusal,
    wish_refusal,
)
from swarm_agent.core.control.scheduler.usage import ClusterUsage, NodeUsage, takes_bound_tasks, takes_tasks
from swarm_agent.core.objects import ports
from swarm_agent.core.objects.spec.constraints import parse_constraint, value_of
from swarm_agent.core.objects.stored.path_records import HOST_PATH
from swarm_agent.core.objects.stored.records import Node, Reason, Revision, Service, Task
from swarm_agent.core.store import View, rehearsal
from swarm_agent.core.store.policies import find_policy

ADDRESS = "address"  # a subnet has no free address; a task that ends may free one
ALLOCATION = "allocation"  # a network, its subnet or a published port is missing; no node can help
KNOWN_CODES = frozenset((*TEXTS, ADDRESS, ALLOCATION, HOST_PATH, rehearsal.REASON))
"""The reasons for which the scheduler knows what can help. Any change may remove another one."""


class Explanation(NamedTuple):
    """What would happen to a task: ``fits`` nodes accept it, the others reject it for these reasons."""

    fits: int
    reasons: tuple[Reason, ...]  # in Docker's order of filters, which checks resources before constraints
    excluded: tuple[Reason, ...] = ()  # about the nodes that the task could not use even if they were empty
    lacking_room: tuple[Reason, ...] = ()  # about the other rejected nodes


def lacks_allocation(task: Task) -> bool:
    """Return whether a pending task lacks a network or a published port."""
    return any(one.code == ALLOCATION for one in task.reasons)


def explain(
    view: View,
    usage: ClusterUsage,
    revision: Revision,
    service: Service | None,
    avoid: str = "",
    preset: str = "",
) -> Explanation:
    """What would happen to a task of a revision, stored or not. Checks every node and changes nothing.

    ``avoid``: id of the node that the task must leave. ``preset``: id of the only node on which it may run.
    """
    requirements = demand_of(revision, view)
    preferences = preferences_of(revision, service, view, usage, avoid, preset=bool(preset))
    if preset and preset not in usage.rows:
        return Explanation(0, texts(usage, preferences, {"ready": 1}))
    rejected = _list_rejected(usage, requirements, preferences, preset)
    counts = {code: len(nodes) for code, nodes in rejected.items()}
    excluded: Counter[str] = Counter()
    lacking_room: Counter[str] = Counter()
    for code, nodes in rejected.items():
        for node in nodes:
            exclusion = code if code == "ready" else _find_exclusion(usage, requirements, preferences, node)
            (excluded if exclusion else lacking_room)[exclusion or code] += 1
    return Explanation(
        (1 if preset else len(usage.rows)) - sum(counts.values()),
        reasons(usage, view, requirements, preferences, counts, preset),
        texts(usage, preferences, excluded),
        texts(usage, preferences, lacking_room),
    )


def _list_rejected(
    usage: ClusterUsage, requirements: Requirements, preferences: Preferences, only: str
) -> dict[str, list[Node]]:
    """Return the rejected nodes by the filter's code. Checks every node, or only the one with id ``only``."""
    rejected: dict[str, list[Node]] = {}
    for node in filter(None, [usage.rows.get(only)] if only else usage.list_nodes()):
        code = refusal_of(usage, requirements, preferences, node) if only or takes_tasks(node) else "ready"
        if code:
            rejected.setdefault(code, []).append(node)
    return rejected


def _find_exclusion(
    usage: ClusterUsage, requirements: Requirements, preferences: Preferences, node: Node
) -> str:
    """Return the code of a filter that rejects an available node however much room it has; "" if none does."""
    return static_refusal(requirements, node) or wish_refusal(preferences, node, NodeUsage(), usage)


def refusal_of(usage: ClusterUsage, requirements: Requirements, preferences: Preferences, node: Node) -> str:
    """The code of the first filter that rejects a node; "" if none does."""
    if not takes_bound_tasks(node):
        return "ready"
    use = usage.nodes.get(node.id) or NodeUsage()
    given = len(usage.node_addresses.get(node.id, ())) if requirements.addressed else 0
    return refusal(requirements, node, use, given) or wish_refusal(preferences, node, use, usage)


def texts(usage: ClusterUsage, preferences: Preferences, counts: Mapping[str, int]) -> tuple[Reason, ...]:
    """Reasons without nearest misses, sorted by number of nodes, then by the order of the filters."""
    order = list(TEXTS)
    for check in preferences.checks:
        order.insert(order.index("max-replicas"), check.code)
    return tuple(
        Reason(code=code, nodes=n, text=_format_refusal(usage, preferences, code, n))
        for code, n in sorted(counts.items(), key=lambda item: (-item[1], order.index(item[0])))
        if n
    )


def _format_refusal(usage: ClusterUsage, preferences: Preferences, code: str, nodes: int) -> str:
    for check in preferences.checks:
        if check.code == code:
            return check.explain(nodes)
    return _volumes(usage, preferences) if code == "volume" else TEXTS[code](nodes)


def reasons(
    usage: ClusterUsage,
    view: View,
    requirements: Requirements,
    preferences: Preferences,
    counts: Mapping[str, int],
    only: str = "",
) -> tuple[Reason, ...]:
    """Reasons with the nearest miss of each filter. Checks every node, or only the one with id ``only``."""
    refused = _list_rejected(usage, requirements, preferences, only)
    if small := refused.get("resources"):  # more room on an excluded node would not help
        eligible = [node for node in small if not _find_exclusion(usage, requirements, preferences, node)]
        refused["resources"] = eligible or small
    out = []
    for reason in texts(usage, preferences, counts):
        miss = _MISSES.get(reason.code)
        found = refused.get(reason.code)
        best = (
            min(miss(usage, view, requirements, preferences, n) for n in found)[1] if miss and found else ""
        )
        out.append(Reason(code=reason.code, nodes=reason.nodes, text=reason.text, best=best))
    return tuple(out)


# --- nearest misses: (distance, text) of one node that a filter rejected -----------------------------------------------
_Miss = tuple[float, str]


def _name(node: Node) -> str:
    return node.description.hostname or node.id


def _ready(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    order = ("paused", "drained", "disconnected", "unknown", "down")
    state = state_of(node)
    return (order.index(state) if state in order else len(order), f"{_name(node)} is {state}")


def _resources(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    use = usage.nodes.get(node.id) or NodeUsage()
    total = node.description
    wanted: list[tuple[str, int, int, Callable[[int], str]]] = [
        ("CPUs", requirements.cpu, total.nano_cpus - use.cpu, lambda n: f"{n / 1e9:g}"),
        ("of memory", requirements.memory, total.memory_bytes - use.memory, _size),
        *((kind, n, free_generic(node, use, kind), str) for kind, n in requirements.generic),
    ]
    short = [(what, n, max(0, free), show) for what, n, free, show in wanted if n and n > free]
    far = max((1 - free / n for _, n, free, _ in short), default=0.0)
    parts = [
        f"a task needs {show(n)} {what}, but {_name(node)} has only {show(free)} available"
        for what, n, free, show in short
    ]
    return (len(short) - 1 + far, "; ".join(parts))


def _size(n: int) -> str:
    for unit, size in (
        ("PiB", 1 << 50),
        ("TiB", 1 << 40),
        ("GiB", 1 << 30),
        ("MiB", 1 << 20),
        ("KiB", 1 << 10),
    ):
        if n >= size:
            return f"{n / size:.4g} {unit}"
    return f"{n} B"


def _plugins(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    missing = missing_plugins(requirements, node)
    text = " and ".join(f"{kind.lower()} plugin {name}" for kind, name in missing)
    return (len(missing), f"{_name(node)} has no {text}")


def _engine(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    return (
        0,
        (
            f"{_name(node)} has Engine {node.description.engine_version}, but the task needs "
            f"{requirements.engine}"
        ),
    )


def _source_guard(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    return (
        0,
        f"{_name(node)} needs a kernel that supports the source guard, and swarm_source_guard must not be false",
    )


def _constraints(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    parts = []
    for text in requirements.constraints:
        constraint = parse_constraint(text)
        if constraint.matches(node):
            continue
        value = value_of(constraint, node)
        if value is None:
            parts.append(f"nodes have no property {constraint.key}")
        elif not constraint.equal:
            parts.append(f"{constraint.key} is {value} on {_name(node)}, which is excluded")
        else:
            held = f"is {value}" if value else "is not set"
            parts.append(f"{constraint.key} {held} on {_name(node)}, but must be {constraint.value}")
    return (len(parts), "; ".join(parts))


def _platform(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    about = node.description
    architecture = ARCHITECTURES.get(about.architecture, about.architecture)
    wanted = " or ".join("/".join(part or "any" for part in p) for p in requirements.platforms)
    far = all(os and os != about.os for os, _ in requirements.platforms)
    return (far, f"{_name(node)} is {about.os}/{architecture}, but the image needs {wanted}")


def _ports(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    taken = [
        f"{port}/{protocol}"
        for protocol, port in requirements.ports
        if (protocol, port) in usage.nodes[node.id].ports
    ]
    return (len(taken), f"{' and '.join(taken)} {'is' if len(taken) == 1 else 'are'} in use on {_name(node)}")


def _held_ports(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    held = held_ports(requirements, node)
    text = "; ".join(ports.not_taken(ports.key(p), [(_name(node), p.holder)]) for p in held)
    # ``usage`` has every holder, but the view of an identity with named stacks has none.
    visible = (view.nodes.get(node.id) or node).description.held_ports
    service = view.services.get(preferences.service_id)
    is_restricted = service is not None and find_policy(view, service.spec.labels) is not None
    return (
        len(held),
        ports.hide_holders(text) if is_restricted or not any(p.holder for p in visible) else text,
    )


def _addresses(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    if not node.number:
        return (0, f"{_name(node)} has no subnet in the node network yet")
    return (1, f"all addresses of {_name(node)} are in use")


def _replicas(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    has = usage.nodes[node.id].by_service.get(preferences.service_id, 0)
    return (has, f"{_name(node)} already has {has} of at most {preferences.max_replicas} replicas")


def _affinity(
    usage: ClusterUsage, view: View, requirements: Requirements, preferences: Preferences, node: Node
) -> _Miss:
    def name(service_id: str) -> str:
        service = view.services.get(service_id)
        return (service and service.spec.name) or "(nonexistent)"

    apart = [s for s in preferences.apart_hard if node.id in usage.hosting.get(s, ())]
    parts = [
        f"no task of service {name(s)} on {_name(node)}"
        for s in preferences.with_hard
        if node.id not in usage.hosting.get(s, ())
    ]
    parts += [f"a task of service {name(s)} is on {_name(node)}" for s in apart]
    return (len(parts), "; ".join(parts))


_MISSES: dict[str, Callable[[ClusterUsage, View, Requirements, Preferences, Node], _Miss]] = {
    "ready": _ready,
    "resources": _resources,
    "plugins": _plugins,
    "engine": _engine,
    "source-guard": _source_guard,
    "constraints": _constraints,
    "platform": _platform,
    "held-ports": _held_ports,
    "ports": _ports,
    "addresses": _addresses,
    "max-replicas": _replicas,
    "affinity": _affinity,
}


# --- volumes ----------------------------------------------------------------------------------------------------------------
def _volumes(usage: ClusterUsage, preferences: Preferences) -> str:
    return "; ".join(where(usage, name) for name in preferences.held)


def where(usage: ClusterUsage, volume: str) -> str:
    """Which node holds a volume, and its state if it takes no tasks: ``volume "data" is on node n1, which is down``."""
    holders = [usage.rows[id_] for id_ in usage.volumes.get(volume, ())]
    if not holders:
        return f'volume "{volume}" is on no node'
    node = min(holders, key=lambda n: (not takes_tasks(n), n.id))
    state = state_of(node)
    return f'volume "{volume}" is on node {_name(node)}' + (f", which is {state}" if state else "")
