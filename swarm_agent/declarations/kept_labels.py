"""The labels and constraints that stay when an option replaces the others. Pure.

1. Those that a stack, a maintenance or a migration has written stay, unless the option gives another value.
2. An object that is removed and created again stays in its stack.
3. Only ``exclusive`` removes a setting from a stack's service, because its file may have declared it.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from typing import Any

from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.handover import MIGRATION
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.declarations import service_parts as parts
from swarm_agent.declarations.option_labels import OPTION_LABELS
from swarm_agent.shared.assignments import FieldAssignment, FieldPath, get_field
from swarm_agent.shared.option_values import Invalid
from swarm_agent.shared.version_labels import list_own_labels

_LABELS = ("Labels",)
_CONTAINER_LABELS = ("TaskTemplate", "ContainerSpec", "Labels")
_CONSTRAINTS = ("TaskTemplate", "Placement", "Constraints")

_PIN_LABEL = "swarm-agent-maintenance-pin"
_OF_STACK = (STACK_LABEL, "com.docker.stack.image", "swarm-agent-pre-start-of", "swarm-agent.data-mounts")
_KEPT = (*_OF_STACK, _PIN_LABEL, MIGRATION, "swarm-agent.publish.handover")
_MEANING = ("swarm-agent.defaults", "swarm-agent.names")  # outside a stack, they are the user's


def select(labels: Json | None, names: Collection[str] = _KEPT) -> Json:
    """Return those of an object's labels that stay."""
    labels = labels or {}
    kept = {*names, *(_MEANING if STACK_LABEL in labels else ())}
    return {name: value for name, value in labels.items() if name in kept}


def read_migration(spec: Json) -> Json:
    """Return what a migration from Docker Swarm has restricted."""
    try:
        found = json.loads((spec.get("Labels") or {}).get(MIGRATION, ""))
    except (ValueError, RecursionError):
        return {}
    return found if isinstance(found, dict) else {}


def keep(stated: list[FieldAssignment], before: Json, *, is_whole: bool = False) -> list[FieldAssignment]:
    """Apply rule 1. ``is_whole``: the maps and lists that no option states are replaced too."""
    kept = _find_labels(before, _KEPT)
    own = (*read_migration(before).get("Added", ()), f"node.id=={kept[_LABELS].get(_PIN_LABEL)}")
    kept[_CONSTRAINTS] = [one for one in get_field(before, _CONSTRAINTS) or () if one in own]
    paths = kept if is_whole else {one.path for one in stated}
    return _add(stated, {path: entries for path, entries in kept.items() if path in paths})


def keep_stack(stated: list[FieldAssignment], replaced: Json) -> list[FieldAssignment]:
    """Apply rule 2 to the assignments for the new object."""
    return _add(stated, _find_labels(replaced, _OF_STACK))


def check_settings(before: Json, after: Json) -> None:
    """Apply rule 3 to the labels of a service. The exempt ones follow other options."""
    exempt = {*list_own_labels(before), *OPTION_LABELS}
    lost = sorted(name for name in before.keys() - after.keys() - exempt if name.startswith("swarm-agent"))
    if lost and STACK_LABEL in before:
        raise Invalid(
            "labels",
            f"would remove {', '.join(lost)} from a service of stack {before[STACK_LABEL]}. "
            "Nothing was changed. Add them to labels, or change the stack's Compose file instead",
        )


def _find_labels(spec: Json, names: Collection[str]) -> dict[FieldPath, Any]:
    return {path: select(get_field(spec, path), names) for path in (_LABELS, _CONTAINER_LABELS)}


def _add(stated: list[FieldAssignment], kept: dict[FieldPath, Any]) -> list[FieldAssignment]:
    wanted = {one.path: one for one in stated}
    for path, entries in kept.items():
        given = wanted[path].value if path in wanted else ()
        if entries and path == _CONSTRAINTS:
            wanted[path] = FieldAssignment(path, list(dict.fromkeys([*given, *entries])), parts.constraints)
        elif entries and path in wanted:
            wanted[path] = FieldAssignment(path, {**entries, **dict(given)})
        elif entries:  # first, so that it does not undo the assignments to single labels
            wanted = {path: FieldAssignment(path, entries), **wanted}
    return list(wanted.values())
