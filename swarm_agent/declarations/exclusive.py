"""What ``exclusive`` adds to the assignments of a service's options. Pure.

A field that no option assigns is reset only if it differs from its default. Clients spell defaults
differently, and another spelling may replace the tasks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from swarm_agent.core.objects.json_types import Json
from swarm_agent.declarations import kept_labels
from swarm_agent.declarations import service_parts as parts
from swarm_agent.declarations.service_fields import (
    CONTAINER,
    DEFAULT_POLICY,
    IMAGE,
    LABELS,
    TEMPLATE,
    without_live_count,
)
from swarm_agent.shared.assignments import FieldAssignment, FieldPath, apply, plain
from swarm_agent.shared.hidden_values import compare_variables
from swarm_agent.shared.version_labels import list_own_labels

_CONSTRAINTS = (*TEMPLATE, "Placement", "Constraints")
_PLATFORMS = (*TEMPLATE, "Placement", "Platforms")
_COUNTS = (("Mode", "Replicated", "Replicas"), ("Mode", "ReplicatedJob", "TotalCompletions"))
_MAPS = (LABELS, (*CONTAINER, "Labels"), (*CONTAINER, "Sysctls"))

# Fields that a reset sets to this value, because the API reads a missing one differently.
_STATED_DEFAULTS: dict[FieldPath, Any] = {
    **dict.fromkeys((*_COUNTS, ("Mode", "ReplicatedJob", "MaxConcurrent")), 1),
    **{
        (policy, field): value
        for policy in ("UpdateConfig", "RollbackConfig")
        for field, value in DEFAULT_POLICY.items()
    },
}
# Any other field has its default if it is empty or zero.
_DEFAULTS: dict[FieldPath, Any] = {
    **_STATED_DEFAULTS,
    ("UpdateConfig", "Order"): "stop-first",
    ("RollbackConfig", "Order"): "stop-first",
    ("EndpointSpec", "Mode"): "vip",
    (*TEMPLATE, "Runtime"): "container",
    (*TEMPLATE, "RestartPolicy", "Condition"): "any",
    (*TEMPLATE, "RestartPolicy", "Delay"): 5 * 10**9,
    (*TEMPLATE, "Resources", "SwapBytes"): None,
    (*TEMPLATE, "Resources", "MemorySwappiness"): None,
    (*CONTAINER, "Isolation"): "default",
    (*CONTAINER, "StopGracePeriod"): 10 * 10**9,
}
_MOUNT_FIELDS = ("Propagation", "Labels", "NoCopy", "DriverConfig", "SizeBytes", "Mode")


def _name_mounts(mounts: list[Json]) -> Iterator[str]:
    """Also name the settings for which the module has no option."""
    for mount in mounts:
        yield mount["Target"]
        for section in ("BindOptions", "VolumeOptions", "TmpfsOptions"):
            for field, value in (mount.get(section) or {}).items():
                if value and field not in _MOUNT_FIELDS:
                    yield f"{mount['Target']}.{field}"


def _name_by(key: str) -> Callable[[list[Json]], Iterable[str]]:
    return lambda entries: (entry[key] for entry in entries)


# How to name the entries of a list or map.
_ENTRIES: dict[FieldPath, Callable[[Any], Iterable[str]]] = {
    **dict.fromkeys((*_MAPS, (*CONTAINER, "Groups"), (*CONTAINER, "Hosts")), list),
    (*CONTAINER, "Env"): lambda env: (one[0] for one in compare_variables(env, ())),
    (*CONTAINER, "Mounts"): _name_mounts,
    (*CONTAINER, "Secrets"): _name_by("SecretName"),
    (*CONTAINER, "Configs"): _name_by("ConfigName"),
    (*CONTAINER, "Ulimits"): _name_by("Name"),
    (*CONTAINER, "CapabilityAdd"): parts.capabilities,
    (*CONTAINER, "CapabilityDrop"): parts.capabilities,
    (*TEMPLATE, "Networks"): _name_by("Target"),
    _CONSTRAINTS: parts.constraints,
    ("EndpointSpec", "Ports"): lambda ports: (f"{one[3]}/{one[1]}" for one in parts.ports(ports)),
}


def complete(
    stated: list[FieldAssignment], before: Json, version_labels: dict[str, str], *, keeps_count: bool
) -> tuple[list[FieldAssignment], list[str]]:
    """Return the assignments for the whole spec, and the paths that change because they are omitted.

    The paths include the entries that a stated list or map lacks.
    """
    wanted = {one.path: one for one in kept_labels.keep(stated, before, is_whole=True)}
    if version_labels:
        given = wanted[LABELS].value if LABELS in wanted else {}
        wanted[LABELS] = FieldAssignment(LABELS, {**version_labels, **given})
    omitted = []
    for path, one in wanted.items():
        if lost := _list_lost_entries(one, before):
            omitted += [".".join((*path, name)) for name in lost]
            wanted[path] = FieldAssignment(path, one.value)  # its own comparison may ignore the difference
    spared = [("Name",), (*TEMPLATE, "ForceUpdate"), *(_COUNTS if keeps_count else ())]
    if "Replicas" in kept_labels.read_migration(before):
        spared += [*_COUNTS, (*TEMPLATE, "Placement", "MaxReplicas")]
    if wanted[IMAGE].holds(before):
        spared.append(_PLATFORMS)
    resets = _list_resets(before, (), {*wanted, *spared})
    found = without_live_count(before, [*wanted.values(), *resets])
    bare = apply(before, [FieldAssignment(_PLATFORMS, None)])  # they belong to the former image
    omitted += [
        ".".join(one.path)
        for one in found
        if one.path not in wanted and not is_default(one.path, one.now(bare))
    ]
    return found, sorted(omitted)


def _list_lost_entries(wanted: FieldAssignment, before: Json) -> list[str]:
    name, old = _ENTRIES.get(wanted.path), wanted.now(before)
    if name is None or not old:
        return []
    own = list_own_labels(old) if wanted.path == LABELS else ()
    return sorted(set(name(old)).difference(name(wanted.value), own))


def _list_resets(section: Json, parent: FieldPath, assigned: set[FieldPath]) -> Iterator[FieldAssignment]:
    for key, value in section.items():
        path = (*parent, key)
        if path in assigned or is_default(path, value):
            continue
        is_partly_assigned = any(one[: len(path)] == path for one in assigned)
        if isinstance(value, dict) and (is_partly_assigned or path[0] in ("Mode", "EndpointSpec")):
            yield from _list_resets(value, path, assigned)
        else:
            yield FieldAssignment(path, _STATED_DEFAULTS.get(path), lambda value: value)


def is_default(path: FieldPath, value: Any) -> bool:
    if isinstance(value, dict) and path not in _MAPS:
        return all(is_default((*path, key), inner) for key, inner in value.items())
    return value in (None, "", _DEFAULTS[path]) if path in _DEFAULTS else plain(value) is None
