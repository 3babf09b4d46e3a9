"""Keeps the defaults that releases up to 0.12.0 stored in a service. Pure.

``/swarm-agent/service-defaults`` knows which values these are. They become assignments like stated ones, so
that an unchanged task changes nothing, also with ``exclusive``.
"""

from __future__ import annotations

import re

from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.options import DEFAULTS
from swarm_agent.declarations import service_parts as parts
from swarm_agent.declarations.service_fields import CONTAINER, LABELS
from swarm_agent.shared.assignments import FieldAssignment, FieldPath, apply, get_field

_RECORD = "SwarmAgentDefaults"
_ORDERS = (("UpdateConfig", "Order"), ("RollbackConfig", "Order"))
_MOUNTS = (*CONTAINER, "Mounts")


def has_any(before: Json) -> bool:
    return DEFAULTS in (before.get("Labels") or {}) or _has_named_volume(before)


def _has_named_volume(spec: Json) -> bool:
    """Return whether a mount has a source that the swarm may have named after the service."""
    pattern = re.escape(spec.get("Name") or "") + r"_.*-[0-9a-f]{6}(_\{\{\.Task\.Slot\}\})?"
    return any(re.fullmatch(pattern, one.get("Source") or "") for one in get_field(spec, _MOUNTS) or ())


def _list_omitted_orders(stated: list[FieldAssignment]) -> list[FieldPath]:
    return [path for path in _ORDERS if all(one.path != path for one in stated)]


def build_request(stated: list[FieldAssignment], after: Json) -> Json:
    """Return the spec for which to get the defaults. ``after``: the spec without them."""
    return apply(
        after, [FieldAssignment(path, None) for path in _list_omitted_orders(stated) if after.get(path[0])]
    )


def add(
    stated: list[FieldAssignment], before: Json, after: Json, filled: Json, *, is_partial: bool
) -> tuple[list[FieldAssignment], Json]:
    """Return ``stated`` with the defaults, and the field that records them.

    ``filled``: the response to ``build_request``. ``is_partial``: omitted options keep their values.
    """
    labels, given = filled.get("Labels") or {}, after.get("Labels") or {}
    if DEFAULTS not in labels and not _has_named_volume(before):
        return stated, {}
    found = list(stated)
    mounts = FieldAssignment(_MOUNTS, get_field(filled, _MOUNTS), parts.mounts)
    if not mounts.holds(after):  # named volumes have replaced anonymous ones
        found = [*(one for one in stated if one.path != _MOUNTS), mounts]
    added = {name: value for name, value in labels.items() if given.get(name) != value}
    if any(one.path == LABELS for one in stated):
        found = [FieldAssignment(LABELS, one.value | added) if one.path == LABELS else one for one in found]
    else:
        found += [FieldAssignment((*LABELS, name), value) for name, value in added.items()]
        found += [FieldAssignment((*LABELS, name), None) for name in given if name not in labels]
    for path in _list_omitted_orders(stated):
        order, old = get_field(filled, path), get_field(before, path)
        # A stored stop-first would count as stated from then on.
        if order == "start-first" or (is_partial and old == "start-first"):
            found.append(FieldAssignment(path, order))
    return found, {key: filled[key] for key in filled.keys() & {_RECORD}}
