"""Gives names to the volumes of a service's image, and to its anonymous ones. The rules, in order:

1. A job keeps nothing, because each of its runs is new.
2. A path with another mount, with a build's output or in ``swarm-agent.ephemeral-volumes`` is left alone.
3. If the image is unknown, the service's kept volumes stay. A label then makes nodes refuse to start that
   image with an anonymous volume.
4. A volume that is kept stays so with Docker's defaults too, as long as its path is a volume.
"""

from __future__ import annotations

from collections.abc import Container
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control.equivalent_specs import get_deployed_image
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.kept_volumes import AFFINITY, UNREAD_IMAGE, list_kept, normalize
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import get_image
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Mount, ServiceSpec, VolumeOptions


class ServiceFacts(NamedTuple):
    """What the defaults need besides the spec."""

    stored: ServiceSpec | None = None
    image_volumes: tuple[str, ...] | None = None  # the image's VOLUME paths; None: unknown
    image: ImageFacts | None = None
    is_scattered: bool = False  # the swarm cannot keep its replicas on one copy of their volumes


def keep_volumes(spec: ServiceSpec, facts: ServiceFacts) -> ServiceSpec:
    """Return the spec with a named volume wherever a task would write to an anonymous one. Idempotent."""
    spec = _name_volumes(_remove_guard(spec), facts, None)
    is_exempt = defaults.is_job(spec) or "all" in options(spec.labels).ephemeral_volumes
    if facts.image_volumes is not None or is_exempt or _was_read(spec, facts.stored):
        return spec
    return replace(spec, labels={**spec.labels, UNREAD_IMAGE: get_deployed_image(spec, facts.stored)})


def continue_volumes(spec: ServiceSpec, facts: ServiceFacts) -> ServiceSpec:
    """Like ``keep_volumes``, but only for the volumes that the stored service keeps."""
    stored = _list_stored(facts)
    return _name_volumes(_remove_guard(spec), facts, stored) if stored else _remove_guard(spec)


def _remove_guard(spec: ServiceSpec) -> ServiceSpec:
    if UNREAD_IMAGE not in spec.labels:
        return spec
    return replace(spec, labels={key: value for key, value in spec.labels.items() if key != UNREAD_IMAGE})


def _list_stored(facts: ServiceFacts) -> dict[str, Mount]:
    return list_kept(facts.stored.name, facts.stored.task_template) if facts.stored else {}


def _was_read(spec: ServiceSpec, stored: ServiceSpec | None) -> bool:
    """Return whether an earlier deployment has kept the volumes of this image."""
    if (
        stored is None
        or UNREAD_IMAGE in stored.labels
        or get_deployed_image(spec, stored) != get_image(stored)
    ):
        return False
    old, new = options(stored.labels), options(spec.labels)
    was_keeping = old.defaults == "recommended" or bool(list_kept(stored.name, stored.task_template))
    is_uncovered = kept_volumes.list_covered(stored.task_template) - kept_volumes.list_covered(
        spec.task_template
    )
    return was_keeping and not is_uncovered and old.ephemeral_volumes == new.ephemeral_volumes


def _name_volumes(spec: ServiceSpec, facts: ServiceFacts, only: Container[str] | None) -> ServiceSpec:
    if defaults.is_job(spec):
        return spec
    mounts = defaults.container(spec.task_template).mounts or ()
    mounts = tuple(replace(one, source=None) if _is_generated(spec, one) else one for one in mounts)
    spec, given = kept_volumes.set_mounts(spec, mounts), {normalize(one.target): one for one in mounts}
    of_image = _list_stored(facts) if facts.image_volumes is None else facts.image_volumes
    paths = kept_volumes.list_unkept(spec.labels, spec.task_template, of_image)
    kept = {path: _build_mount(spec, path, given.get(path)) for path in paths if only is None or path in only}
    if kept and defaults.is_replicated(spec) and options(spec.labels).volume is None:  # its labels imply it
        spec = replace(spec, labels={AFFINITY: "require", **spec.labels})
    return kept_volumes.add_kept(spec, kept)


def _is_generated(spec: ServiceSpec, mount: Mount) -> bool:
    """A replicated service may state the volume, without a slot, that it had as a global one."""
    has_slot = kept_volumes.get_first_volume(mount) != mount.source
    return kept_volumes.is_kept(spec.name or "", mount) and (has_slot or defaults.is_global(spec))


def _build_mount(spec: ServiceSpec, path: str, given: Mount | None) -> Mount:
    source = kept_volumes.build_name(spec.name or "", path, is_global=defaults.is_global(spec))
    mount = replace(given or Mount(type="volume"), source=source, target=path)
    if STACK_LABEL not in spec.labels:
        return mount
    own = mount.volume_options or VolumeOptions()
    labels = {**(own.labels or {}), STACK_LABEL: spec.labels[STACK_LABEL]}
    return replace(mount, volume_options=replace(own, labels=labels))
