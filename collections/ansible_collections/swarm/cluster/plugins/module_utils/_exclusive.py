# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: what C(exclusive) adds to the assignments of a service's options. Pure.

A field that no option assigns is reset only if it differs from its default. Clients spell defaults
differently, and another spelling may replace the tasks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import (
    _content_versions,
    _kept_labels,
    _service,
)
from ansible_collections.swarm.cluster.plugins.module_utils import _service_parts as parts
from ansible_collections.swarm.cluster.plugins.module_utils._compare import Assignment, apply, plain
from ansible_collections.swarm.cluster.plugins.module_utils._shared import hidden_values

Json = dict[str, Any]
Path = tuple[str, ...]

_TEMPLATE = ("TaskTemplate",)
_CONTAINER = (*_TEMPLATE, "ContainerSpec")
_LABELS = ("Labels",)
_IMAGE = (*_CONTAINER, "Image")
_CONSTRAINTS = (*_TEMPLATE, "Placement", "Constraints")
_PLATFORMS = (*_TEMPLATE, "Placement", "Platforms")
_COUNTS = (("Mode", "Replicated", "Replicas"), ("Mode", "ReplicatedJob", "TotalCompletions"))
_MAPS = (_LABELS, (*_CONTAINER, "Labels"), (*_CONTAINER, "Sysctls"))

# Fields that a reset sets to this value, because the API reads a missing one differently.
_STATED_DEFAULTS: dict[Path, Any] = {
    **dict.fromkeys((*_COUNTS, ("Mode", "ReplicatedJob", "MaxConcurrent")), 1),
    **{
        (policy, field): value
        for policy in ("UpdateConfig", "RollbackConfig")
        for field, value in _service.DEFAULT_POLICY.items()
    },
}
# Any other field has its default if it is empty or zero.
_DEFAULTS: dict[Path, Any] = {
    **_STATED_DEFAULTS,
    ("UpdateConfig", "Order"): "stop-first",
    ("RollbackConfig", "Order"): "stop-first",
    ("EndpointSpec", "Mode"): "vip",
    (*_TEMPLATE, "Runtime"): "container",
    (*_TEMPLATE, "RestartPolicy", "Condition"): "any",
    (*_TEMPLATE, "RestartPolicy", "Delay"): 5 * 10**9,
    (*_TEMPLATE, "Resources", "SwapBytes"): None,
    (*_TEMPLATE, "Resources", "MemorySwappiness"): None,
    (*_CONTAINER, "Isolation"): "default",
    (*_CONTAINER, "StopGracePeriod"): 10 * 10**9,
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
_ENTRIES: dict[Path, Callable[[Any], Iterable[str]]] = {
    **dict.fromkeys((*_MAPS, (*_CONTAINER, "Groups"), (*_CONTAINER, "Hosts")), list),
    (*_CONTAINER, "Env"): lambda env: (one[0] for one in hidden_values.compare_variables(env, ())),
    (*_CONTAINER, "Mounts"): _name_mounts,
    (*_CONTAINER, "Secrets"): _name_by("SecretName"),
    (*_CONTAINER, "Configs"): _name_by("ConfigName"),
    (*_CONTAINER, "Ulimits"): _name_by("Name"),
    (*_CONTAINER, "CapabilityAdd"): parts.capabilities,
    (*_CONTAINER, "CapabilityDrop"): parts.capabilities,
    (*_TEMPLATE, "Networks"): _name_by("Target"),
    _CONSTRAINTS: parts.constraints,
    ("EndpointSpec", "Ports"): lambda ports: (f"{one[3]}/{one[1]}" for one in parts.ports(ports)),
}


def complete(
    stated: list[Assignment], before: Json, version_labels: dict[str, str], *, keeps_count: bool
) -> tuple[list[Assignment], list[str]]:
    """Return the assignments for the whole spec, and the paths that change because they are omitted.

    The paths include the entries that a stated list or map lacks.
    """
    wanted = {one.path: one for one in _kept_labels.keep(stated, before, is_whole=True)}
    if version_labels:
        given = wanted[_LABELS].value if _LABELS in wanted else {}
        wanted[_LABELS] = Assignment(_LABELS, {**version_labels, **given})
    omitted = []
    for path, one in wanted.items():
        if lost := _list_lost_entries(one, before):
            omitted += [".".join((*path, name)) for name in lost]
            wanted[path] = Assignment(path, one.value)  # its own comparison may ignore the difference
    spared = [("Name",), (*_TEMPLATE, "ForceUpdate"), *(_COUNTS if keeps_count else ())]
    if "Replicas" in _kept_labels.read_migration(before):
        spared += [*_COUNTS, (*_TEMPLATE, "Placement", "MaxReplicas")]
    if wanted[_IMAGE].holds(before):
        spared.append(_PLATFORMS)
    resets = _list_resets(before, (), {*wanted, *spared})
    found = _service.without_live_count(before, [*wanted.values(), *resets])
    bare = apply(before, [Assignment(_PLATFORMS, None)])  # they belong to the former image
    omitted += [
        ".".join(one.path)
        for one in found
        if one.path not in wanted and not is_default(one.path, one.now(bare))
    ]
    return found, sorted(omitted)


def _list_lost_entries(wanted: Assignment, before: Json) -> list[str]:
    name, old = _ENTRIES.get(wanted.path), wanted.now(before)
    if name is None or not old:
        return []
    own = _content_versions.list_own_labels(old) if wanted.path == _LABELS else ()
    return sorted(set(name(old)).difference(name(wanted.value), own))


def _list_resets(section: Json, parent: Path, assigned: set[Path]) -> Iterator[Assignment]:
    for key, value in section.items():
        path = (*parent, key)
        if path in assigned or is_default(path, value):
            continue
        is_partly_assigned = any(one[: len(path)] == path for one in assigned)
        if isinstance(value, dict) and (is_partly_assigned or path[0] in ("Mode", "EndpointSpec")):
            yield from _list_resets(value, path, assigned)
        else:
            yield Assignment(path, _STATED_DEFAULTS.get(path), lambda value: value)


def is_default(path: Path, value: Any) -> bool:
    if isinstance(value, dict) and path not in _MAPS:
        return all(is_default((*path, key), inner) for key, inner in value.items())
    return value in (None, "", _DEFAULTS[path]) if path in _DEFAULTS else plain(value) is None
