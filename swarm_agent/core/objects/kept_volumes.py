"""Named volumes that take the place of anonymous ones, so that their data outlives a task. Pure.

Such a *kept* volume is recognized by its name alone, which depends only on the service, the path and the
slot. Stored data depends on these names, so they cannot change.
"""

from __future__ import annotations

import hashlib
import posixpath
import re
from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from swarm_agent.core.objects.databases.persistence import REDIS_DIRECTORY, stores_nothing
from swarm_agent.core.objects.held_services import as_run
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.options import DEFAULTS, PREFIX, options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.project_files import list_data_volumes, parse_part
from swarm_agent.core.objects.spec.specs import (
    STACK_LABEL,
    Labels,
    Mount,
    ServiceSpec,
    TaskTemplate,
    VolumeOptions,
)
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.objects.volumes import (
    TEMPLATED,
    classify_mount,
    is_temporary,
    judge_mount,
    list_binds,
    list_mounts,
    needs_several_nodes,
)

AFFINITY = f"{PREFIX}volume-affinity"
UNREAD_IMAGE = f"{PREFIX}unread-image"
ANONYMOUS_LABEL = f"{PREFIX}anonymous"
"""Of a volume that a node has created without a mount in the spec. Its value is the path."""
ANONYMOUS_NAME = re.compile(r"[0-9a-f]{64}")
_PER_SLOT = "_{{.Task.Slot}}"
_SUFFIX = re.compile(r"-[0-9a-f]{6}_[0-9]+$")
_NAME = re.compile(rf"([\w.-]+)_[A-Za-z0-9-]*-[0-9a-f]{{6}}(_[0-9]+|{re.escape(_PER_SLOT)})?")
_MAX_SLUG = 40
# A package manager fills these when the image is built, so each new image has to bring its own.
_PACKAGES = re.compile(r".*/(node_modules|bower_components|vendor|vendor/bundle|\.?venv|site-packages|deps)")


def normalize(path: str | None) -> str:
    return posixpath.normpath(re.sub("/+", "/", path or "."))


def build_name(service: str, path: str, *, is_global: bool = False) -> str:
    """Include the slot even for one replica, because ``docker service scale`` cannot change a mount."""
    slug = re.sub(r"[^A-Za-z0-9]+", "-", path)[-_MAX_SLUG:].strip("-")
    digest = hashlib.sha256(f"{service}\0{path}".encode()).hexdigest()[:6]
    return f"{service}_{slug}-{digest}{'' if is_global else _PER_SLOT}"


def is_kept(service: str, mount: Mount) -> bool:
    source = (mount.source or "").removesuffix(_PER_SLOT)
    if mount.type != "volume" or not source.startswith(f"{service}_"):
        return False
    return source == build_name(service, normalize(mount.target), is_global=True)


def is_added(mount: Mount) -> bool:
    """Return whether nodes add this mount to a spec."""
    return ANONYMOUS_LABEL in ((mount.volume_options and mount.volume_options.labels) or ())


def has_kept_name(service: str, volume: str) -> bool:
    """Return whether a volume's name has the form of those that are kept for the service's replicas."""
    return bool(volume.startswith(f"{service}_") and _SUFFIX.search(volume))


def find_service_name(volume: str) -> str:
    """Return the service that would keep a volume with this name, or "". Its slot may be a template."""
    found = _NAME.fullmatch(volume)
    return found[1] if found else ""


def list_kept(service: str | None, template: TaskTemplate) -> dict[str, Mount]:
    """Return the mounts of kept volumes by path."""
    return {normalize(one.target): one for one in list_mounts(template) if is_kept(service or "", one)}


def is_anonymous(mount: Mount) -> bool:
    """Return whether the task writes to a local volume of its own."""
    return mount.type == "volume" and not (mount.source or mount.read_only or classify_mount(mount).digest)


def list_unkept(labels: Labels, template: TaskTemplate, image_volumes: Iterable[str] = ()) -> list[str]:
    """Return the paths of anonymous volumes with data, except where it is meant to end with its task."""
    anonymous = [one.target for one in defaults.container(template).mounts or () if is_anonymous(one)]
    paths = list_unmounted_paths(template, map(normalize, (*anonymous, *image_volumes)))
    return [path for path in paths if not is_ephemeral(labels, template, path)]


def is_ephemeral(labels: Labels, template: TaskTemplate, path: str) -> bool:
    """Return whether the spec declares that an anonymous volume at this path ends with its task."""
    if not {path, "all"}.isdisjoint(options(labels).ephemeral_volumes):
        return True
    return path == REDIS_DIRECTORY and stores_nothing(defaults.container(template))


def build_kept(service: Service, template: TaskTemplate) -> dict[str, Mount]:
    """Return, by path, the mounts that nodes add to a template of a service that keeps volumes."""
    spec = service.spec
    paths = list_unkept(spec.labels, template, service.image_paths)
    return _build_mounts(spec.name or "", spec.labels, template, paths, is_global=defaults.is_global(spec))


def complete_spec(service: Service) -> ServiceSpec:
    """Return the spec with the mounts that nodes add. Decisions about data read this; it is never stored."""
    service = as_run(service)
    if not service.kept_paths:
        return service.spec
    return add_kept(service.spec, build_kept(service, service.spec.task_template))


def build_task_mounts(task: Task, template: TaskTemplate, image_paths: Iterable[str]) -> dict[str, Mount]:
    """Return the mounts that a node adds for a task, by path and with their final names."""
    paths = list_unkept(task.service_labels, template, image_paths)
    kept = _build_mounts(task.service_name, task.service_labels, template, paths, is_global=not task.slot)
    suffix = f"_{task.slot}"
    return {p: replace(one, source=(one.source or "").replace(_PER_SLOT, suffix)) for p, one in kept.items()}


def _build_mounts(
    service: str, labels: Labels, template: TaskTemplate, paths: Iterable[str], *, is_global: bool
) -> dict[str, Mount]:
    names = {path: build_name(service, path, is_global=is_global) for path in paths}
    return build_named(labels, template, names)


def build_named(labels: Labels, template: TaskTemplate, names: Mapping[str, str]) -> dict[str, Mount]:
    """Return the mounts of kept volumes, whose names are given by path."""
    stated = {normalize(one.target): one for one in defaults.container(template).mounts or ()}
    of_stack = {STACK_LABEL: labels[STACK_LABEL]} if STACK_LABEL in labels else {}
    found = {}
    for path, name in names.items():
        mount = stated.get(path) or Mount(type="volume")
        own = mount.volume_options or VolumeOptions()
        own = replace(own, labels={**(own.labels or {}), **of_stack, ANONYMOUS_LABEL: path})
        found[path] = replace(mount, source=name, target=path, volume_options=own)
    return found


def list_image_paths(task: Task, template: TaskTemplate, inspection: Json) -> tuple[str, ...]:
    """Return where a container has an anonymous or kept volume, except only because its spec has one."""
    stated = {normalize(one.target) for one in defaults.container(template).mounts or ()}
    declared = set(map(normalize, inspection["Config"].get("Volumes") or ()))
    paths = {
        path
        for path, name in _list_volumes(inspection).items()
        if (path in declared or path not in stated)
        and (
            ANONYMOUS_NAME.fullmatch(name)
            or name.startswith(build_name(task.service_name, path, is_global=True))
        )
    }
    return tuple(list_unmounted_paths(template, paths))


def list_unmounted_paths(template: TaskTemplate, paths: Iterable[str]) -> list[str]:
    """Return those of an image's paths that may have data, and at which the spec mounts nothing lasting."""
    return sorted(filter(may_have_data, set(map(normalize, paths)) - list_covered(template)))


def list_anonymous(task: Task, template: TaskTemplate, inspection: Json) -> dict[str, str]:
    """Return the names of a container's anonymous volumes that a new task would have kept, by path."""
    found = {path: name for path, name in _list_volumes(inspection).items() if ANONYMOUS_NAME.fullmatch(name)}
    paths = list_unkept(task.service_labels, template, found) if found else ()
    return {path: found[path] for path in paths if path in found}


def _list_volumes(inspection: Json) -> dict[str, str]:
    mounts = inspection.get("Mounts") or ()
    return {normalize(one["Destination"]): one["Name"] for one in mounts if one.get("Name")}


def list_covered(template: TaskTemplate) -> set[str]:
    """Return the paths at which a task has something other than an anonymous volume."""
    container = defaults.container(template)
    files = (normalize(f"/{one.file.name}") for one in container.configs or () if one.file)
    covered = {part[1] if (part := parse_part(path)) else path for path in files}  # a project's mounts
    return covered | {normalize(one.target) for one in container.mounts or () if not is_anonymous(one)}


def may_have_data(path: str) -> bool:
    """Return whether a volume at this normalized path is worth keeping."""
    is_plain = path.startswith("/") and path != "/" and TEMPLATED not in path and path.isprintable()
    return is_plain and not is_temporary(path) and not _PACKAGES.fullmatch(path)


def may_inherit(service: str, template: TaskTemplate, earlier: TaskTemplate) -> bool:
    """Return whether a task of ``earlier`` may have an anonymous volume where ``template`` has a kept one."""
    return bool(list_kept(service, template).keys() - list_covered(earlier))


def set_mounts(spec: ServiceSpec, mounts: Sequence[Mount]) -> ServiceSpec:
    container = defaults.container(spec.task_template)
    if tuple(mounts) == (container.mounts or ()):
        return spec
    container = replace(container, mounts=tuple(mounts) or None)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def add_kept(spec: ServiceSpec, kept: dict[str, Mount]) -> ServiceSpec:
    """Return the spec with these mounts at its end, in place of others at their paths."""
    template = add_mounts(spec.task_template, kept)
    return spec if template is spec.task_template else replace(spec, task_template=template)


def add_mounts(template: TaskTemplate, kept: dict[str, Mount]) -> TaskTemplate:
    """Like ``add_kept``, for a template."""
    container = defaults.container(template)
    others = (one for one in container.mounts or () if normalize(one.target) not in kept)
    mounts = (*others, *(kept[path] for path in sorted(kept)))
    if mounts == (container.mounts or ()):
        return template
    return replace(template, container_spec=replace(container, mounts=mounts))


def list_local_mounts(spec: ServiceSpec) -> list[Mount]:
    return [mount for mount in list_mounts(spec.task_template) if not classify_mount(mount).shared]


def list_local_data(spec: ServiceSpec) -> list[Mount]:
    return [mount for mount in list_local_mounts(spec) if not mount.read_only]


def shares_local_data(spec: ServiceSpec) -> bool:
    """Return whether several replicas of this service are meant to write to one copy of a volume."""
    names = [mount.source or "" for mount in list_local_data(spec)]
    common = [name for name in names if TEMPLATED not in name]
    if not common or needs_several_nodes(spec):
        return False
    if options(spec.labels).volume is not None or list_data_volumes(spec.task_template):
        return True  # they keep the replicas together
    placement = spec.task_template.placement
    return common == names and not (placement and placement.preferences)


def carry_over(earlier: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """Return the spec for a rollback. One from before a switch would start on empty volumes."""
    if earlier.labels.get(DEFAULTS) == "recommended" or list_kept(earlier.name, earlier.task_template):
        return earlier
    covered = list_covered(earlier.task_template)
    kept = {
        path: one
        for path, one in list_kept(present.name, present.task_template).items()
        if path not in covered
    }
    return add_kept(earlier, kept) if kept else earlier


def list_unmounted(before: ServiceSpec, after: Iterable[ServiceSpec]) -> dict[str, Mount]:
    """Return, by path, the kept volumes of ``before`` that none of these services mounts."""
    kept = list_kept(before.name, before.task_template)
    if not kept:
        return {}
    mounted = {get_first_volume(one) for spec in after for one in list_mounts(spec.task_template)}
    return {path: one for path, one in kept.items() if get_first_volume(one) not in mounted}


def get_first_volume(mount: Mount) -> str:
    """Return the name of the volume that the first replica mounts."""
    return (mount.source or "").replace(_PER_SLOT, "_1")


def list_written(spec: ServiceSpec) -> set[str]:
    """Return the volumes and host paths with data."""
    mounts = (*list_mounts(spec.task_template), *list_binds(spec.task_template))
    return {get_first_volume(mount) for mount in mounts if judge_mount(mount)}
