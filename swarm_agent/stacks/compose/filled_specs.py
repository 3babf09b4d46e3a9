"""Keeps what releases up to 0.12.0 filled into a stored service, so that its unchanged file changes nothing.

Nothing is added that the stored service lacks. A value stays until the user states another, or until:

1. A kept volume: its path gets another mount, or becomes ephemeral.
2. ``unread-image``: the image changes.
3. Any other: the service no longer has the data, route or log driver that the value was chosen for.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control import filled_values
from swarm_agent.core.control.equivalent_specs import get_deployed_image
from swarm_agent.core.control.filled_values import list_filled
from swarm_agent.core.control.scheduler.start_order import START_FIRST, STOP_FIRST, may_start_first
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.kept_volumes import AFFINITY, UNREAD_IMAGE, list_kept, normalize
from swarm_agent.core.objects.labels import readiness
from swarm_agent.core.objects.labels.options import DEFAULTS, LOGS, ROUTE_ERRORS, START_TIMEOUT, options
from swarm_agent.core.objects.labels.recommended import is_recommended
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import (
    STACK_LABEL,
    DefaultedValues,
    Mount,
    ServiceSpec,
    UpdateConfig,
    VolumeOptions,
)


def keep_filled(spec: ServiceSpec, stored: ServiceSpec | None) -> ServiceSpec:
    """Return the spec with the stored service's filled values."""
    spec = _omit_unread_image(spec)  # an earlier export has it
    if stored is None or defaults.mode(spec) != defaults.mode(stored):
        return spec
    spec = _keep_mounts(spec, stored)
    labels = {name: value for name, value in _list_labels(spec, stored).items() if name not in spec.labels}
    kept = replace(spec, labels=spec.labels | labels)
    if not is_recommended(spec):
        return kept
    kept = _keep_orders(kept, list_filled(stored))
    record = DefaultedValues(
        labels=tuple(name for name in filled_values.LABELS if name in labels),
        update_order=kept.update_config != spec.update_config,
        rollback_order=kept.rollback_config != spec.rollback_config,
    )
    return replace(kept, defaulted=record)


def omit_filled(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec as its user stated it. Kept volumes stay, because they name the data."""
    stated = _omit_unread_image(filled_values.remove_values(spec, list_filled(spec)))
    if stated.update_config == filled_values.UPDATE_CONFIG != spec.update_config:
        return replace(stated, update_config=None)
    return stated


def complete_partial(spec: ServiceSpec, stored: ServiceSpec) -> ServiceSpec:
    """Return what a partial update states. It repeats the stored labels, and leaves out unchanged orders."""
    filled = list_filled(stored)
    stated = filled_values.remove_values(stored, filled)

    def complete(config: UpdateConfig | None, old: UpdateConfig | None) -> UpdateConfig | None:
        return config if config is None or config.order or old is None else replace(config, order=old.order)

    repeated = filled_values.select_present(DefaultedValues(labels=filled.labels), spec)
    return replace(
        filled_values.remove_values(spec, repeated),
        update_config=complete(spec.update_config, stated.update_config),
        rollback_config=complete(spec.rollback_config, stated.rollback_config),
    )


def _omit_unread_image(spec: ServiceSpec) -> ServiceSpec:
    if UNREAD_IMAGE not in spec.labels:
        return spec
    return replace(spec, labels={name: value for name, value in spec.labels.items() if name != UNREAD_IMAGE})


def _list_labels(spec: ServiceSpec, stored: ServiceSpec) -> dict[str, str]:
    has_routes = bool(options(spec.labels).routes)
    applies = {
        START_TIMEOUT: True,
        LOGS: spec.task_template.log_driver is None,
        readiness.LABEL: has_routes,
        ROUTE_ERRORS: has_routes,
    }
    names = [name for name in list_filled(stored).labels if is_recommended(spec) and applies.get(name)]
    if _has_filled_affinity(stored) and kept_volumes.list_local_data(spec):
        names.append(AFFINITY)
    if stored.labels.get(UNREAD_IMAGE) == get_deployed_image(spec, stored):
        names.append(UNREAD_IMAGE)
    return {name: stored.labels[name] for name in names}


def _has_filled_affinity(stored: ServiceSpec) -> bool:
    """It also came with kept volumes and outlasted a switch to ``docker``, in both cases without a record."""
    if is_recommended(stored):
        return AFFINITY in list_filled(stored).labels
    may_be_filled = DEFAULTS in stored.labels or bool(list_kept(stored.name, stored.task_template))
    return may_be_filled and stored.labels.get(AFFINITY) == filled_values.LABELS[AFFINITY]


def _keep_orders(spec: ServiceSpec, filled: DefaultedValues) -> ServiceSpec:
    update, rollback = spec.update_config or filled_values.UPDATE_CONFIG, spec.rollback_config
    if not may_start_first(spec) or update.order == STOP_FIRST:
        return spec
    if filled.update_order and not update.order:
        spec = replace(spec, update_config=replace(update, order=START_FIRST))
    if filled.rollback_order and rollback is not None and not rollback.order:
        spec = replace(spec, rollback_config=replace(rollback, order=START_FIRST))
    return spec


def _keep_mounts(spec: ServiceSpec, stored: ServiceSpec) -> ServiceSpec:
    sources = {path: one.source for path, one in list_kept(stored.name, stored.task_template).items()}
    if not sources:
        return spec
    # A partial update repeats the kept mounts. They count as the anonymous ones that they replaced.
    mounts = [
        replace(one, source=None) if not one.read_only and _is_repeated(one, sources) else one
        for one in defaults.container(spec.task_template).mounts or ()
    ]
    bare, given = kept_volumes.set_mounts(spec, mounts), {normalize(one.target): one for one in mounts}
    paths = sources.keys() & kept_volumes.list_unkept(bare.labels, bare.task_template, sources)
    return kept_volumes.add_kept(
        bare, {path: _build_mount(spec, given.get(path), sources[path], path) for path in paths}
    )


def _is_repeated(mount: Mount, sources: dict[str, str | None]) -> bool:
    return (
        mount.type == "volume" and bool(mount.source) and sources.get(normalize(mount.target)) == mount.source
    )


def _build_mount(spec: ServiceSpec, given: Mount | None, source: str | None, path: str) -> Mount:
    mount = replace(given or Mount(type="volume"), source=source, target=path)
    if STACK_LABEL not in spec.labels:
        return mount
    own = mount.volume_options or VolumeOptions()
    labels = {**(own.labels or {}), STACK_LABEL: spec.labels[STACK_LABEL]}
    return replace(mount, volume_options=replace(own, labels=labels))
