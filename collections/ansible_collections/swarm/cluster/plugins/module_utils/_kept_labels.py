# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the labels and constraints that stay when an option replaces the others. Pure.

1. Those that a stack, a maintenance or a migration has written stay, unless the option gives another value.
2. An object that is removed and created again stays in its stack.
3. Only ``exclusive`` removes a setting from a stack's service, because its file may have declared it.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import (
    _content_versions,
    _port_addresses,
    _secret_env,
)
from ansible_collections.swarm.cluster.plugins.module_utils import _service_parts as parts
from ansible_collections.swarm.cluster.plugins.module_utils._compare import Assignment
from ansible_collections.swarm.cluster.plugins.module_utils._maintenance import AVAILABILITY_LABEL, PIN_LABEL
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid

Json = dict[str, Any]
Path = tuple[str, ...]

_LABELS = ("Labels",)
_CONTAINER_LABELS = ("TaskTemplate", "ContainerSpec", "Labels")
_CONSTRAINTS = ("TaskTemplate", "Placement", "Constraints")

_STACK_LABEL = "com.docker.stack.namespace"
_MIGRATION_LABEL = "swarm-agent-migration"  # in JSON, what a migration has restricted
_OF_STACK = (_STACK_LABEL, "com.docker.stack.image", "swarm-agent-pre-start-of", "swarm-agent.data-mounts")
_KEPT = (*_OF_STACK, PIN_LABEL, _MIGRATION_LABEL, "swarm-agent.publish.handover")
_MEANING = ("swarm-agent.defaults", "swarm-agent.names")  # outside a stack, they are the user's
OF_NODE = (AVAILABILITY_LABEL, "swarm-agent.docker-node-id")


def select(labels: Json | None, names: Collection[str] = _KEPT) -> Json:
    """Return those of an object's labels that stay."""
    labels = labels or {}
    kept = {*names, *(_MEANING if _STACK_LABEL in labels else ())}
    return {name: value for name, value in labels.items() if name in kept}


def read_migration(spec: Json) -> Json:
    try:
        found = json.loads((spec.get("Labels") or {}).get(_MIGRATION_LABEL, ""))
    except ValueError:
        return {}
    return found if isinstance(found, dict) else {}


def keep(stated: list[Assignment], before: Json, *, is_whole: bool = False) -> list[Assignment]:
    """Apply rule 1. ``is_whole``: the maps and lists that no option states are replaced too."""
    kept = _find_labels(before, _KEPT)
    own = (*read_migration(before).get("Added", ()), f"node.id=={kept[_LABELS].get(PIN_LABEL)}")
    kept[_CONSTRAINTS] = [one for one in Assignment(_CONSTRAINTS, None).now(before) or () if one in own]
    paths = kept if is_whole else {one.path for one in stated}
    return _add(stated, {path: entries for path, entries in kept.items() if path in paths})


def keep_stack(stated: list[Assignment], replaced: Json) -> list[Assignment]:
    """Apply rule 2 to the assignments for the new object."""
    return _add(stated, _find_labels(replaced, _OF_STACK))


def check_settings(before: Json, after: Json) -> None:
    """Apply rule 3 to the labels of a service. The exempt ones follow other options."""
    exempt = {*_content_versions.list_own_labels(before), _port_addresses.LABEL, _secret_env.LABEL}
    lost = sorted(name for name in before.keys() - after.keys() - exempt if name.startswith("swarm-agent"))
    if lost and _STACK_LABEL in before:
        raise Invalid(
            "labels",
            f"would remove {', '.join(lost)} from a service of stack {before[_STACK_LABEL]}. "
            "Nothing was changed. Add them to labels, or change the stack's Compose file instead",
        )


def _find_labels(spec: Json, names: Collection[str]) -> dict[Path, Any]:
    return {path: select(Assignment(path, None).now(spec), names) for path in (_LABELS, _CONTAINER_LABELS)}


def _add(stated: list[Assignment], kept: dict[Path, Any]) -> list[Assignment]:
    wanted = {one.path: one for one in stated}
    for path, entries in kept.items():
        given = wanted[path].value if path in wanted else ()
        if entries and path == _CONSTRAINTS:
            wanted[path] = Assignment(path, list(dict.fromkeys([*given, *entries])), parts.constraints)
        elif entries and path in wanted:
            wanted[path] = Assignment(path, {**entries, **dict(given)})
        elif entries:  # first, so that it does not undo the assignments to single labels
            wanted = {path: Assignment(path, entries), **wanted}
    return list(wanted.values())
