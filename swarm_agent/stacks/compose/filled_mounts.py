"""Keeps the mounts that releases up to 0.12.0 filled into a stored service for its anonymous volumes.

No conversion can remove them: they are part of the revision, and do not show whether the file or the image
has declared the path. A mount stays until its path gets another mount, or becomes ephemeral.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.kept_volumes import list_kept, normalize
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import (
    STACK_LABEL,
    Mount,
    ServiceSpec,
    VolumeOptions,
)


def keep_mounts(spec: ServiceSpec, stored: ServiceSpec | None) -> ServiceSpec:
    """Return the spec with the stored service's filled mounts, so that an unchanged file replaces no task."""
    if stored is None or defaults.mode(spec) != defaults.mode(stored):
        return spec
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
