# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: keeps the defaults that releases up to 0.12.0 stored in a service.

Only the manager knows which values these are. They become assignments like stated ones, so that an unchanged
task changes nothing, also with C(exclusive).
"""

from __future__ import annotations

from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _service_parts as parts
from ansible_collections.swarm.cluster.plugins.module_utils._compare import Assignment, apply
from ansible_collections.swarm.cluster.plugins.module_utils._kept_volumes import list_kept

Json = dict[str, Any]

_LABEL = "swarm-agent.defaults"
_RECORD = "SwarmAgentDefaults"
_LABELS = ("Labels",)
_ORDERS = (("UpdateConfig", "Order"), ("RollbackConfig", "Order"))
_MOUNTS = ("TaskTemplate", "ContainerSpec", "Mounts")


def has_any(before: Json) -> bool:
    return _LABEL in (before.get("Labels") or {}) or bool(list_kept(before))


def _add_mounts(stated: list[Assignment], after: Json, filled: Json) -> list[Assignment]:
    """Add the named volumes that have replaced anonymous ones."""
    mounts = Assignment(_MOUNTS, Assignment(_MOUNTS, None).now(filled), parts.mounts)
    return stated if mounts.holds(after) else [*(one for one in stated if one.path != _MOUNTS), mounts]


def add(
    client: Any, stated: list[Assignment], before: Json, after: Json, *, is_partial: bool, headers: Json
) -> tuple[list[Assignment], Json]:
    """Return ``stated`` with the defaults, and the field that records them.

    ``after``: the spec without them. ``is_partial``: omitted options keep their values.
    """
    omitted = [path for path in _ORDERS if all(one.path != path for one in stated)]
    request = apply(after, [Assignment(path, None) for path in omitted if after.get(path[0])])
    query = {"partial": "true"} if is_partial else None
    filled = client.call("POST", "/swarm-agent/service-defaults", query, request, headers)
    labels = filled.get("Labels") or {}
    if _LABEL not in labels and not list_kept(before):
        return stated, {}
    stated = _add_mounts(stated, after, filled)
    given = after.get("Labels") or {}
    added = {name: value for name, value in labels.items() if given.get(name) != value}
    if any(one.path == _LABELS for one in stated):
        found = [
            Assignment(_LABELS, {**one.value, **added}) if one.path == _LABELS else one for one in stated
        ]
    else:
        found = [*stated, *(Assignment((*_LABELS, name), value) for name, value in added.items())]
        found += [Assignment((*_LABELS, name), None) for name in given if name not in labels]
    for path in omitted:
        order, old = (Assignment(path, None).now(spec) for spec in (filled, before))
        # A stored stop-first would count as stated from then on.
        if order == "start-first" or (is_partial and old == "start-first"):
            found.append(Assignment(path, order))
    return found, {key: filled[key] for key in filled.keys() & {_RECORD}}
