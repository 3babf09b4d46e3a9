# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: adds the swarm's recommended defaults to the assignments of a service.

The manager has the table. Its values become assignments like stated ones, so C(exclusive) keeps them.
"""

from __future__ import annotations

from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._compare import Assignment, apply

Json = dict[str, Any]

LEVEL = 11
LABEL = "swarm-agent.defaults"
_LABELS = ("Labels",)
_ORDERS = (("UpdateConfig", "Order"), ("RollbackConfig", "Order"))


def add(
    client: Any, stated: list[Assignment], before: Json, after: Json, *, is_partial: bool
) -> list[Assignment]:
    """Return ``stated`` with the defaults. ``after``: the spec without them.

    ``is_partial``: omitted options keep their values.
    """
    omitted = [path for path in _ORDERS if all(one.path != path for one in stated)]
    request = apply(after, [Assignment(path, None) for path in omitted if after.get(path[0])])
    try:
        query = {"partial": "true"} if is_partial else None
        filled = client.call("POST", "/swarm-agent/service-defaults", query, request)
    except ApiError as error:
        if error.status != 404:  # an older agent
            raise
        return stated
    labels = filled.get("Labels") or {}
    if LABEL not in labels:
        return stated
    added = {name: value for name, value in labels.items() if name not in (after.get("Labels") or {})}
    if any(one.path == _LABELS for one in stated):
        found = [
            Assignment(_LABELS, {**one.value, **added}) if one.path == _LABELS else one for one in stated
        ]
    else:
        found = [*stated, *(Assignment((*_LABELS, name), value) for name, value in added.items())]
    for path in omitted:
        order, old = (Assignment(path, None).now(spec) for spec in (filled, before))
        # A stored stop-first would count as stated from then on.
        if order == "start-first" or (is_partial and old == "start-first"):
            found.append(Assignment(path, order))
    return found
