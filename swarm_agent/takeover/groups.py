"""Decides which services move together, and how each one moves. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from swarm_agent.core.objects.json_types import Json
from swarm_agent.takeover import specs
from swarm_agent.takeover.client import TakeoverError, dig
from swarm_agent.takeover.snapshot import PREDEFINED, SwarmListing, get_name, has_completed

OVERLAP, STOP_FIRST, JOB = "overlap", "stop-first", "job"


@dataclass(frozen=True)
class TakeoverOptions:
    groups: Sequence[str] = ()
    accept: Sequence[str] = ()
    overlap: Sequence[str] = ()
    stop_first: Sequence[str] = ()
    drain: float = 30
    check: bool = False


def _get_stack(service: Json) -> str:
    return str(dig(service, "Spec", "Labels", specs.STACK) or get_name(service))


def find_groups(old: SwarmListing) -> dict[str, list[str]]:
    """Service ids by group. A group is named after its first stack if that is unique, else first service."""
    components: list[set[str]] = []
    for id_, service in old.services.items():
        targets = (network["Target"] for network in specs.list_networks(service["Spec"]))
        linked = {id_, *(target for target in targets if old.networks[target]["Name"] not in PREDEFINED)}
        merged = linked.union(*(other for other in components if other & linked))
        components = [*(other for other in components if not other & linked), merged]
    groups = [sorted((old.services[i] for i in ids if i in old.services), key=get_name) for ids in components]
    uses = Counter(name for group in groups for name in {*map(_get_stack, group), *map(get_name, group)})
    named = {}
    for group in groups:
        stack = _get_stack(group[0])
        named[stack if uses[stack] == 1 else get_name(group[0])] = [service["ID"] for service in group]
    return dict(sorted(named.items()))


def select_groups(old: SwarmListing, names: Sequence[str]) -> dict[str, list[str]]:
    """The groups that contain the named stacks or services; all if none is named."""
    groups = find_groups(old)
    selected: dict[str, list[str]] = {}
    for name in names:
        meant = {id_ for id_, item in old.services.items() if name in (get_name(item), _get_stack(item))}
        if not meant:
            raise TakeoverError(
                f"Docker Swarm has no stack or service {name}; its groups: {', '.join(groups)}"
            )
        selected |= {group: ids for group, ids in groups.items() if meant.intersection(ids)}
    return selected or groups


def find_conflict(spec: Json, networks: Mapping[str, Json]) -> str:
    """Why two copies of a service must never run at once, or ""."""
    if specs.is_writer(spec):
        return "writable mount"
    for attachment in specs.list_networks(spec):
        driver = dig(networks.get(attachment["Target"]), "Driver") or attachment["Target"]
        if driver in ("host", "macvlan", "ipvlan"):  # ports or addresses would collide
            return f"{driver} network"
    return ""


def choose_method(old: SwarmListing, id_: str, options: TakeoverOptions, marked: str = "") -> tuple[str, str]:
    """The method and its reason. ``marked``: the user's choice in an earlier command."""
    spec = specs.restore(old.services[id_]["Spec"])
    marked = get_mark(spec["Name"], options) or marked
    if specs.is_job(spec) or has_completed(spec, old.tasks.get(id_, [])):
        return JOB, "not run again"
    if conflict := find_conflict(spec, old.networks):
        return STOP_FIRST, conflict
    if marked:
        return marked, "as requested"
    replicas = specs.get_replicas(spec)
    if replicas is None:  # a global service may be constrained to one node
        replicas = len({task.get("NodeID") for task in old.tasks.get(id_, [])})
    return (STOP_FIRST, "single replica") if replicas == 1 else (OVERLAP, "stateless")


def get_mark(name: str, options: TakeoverOptions) -> str:
    return STOP_FIRST if name in options.stop_first else OVERLAP if name in options.overlap else ""


def check_marks(old: SwarmListing, options: TakeoverOptions) -> None:
    by_name = {get_name(service): service["Spec"] for service in old.services.values()}
    for name in (*options.overlap, *options.stop_first):
        if name not in by_name:
            raise TakeoverError(f"Docker Swarm has no service {name}")
    for name in options.overlap:
        if name in options.stop_first:
            raise TakeoverError(f"{name} cannot be given to both --overlap and --stop-first")
        if conflict := find_conflict(by_name[name], old.networks):
            raise TakeoverError(f"{name} cannot overlap, because it has a {conflict}")
