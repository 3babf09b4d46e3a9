# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: compare the given options with the current specification, and change nothing else.

A given option becomes one or more assignments: a path in the specification, the value wanted there, and how to normalise
both values before comparing. An option that is omitted has no assignment, so it is neither compared nor changed.
"""

from __future__ import annotations

import copy
import re

from ansible_collections.swarm.cluster.plugins.module_utils._shared.durations import duration_text
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid


class Assignment:
    """A path in a specification and the value wanted there; ``None`` removes it."""

    def __init__(self, path, value, normal=None):
        self.path = path
        self.value = value
        self.normal = normal or plain

    def now(self, spec):
        for key in self.path:
            if not isinstance(spec, dict):
                return None
            spec = spec.get(key)
        return spec

    def holds(self, spec):
        return self.normal(self.now(spec)) == self.normal(self.value)


def plain(value):
    """Absent, null and empty mean the same in Docker's JSON."""
    return None if value in ({}, [], "", 0, False) else value


def as_set(value):
    """For lists whose order does not matter."""
    return sorted(map(str, value or ()))


def option_of(path, params, assignments):
    """The option that a field of the specification comes from, as the user wrote it (C(mounts[0])); "" if there is none. ``assignments`` returns
    those of some options; the others are ``None``."""
    for option, value in sorted(params.items()):
        try:
            found = assignments(dict(dict.fromkeys(params), **{option: value})) if value is not None else []
        except Invalid:
            continue
        for assignment in found:
            field = ".".join(assignment.path)
            if path == field or path.startswith((field + ".", field + "[")):
                index = re.match(r"\[\d+\]", path[len(field) :])
                return option + (index.group() if index else "")
    return ""


def difference(spec, assignments):
    """The assignments that do not hold in ``spec``."""
    return [a for a in assignments if not a.holds(spec)]


def apply(spec, assignments):
    """A copy of ``spec`` in which the assignments hold."""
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


_DURATIONS = {"Delay", "HeartbeatPeriod", "NodeCertExpiry", "Interval", "Monitor", "StartInterval", "StartPeriod", "StopGracePeriod", "Timeout", "Window"}


def readable(key, value):
    """A value of Docker's JSON for people: durations as 1m30s, at any depth."""
    if isinstance(value, dict):
        return {inner: readable(inner, one) for inner, one in value.items()}
    if isinstance(value, list):
        return [readable("", one) for one in value]
    return duration_text(value) if key in _DURATIONS and isinstance(value, int) and not isinstance(value, bool) else value


def show(spec, changed):
    """Only the changed values, as nested maps: one half of a diff."""
    result = {}
    for assignment in changed:
        value = assignment.now(spec)
        if value is None:
            continue
        at = result
        for key in assignment.path[:-1]:
            at = at.setdefault(key, {})
        at[assignment.path[-1]] = readable(assignment.path[-1], value)
    return result


def diff(before, after, changed):
    return {"before": show(before, changed), "after": show(after, changed)}
