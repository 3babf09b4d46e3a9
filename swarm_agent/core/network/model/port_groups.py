"""Groups published ports that can share one rule, so that a range costs about as much as a port. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import compress
from operator import attrgetter
from typing import NamedTuple

from swarm_agent.core.network.model.contract import PortKey
from swarm_agent.core.network.model.plan import PortPlan

# A group has one round-robin counter, so a client that alternates between two ports would always get the
# same task on each. Services with a few ports therefore keep a rule for each.
MIN_GROUP = 16


class PortGroup(NamedTuple):
    protocol: str
    backends: tuple[str, ...]
    by_source: bool
    addresses: tuple[str, ...]
    allowed: tuple[str, ...]
    targets: dict[int, int]  # by published port


def select_alike(ports: Mapping[PortKey, PortPlan], others: Iterable[PortPlan]) -> dict[PortKey, PortPlan]:
    """Return the ports that may share a group with any of ``others``."""
    wanted = {port.backends for port in others if port.backends}
    if not wanted:
        return {}
    matches = map(wanted.__contains__, map(attrgetter("backends"), ports.values()))
    return {key: ports[key] for key in compress(ports, matches)}


def group_ports(ports: Mapping[PortKey, PortPlan]) -> dict[str, PortGroup]:
    """Return the ports that have backends, by the name of their chain."""
    alike: dict[tuple[str, tuple[str, ...], bool, tuple[str, ...], tuple[str, ...]], dict[int, int]] = {}
    for (protocol, number), port in ports.items():
        if port.backends:
            key = (protocol, port.backends, port.by_source, port.addresses, port.allowed)
            alike.setdefault(key, {})[number] = port.target
    groups = {}
    for key, targets in alike.items():
        parts = [targets] if len(targets) >= MIN_GROUP else [{n: target} for n, target in targets.items()]
        for part in parts:
            groups[f"port_{key[0]}_{min(part)}"] = PortGroup(*key, part)
    return groups
