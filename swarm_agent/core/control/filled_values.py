"""Tells the defaults that releases up to 0.12.0 filled into stored specs from the values that users stated.

Nothing fills in such values any more. ``ServiceSpec.defaulted`` records those that a service still has.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.scheduler.start_order import START_FIRST, may_start_first
from swarm_agent.core.objects.kept_volumes import AFFINITY
from swarm_agent.core.objects.labels import readiness
from swarm_agent.core.objects.labels.options import LOGS, ROUTE_ERRORS, START_TIMEOUT
from swarm_agent.core.objects.labels.recommended import is_recommended
from swarm_agent.core.objects.spec.specs import STACK_LABEL, DefaultedValues, ServiceSpec, UpdateConfig

LABELS = {
    AFFINITY: "require",
    START_TIMEOUT: "5m",
    LOGS: "rotate",
    readiness.LABEL: readiness.AUTO,
    ROUTE_ERRORS: "fail",
}
UPDATE_CONFIG = UpdateConfig(parallelism=1)  # came with the order, if the spec had none
_NOTHING = DefaultedValues()
_ALL = DefaultedValues(labels=tuple(LABELS), update_order=True, rollback_order=True)


def list_filled(spec: ServiceSpec) -> DefaultedValues:
    if not is_recommended(spec):
        return _NOTHING
    return select_present(spec.defaulted or _NOTHING, spec)


def select_present(values: DefaultedValues, spec: ServiceSpec) -> DefaultedValues:
    """Return those of the values that the spec has as they were filled in."""
    update, rollback = list_orders(spec)
    return DefaultedValues(
        labels=tuple(one for one in LABELS if one in values.labels and spec.labels.get(one) == LABELS[one]),
        update_order=values.update_order and update == START_FIRST,
        rollback_order=values.rollback_order and rollback == START_FIRST,
    )


def record_defaults(spec: ServiceSpec) -> ServiceSpec:
    """Give a spec of 0.9 its record: each value that was a default then counts as one.

    The record is no part of a revision, so no task changes. The conversion stores it. Under a leader of
    the previous release, other managers need it too, so it moves to the migrations when that support ends.
    """
    if spec.defaulted is not None or not is_recommended(spec):
        return spec
    labels = tuple(one for one in LABELS if one != START_TIMEOUT or STACK_LABEL in spec.labels)
    has_order = may_start_first(spec)
    possible = DefaultedValues(labels=labels, update_order=has_order, rollback_order=has_order)
    found = select_present(possible, spec)
    return spec if found == _NOTHING else replace(spec, defaulted=found)


def prepare_write(spec: ServiceSpec, stored: ServiceSpec | None) -> ServiceSpec:
    """Return the spec with its record, and without a filled order that no longer suits it. Idempotent.

    An update through Docker's API repeats all values, so those that it leaves unchanged keep their origin.
    """
    if not is_recommended(spec):
        return spec if spec.defaulted is None else replace(spec, defaulted=None)
    before = list_filled(stored) if stored else _NOTHING
    spec = check_order(replace(spec, defaulted=select_present(spec.defaulted or before, spec)))
    # Another spelling of the same record would count as a change.
    unchanged = replace(spec, defaulted=stored.defaulted if stored else None)
    is_same = list_filled(unchanged) == spec.defaulted == before
    # Without a record, the conversion would take a stated value for a filled one.
    needs_record = (
        unchanged.defaulted is None and unchanged != stored and select_present(_ALL, spec) != _NOTHING
    )
    return unchanged if is_same and not needs_record else spec


def check_order(spec: ServiceSpec) -> ServiceSpec:
    """Remove a filled ``start-first`` once a new task cannot run beside the old one."""
    record = spec.defaulted or _NOTHING
    if not (record.update_order or record.rollback_order) or may_start_first(spec):
        return spec
    without = remove_values(spec, replace(record, labels=()))
    return replace(without, defaulted=DefaultedValues(labels=record.labels))


def list_warnings(requested: ServiceSpec, written: ServiceSpec) -> list[str]:
    if list_orders(requested) == list_orders(written):
        return []
    warning = (
        "updates now stop the old task first, because two tasks of this service can no longer run at once. "
        "The order start-first was only a default"
    )
    return [warning]


def remove_values(spec: ServiceSpec, values: DefaultedValues) -> ServiceSpec:
    update, rollback = spec.update_config, spec.rollback_config
    return replace(
        spec,
        labels={name: value for name, value in spec.labels.items() if name not in values.labels},
        update_config=replace(update, order=None) if update and values.update_order else update,
        rollback_config=replace(rollback, order=None) if rollback and values.rollback_order else rollback,
    )


def list_orders(spec: ServiceSpec) -> list[str | None]:
    """Return the order of updates, and that of rollbacks."""
    return [config.order if config else None for config in (spec.update_config, spec.rollback_config)]
