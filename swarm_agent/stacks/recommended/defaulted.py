"""Keeps track of which values of a spec are defaults, although Docker's API has no field for that. Pure.

``table.fill`` records them in ``ServiceSpec.defaulted``. Without a record, as below feature level 12, a value
counts as a default if the table would have chosen it.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects import features
from swarm_agent.core.objects.kept_volumes import UNREAD_IMAGE
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.recommended import FILLED_LABELS, is_recommended
from swarm_agent.core.objects.spec.specs import DefaultedValues, ServiceSpec, UpdateConfig
from swarm_agent.stacks.recommended import table

_NOTHING = DefaultedValues()
_EVERYTHING = DefaultedValues(labels=FILLED_LABELS, update_order=True, rollback_order=True)


def list_defaults(spec: ServiceSpec) -> DefaultedValues:
    if not is_recommended(spec):
        return _NOTHING
    return _infer(spec) if spec.defaulted is None else spec.defaulted


def prepare_write(spec: ServiceSpec, stored: ServiceSpec | None, level: int) -> ServiceSpec:
    """Return the spec with its record, and without a defaulted order that no longer qualifies. Idempotent.

    An update through Docker's API repeats all values, so those that it leaves unchanged keep their origin.
    """
    if not is_recommended(spec):
        return spec if spec.defaulted is None else replace(spec, defaulted=None)
    spec = check_order(replace(spec, defaulted=_derive(spec, stored)))
    bare = replace(spec, defaulted=None)
    is_repeated = bare == stored and spec.defaulted == _infer(bare)  # a record alone would count as a change
    return bare if level < features.LEVEL_12 or is_repeated else spec


def check_order(spec: ServiceSpec) -> ServiceSpec:
    """Remove a defaulted ``start-first`` once a new task cannot run beside the old one."""
    record = spec.defaulted or _NOTHING
    if not (record.update_order or record.rollback_order) or table.may_start_first(spec):
        return spec
    without = _remove(spec, replace(record, labels=()))
    return replace(without, defaulted=DefaultedValues(labels=record.labels))


def list_warnings(requested: ServiceSpec, written: ServiceSpec) -> list[str]:
    if _list_orders(requested) == _list_orders(written):
        return []
    warning = (
        "updates now stop the old task first, because two tasks of this service can no longer run at once. "
        "The order start-first was only a default"
    )
    return [warning]


def keep_stored(spec: ServiceSpec, stored: ServiceSpec) -> ServiceSpec:
    """Complete a partial update with the stored orders, and with the origin of the values that it keeps."""
    before = list_defaults(stored)

    def keep(config: UpdateConfig | None, old: UpdateConfig | None) -> UpdateConfig | None:
        return config if config is None or config.order or old is None else replace(config, order=old.order)

    update, rollback = _list_orders(spec)
    kept = replace(
        spec,
        update_config=keep(spec.update_config, stored.update_config),
        rollback_config=keep(spec.rollback_config, stored.rollback_config),
    )
    record = DefaultedValues(
        labels=_select_equal(before, spec, stored).labels,
        update_order=before.update_order and not update,
        rollback_order=before.rollback_order and not rollback,
    )
    return (
        replace(kept, defaulted=record) if is_recommended(spec) else _remove(kept, replace(record, labels=()))
    )


def remove_defaults(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec without the defaults that a new deployment would fill in again."""
    if not is_recommended(spec):
        return spec
    stated = _remove(spec, _select_repeatable(spec, list_defaults(spec)))
    if stated.update_config == table.UPDATE_CONFIG != spec.update_config:
        return replace(stated, update_config=None)
    return stated


def _derive(spec: ServiceSpec, stored: ServiceSpec | None) -> DefaultedValues:
    if spec.defaulted is not None:
        return _select_equal(spec.defaulted, spec, spec)  # a client may have sent it
    inferred = _infer(spec)
    if stored is None:
        return inferred
    same = _select_equal(_EVERYTHING, spec, stored)
    before = list_defaults(stored)
    return DefaultedValues(
        labels=tuple(
            name for name in FILLED_LABELS if name in (before if name in same.labels else inferred).labels
        ),
        update_order=(before if same.update_order else inferred).update_order,
        rollback_order=(before if same.rollback_order else inferred).rollback_order,
    )


def _infer(spec: ServiceSpec) -> DefaultedValues:
    """The affinity of several replicas counts as stated, because it is no default below feature level 12."""
    return _select_repeatable(spec, _EVERYTHING, is_scattered=True)


def _select_repeatable(
    spec: ServiceSpec, values: DefaultedValues, *, is_scattered: bool = False
) -> DefaultedValues:
    """Return those of the values that the table would choose if the spec omitted them."""
    has_other_volumes = UNREAD_IMAGE in spec.labels or options(spec.labels).ephemeral_volumes
    facts = table.ServiceFacts(image_volumes=None if has_other_volumes else (), is_scattered=is_scattered)
    filled = _remove(spec, values)
    for row in table.ROWS:
        filled = row(filled, facts)
    return _select_equal(values, spec, filled)


def _select_equal(values: DefaultedValues, spec: ServiceSpec, other: ServiceSpec) -> DefaultedValues:
    """Return those of the values that both specs have, and that are equal in them."""
    update, rollback = (
        bool(own) and own == theirs
        for own, theirs in zip(_list_orders(spec), _list_orders(other), strict=True)
    )
    shared = {name for name, _ in spec.labels.items() & other.labels.items()}.intersection(values.labels)
    return DefaultedValues(
        labels=tuple(name for name in FILLED_LABELS if name in shared),
        update_order=values.update_order and update,
        rollback_order=values.rollback_order and rollback,
    )


def _remove(spec: ServiceSpec, values: DefaultedValues) -> ServiceSpec:
    update, rollback = spec.update_config, spec.rollback_config
    return replace(
        spec,
        labels={name: value for name, value in spec.labels.items() if name not in values.labels},
        update_config=replace(update, order=None) if update and values.update_order else update,
        rollback_config=replace(rollback, order=None) if rollback and values.rollback_order else rollback,
    )


def _list_orders(spec: ServiceSpec) -> list[str | None]:
    return [config.order if config else None for config in (spec.update_config, spec.rollback_config)]
