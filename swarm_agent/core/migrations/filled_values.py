"""Removes the defaults that releases up to 0.12.0 filled into stored specs. Pure.

The leader and the nodes apply such defaults by themselves, and none is part of a revision, so no task
changes. ``ServiceSpec.defaulted`` records which values were filled in. Mounts were filled in too, but they
are part of the revision, so they stay.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.scheduler.start_order import START_FIRST, may_start_first
from swarm_agent.core.objects.kept_volumes import AFFINITY, UNREAD_IMAGE
from swarm_agent.core.objects.labels import readiness
from swarm_agent.core.objects.labels.options import LOGS, ROUTE_ERRORS, START_TIMEOUT
from swarm_agent.core.objects.labels.recommended import is_recommended
from swarm_agent.core.objects.spec.specs import STACK_LABEL, DefaultedValues, ServiceSpec, UpdateConfig

_LABELS = {
    AFFINITY: "require",
    START_TIMEOUT: "5m",
    LOGS: "rotate",
    readiness.LABEL: readiness.AUTO,
    ROUTE_ERRORS: "fail",
}
_UPDATE_CONFIG = UpdateConfig(parallelism=1)  # came with the order, if the spec had none
_NOTHING = DefaultedValues()


def record_defaults(spec: ServiceSpec) -> ServiceSpec:
    """Give a spec of 0.9 its record: each value that was a default then counts as one."""
    if spec.defaulted is not None or (found := _find_defaults(spec)) == _NOTHING:
        return spec
    return replace(spec, defaulted=found)


def remove_defaults(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec as its user stated it."""
    if spec.defaulted is None and UNREAD_IMAGE not in spec.labels:
        return spec
    filled = _select_present(spec.defaulted or _NOTHING, spec)
    update, rollback = spec.update_config, spec.rollback_config
    if update and filled.update_order:
        update = replace(update, order=None)
        update = None if update == _UPDATE_CONFIG else update
    if rollback and filled.rollback_order:
        rollback = replace(rollback, order=None)
    labels = {name: one for name, one in spec.labels.items() if name not in (*filled.labels, UNREAD_IMAGE)}
    stated = replace(spec, labels=labels, update_config=update, rollback_config=rollback)
    # An empty record keeps a repeated conversion from taking stated values for filled ones.
    return replace(stated, defaulted=None if _find_defaults(stated) == _NOTHING else _NOTHING)


def _find_defaults(spec: ServiceSpec) -> DefaultedValues:
    """Return the values that equal what 0.9 would have filled in."""
    labels = tuple(one for one in _LABELS if one != START_TIMEOUT or STACK_LABEL in spec.labels)
    has_order = is_recommended(spec) and may_start_first(spec)
    return _select_present(
        DefaultedValues(labels=labels, update_order=has_order, rollback_order=has_order), spec
    )


def _select_present(values: DefaultedValues, spec: ServiceSpec) -> DefaultedValues:
    """Return those of the values that the spec has as they were filled in."""
    if not is_recommended(spec):
        return _NOTHING
    update, rollback = (one and one.order for one in (spec.update_config, spec.rollback_config))
    return DefaultedValues(
        labels=tuple(one for one in _LABELS if one in values.labels and spec.labels.get(one) == _LABELS[one]),
        update_order=values.update_order and update == START_FIRST,
        rollback_order=values.rollback_order and rollback == START_FIRST,
    )
