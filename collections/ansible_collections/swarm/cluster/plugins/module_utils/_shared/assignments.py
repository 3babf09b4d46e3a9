# SPDX-License-Identifier: Apache-2.0
"""Compares options with a spec in Docker's JSON, and changes nothing else in it.

A stated option becomes one or more assignments. An omitted option has none, so it is neither compared nor
changed.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Iterable
from typing import Any

from .durations import duration_text
from .option_values import Invalid

Json = dict[str, Any]
FieldPath = tuple[str, ...]

_DURATIONS = frozenset(
    (
        *("Delay", "HeartbeatPeriod", "NodeCertExpiry", "Interval", "Monitor"),
        *("StartInterval", "StartPeriod", "StopGracePeriod", "Timeout", "Window"),
    )
)


class FieldAssignment:
    """A path in a spec and the value wanted there, where None removes it.

    ``normal`` is applied to both values before they are compared.
    """

    def __init__(self, path: FieldPath, value: Any, normal: Callable[[Any], Any] | None = None) -> None:
        self.path = path
        self.value = value
        self.normal = normal or plain

    @property
    def field(self) -> str:
        return ".".join(self.path)

    def now(self, spec: Json) -> Any:
        return get_field(spec, self.path)

    def holds(self, spec: Json) -> bool:
        return bool(self.normal(self.now(spec)) == self.normal(self.value))


def get_field(spec: Any, path: FieldPath) -> Any:
    for key in path:
        if not isinstance(spec, dict):
            return None
        spec = spec.get(key)
    return spec


def plain(value: Any) -> Any:
    """Return None for an empty value, because absent, null and empty mean the same in Docker's JSON."""
    return None if value in ({}, [], "", 0, False) else value


def as_set(value: Iterable[Any] | None) -> list[str]:
    """Normalise a list whose order does not matter."""
    return sorted(map(str, value or ()))


def difference(spec: Json, assignments: Iterable[FieldAssignment]) -> list[FieldAssignment]:
    """Return the assignments that do not hold in ``spec``."""
    return [one for one in assignments if not one.holds(spec)]


def apply(spec: Json, assignments: Iterable[FieldAssignment]) -> Json:
    """Return a copy of ``spec`` in which the assignments hold."""
    result = copy.deepcopy(spec)
    for assignment in assignments:
        at = result
        for key in assignment.path[:-1]:
            if not isinstance(at.get(key), dict):
                at[key] = {}
            at = at[key]
        if assignment.value is None:
            at.pop(assignment.path[-1], None)
        else:
            at[assignment.path[-1]] = copy.deepcopy(assignment.value)
    return result


def find_option(field: str, given: Json, assign: Callable[[Json], list[FieldAssignment]]) -> str:
    """Return the option that a field of the spec comes from, such as ``mounts[0]``, or "".

    ``assign`` returns the assignments of some of the ``given`` options.
    """
    for option, value in sorted(given.items()):
        try:
            found = [] if value is None else assign({option: value})
        except Invalid:
            continue
        for one in found:
            if field == one.field or field.startswith((f"{one.field}.", f"{one.field}[")):
                index: Any = re.match(r"(\[\d+\])?", field[len(one.field) :])
                return option + str(index[0])
    return ""


def readable(key: str, value: Any) -> Any:
    """Return a value with its durations and permissions as text, such as 1m30s and 0444, at any depth."""
    if isinstance(value, dict):
        return {inner: readable(inner, one) for inner, one in value.items()}
    if isinstance(value, list):
        return [readable("", one) for one in value]
    if not isinstance(value, int) or isinstance(value, bool):
        return value
    return duration_text(value) if key in _DURATIONS else f"0{value:o}" if key == "Mode" else value


def diff(before: Json, after: Json, changed: list[FieldAssignment]) -> Json:
    """Return Ansible's diff of the changed fields."""
    return {"before": _select(before, changed), "after": _select(after, changed)}


def _select(spec: Json, changed: list[FieldAssignment]) -> Json:
    values = ((one.path, one.now(spec)) for one in changed)
    return apply(
        {}, (FieldAssignment(path, readable(path[-1], one)) for path, one in values if one is not None)
    )
