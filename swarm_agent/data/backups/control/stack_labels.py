"""Turns a stack's backup settings into ordinary labels of its services. Pure.

A service's own labels win. It gets the target if it writes to something that is to be backed up, unless:

1. Its ``volume-affinity`` lets its tasks start without their data, which backup labels would forbid.
2. Its replicas cannot share a node, and have no volumes of their own.
3. It is a job, and only borrows the volumes of other services.

A host path that no service writes to is backed up by its readers.
"""

from __future__ import annotations

import json
import posixpath
from collections.abc import Container, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels import backup_scope, host_paths
from swarm_agent.core.objects.labels.options import PREFIX, options
from swarm_agent.core.objects.labels.volume_options import TARGET_LABEL
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Mount, ServiceSpec, StackBackup, StackSpec
from swarm_agent.core.objects.spec.stack_errors import name_errors
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.volumes import (
    TEMPLATED,
    classify_mount,
    is_within,
    list_binds,
    list_mounts,
    needs_several_nodes,
)
from swarm_agent.data.backups.control import backups

MAX_BYTES = 16 << 10
_BACKUP = f"{PREFIX}volume.backup."


def fill_labels(stack: StackSpec) -> StackSpec:
    """Return the stack with labels in place of its ``backup``. Raises InvalidSpec for an invalid label."""
    backup = stack.backup
    if backup is None:
        return stack
    if len(msgspec.json.encode(backup)) > MAX_BYTES:  # every service may get a copy
        raise InvalidSpec(
            f"x-swarm-backup may have at most {MAX_BYTES >> 10} KiB: set labels on the services"
        )
    lasting = (spec for spec in stack.services if not defaults.is_job(spec))
    owned = {m.source for spec in lasting for m in list_mounts(spec.task_template) if not m.read_only}
    # A setting for one service's mount applies to the volume, whose other writers would otherwise ignore it.
    backup = rename_entries(backup, list_sources(stack))
    prepared = []
    for spec in stack.services:
        with name_errors("service", spec):
            prepared.append(_add_paths(add_opt_outs(spec, backup_scope.NO_BACKUP, backup.excluded), backup))
            options(prepared[-1].labels)  # an invalid label is reported with its service's name
    readers = {path: _choose_readers(prepared, path) for path in backup.host_paths}
    services = []
    for spec in prepared:
        read = [path for path, names in readers.items() if spec.name in names]
        with name_errors("service", spec):
            services.append(_fill_service(spec, backup, owned, read))
    return replace(stack, services=tuple(services), backup=None)


def list_sources(stack: StackSpec) -> dict[str, str | None]:
    """Return the volume of each mount, by its ``SERVICE:PATH``."""
    return {
        _name_mount(spec, mount): mount.source
        for spec in stack.services
        for mount in list_mounts(spec.task_template)
    }


def list_keys(stack: StackSpec) -> set[str]:
    """Return all names by which the settings can refer to the stack's data."""
    return {key for spec in stack.services for mount in _list_data(spec) for key in _list_keys(spec, mount)}


def _choose_readers(services: Sequence[ServiceSpec], path: str) -> list[str | None]:
    """Return the services that back up a host path; none if it has a writer, or a reader opts out."""
    uses = [(one, m) for one in services for m in list_binds(one.task_template) if is_within(m.source, path)]
    if any(not m.read_only or backups.is_excluded(Service(id="", spec=one), path, m) for one, m in uses):
        return []
    suitable = [one for one, _ in uses if not needs_several_nodes(one) and not backups.is_cache(one)]
    plain = [
        one
        for one in suitable
        if defaults.mode(one) == "replicated" and f"{_BACKUP}command" not in one.labels
    ]
    return [one.name for one in plain or sorted(suitable, key=defaults.is_global)[:1]]


def rename_entries(backup: StackBackup, names: Mapping[str, str | None]) -> StackBackup:
    return replace(
        backup,
        volumes=tuple(replace(one, name=names.get(one.name) or one.name) for one in backup.volumes),
        excluded=tuple(names.get(name) or name for name in backup.excluded),
    )


def list_unused(stack: StackSpec) -> list[str]:
    """Return a warning for each entry of the settings that names nothing. A profile may be inactive."""
    if stack.backup is None:
        return []
    known = list_keys(stack)
    known.update(path for path in stack.backup.host_paths if any(is_within(one, path) for one in set(known)))
    named = (*stack.backup.host_paths, *(one.name for one in stack.backup.volumes), *stack.backup.excluded)
    return [
        f"x-swarm-backup names {key}, but no service writes to it"
        for key in dict.fromkeys(named)
        if key not in known
    ]


def _name_mount(spec: ServiceSpec, mount: Mount) -> str:
    return f"{spec.name}:{posixpath.normpath(mount.target or '/')}"


def _list_keys(spec: ServiceSpec, mount: Mount) -> tuple[str, str]:
    return mount.source or "", _name_mount(spec, mount)


def _list_data(spec: ServiceSpec) -> list[Mount]:
    """Return the mounts of written volumes, and of all host paths."""
    volumes = (m for m in defaults.container(spec.task_template).mounts or () if m.type == "volume")
    return [*(mount for mount in volumes if not mount.read_only), *list_binds(spec.task_template)]


def _list_written(spec: ServiceSpec) -> list[Mount]:
    return [mount for mount in _list_data(spec) if not mount.read_only]


def add_opt_outs(spec: ServiceSpec, label: str, excluded: Sequence[str]) -> ServiceSpec:
    """Return the spec with those of the stack's opt-outs in ``label`` that concern it."""
    entries = [
        mount.source if mount.source and TEMPLATED not in mount.source else mount.target or "/"
        for mount in _list_data(spec)
        if any(key in excluded for key in _list_keys(spec, mount))
    ]
    # The path of an image's volume that has no mount
    mounted = {_name_mount(spec, mount) for mount in _list_data(spec)}
    own = (key for key in excluded if key.startswith(f"{spec.name}:") and key not in mounted)
    entries += [key.partition(":")[2] for key in own]
    return replace(spec, labels=host_paths.add_paths(spec.labels, label, entries))


def _add_paths(spec: ServiceSpec, backup: StackBackup) -> ServiceSpec:
    """Readers get the label too, because a restore has to stop them."""
    sources = [mount.source for mount in list_binds(spec.task_template)]
    paths = [path for path in backup.host_paths if any(is_within(source, path) for source in sources)]
    return replace(spec, labels=host_paths.add_paths(spec.labels, host_paths.BACKUP, paths))


def _fill_service(
    spec: ServiceSpec, backup: StackBackup, owned: Container[str | None], read: Sequence[str]
) -> ServiceSpec:
    labels, wanted, service = dict(spec.labels), options(spec.labels), Service(id="", spec=spec)
    written = [m for m in _list_written(spec) if m.source and not backups.is_excluded(service, m.source, m)]
    local = [m.source or "" for m in written if m.type == "volume" and not classify_mount(m).digest]
    volumes = [name for name in local if not (defaults.is_job(spec) and name in owned)]
    paths = [path for path in wanted.backed_up_paths if any(is_within(m.source, path) for m in written)]
    paths += read
    is_spread = needs_several_nodes(spec) and not any(".Task.Slot" in name for name in volumes)
    if not (volumes or paths) or is_spread or backups.is_cache(spec):
        return spec
    if f"{_BACKUP}repository" not in labels:
        labels.setdefault(TARGET_LABEL, backup.target)
    if volumes != local:
        labels.setdefault(f"{_BACKUP}volumes", ", ".join(volumes or paths))
    settings = {
        one.name: one.settings for one in backup.volumes if one.settings and one.name in (*volumes, *paths)
    }
    for path in read:  # the service's own method could tie its restore to that of the service's data
        settings[path] = {"consistency": "live", **settings.get(path, {})}
    labels = host_paths.add_paths(labels, backup_scope.READ_PATHS, read)
    if settings:
        labels[backup_scope.PER_VOLUME] = json.dumps({**settings, **(wanted.backups_per_volume or {})})
    return replace(spec, labels=labels)
