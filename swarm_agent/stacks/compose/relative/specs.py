"""Rewrites a project's specs, once it is decided what each relative path becomes."""

from __future__ import annotations

import base64
from collections import defaultdict
from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.core.objects.labels import host_paths
from swarm_agent.core.objects.labels.options import PREFIX, PROJECT_FILES, options
from swarm_agent.core.objects.spec import defaults, project_files
from swarm_agent.core.objects.spec.project_files import ArchiveEntry
from swarm_agent.core.objects.spec.specs import (
    STACK_LABEL,
    ConfigReference,
    ConfigSpec,
    FileTarget,
    Mount,
    ServiceSpec,
    VolumeOptions,
)
from swarm_agent.stacks.compose.relative import writable
from swarm_agent.stacks.compose.relative.paths import MountedPath, PathUse
from swarm_agent.stacks.compose.stack import Project


class MountRewriter:
    """Collects the replacements of bind mounts. ``finish`` returns the project with them."""

    def __init__(self, project: Project) -> None:
        self._project = project
        self._labels = {STACK_LABEL: project.name}
        self._fields = dict(project.fields)
        self._configs: list[ConfigSpec] = []
        # By service, and the mounts then by target.
        self._mounts: defaultdict[str | None, dict[str | None, Mount | None]] = defaultdict(dict)
        self._references: defaultdict[str | None, list[ConfigReference]] = defaultdict(list)
        self._required: defaultdict[str | None, list[str]] = defaultdict(list)
        self._created: defaultdict[str | None, list[str]] = defaultdict(list)
        self._choices: dict[str | None, str] = {}  # the values of the label PROJECT_FILES
        self._declared: defaultdict[str | None, set[str]] = defaultdict(set)  # the volumes of DATA_LABEL
        self._with_data: set[str | None] = set()

    def bind(self, path: MountedPath, source: str, *, create: bool = False) -> None:
        """A path that was created keeps its label, so that the next deployment changes nothing."""
        for use in path.uses:
            self._replace(use, replace(use.mount, source=source))
            stored = writable.get_stored(use)
            is_created = create or (stored is not None and source in options(stored.labels).created_paths)
            (self._created if is_created else self._required)[use.service.name].append(source)

    def keep_source(self, path: MountedPath, source: str) -> None:
        """For a path that needs no label, because the file or a policy has made it a host path."""
        for use in path.uses:
            self._replace(use, replace(use.mount, source=source))

    def use_volume(self, path: MountedPath) -> None:
        given = VolumeOptions(no_copy=True, labels=self._labels)  # a bind mount hides the image's files too
        for use in path.uses:
            mount = replace(use.mount, type="volume", source=path.volume, bind_options=None)
            self._replace(use, replace(mount, volume_options=given))
            if path.is_writable and not defaults.is_global(use.service):  # global tasks never move
                self._with_data.add(use.service.name)
            if path.is_declared and path.is_seeded:
                self._declared[use.service.name].add(path.volume)

    def ship(self, path: MountedPath, entries: Sequence[ArchiveEntry], *, is_writable: bool) -> None:
        """Raises InvalidSpec if the entries are no valid archive."""
        # Where the owner does not matter, a colleague's deployment changes nothing.
        given, entries = entries, [one if one.is_private else replace(one, uid=0, gid=0) for one in entries]
        parts, root = project_files.pack(entries), entries[0]
        is_plain = root.kind == "file" and 0 < len(root.data) <= project_files.PART_BYTES and not is_writable
        # With the count in the names, a service that left the files never tracks half of an archive.
        contents = {f"{path.config}.{n}of{len(parts)}": part for n, part in enumerate(parts, 1)}
        if is_plain:
            contents = {path.config: root.data}
        for name, data in contents.items():
            encoded = base64.b64encode(data).decode()
            self._configs.append(ConfigSpec(name=name, labels=self._labels, data=encoded))
            self._fields[f"config {name}"] = path.uses[0].fields
        owner = (root.uid, root.gid) if is_plain else (0, 0)
        owner = _choose_owner(path, given[0]) if is_writable else owner
        for use in path.uses:
            self._replace(use, None)
            if not use.mount.read_only and (value := writable.choose_label(use)):
                self._choices[use.service.name] = value
            uid, gid = owner if is_writable else _get_user(use) or owner
            for number, name in enumerate(contents, 1):
                target = (
                    use.target
                    if is_plain
                    else project_files.format_part(number, use.target, is_writable=is_writable)
                )
                file = FileTarget(name=target, uid=str(uid), gid=str(gid), mode=root.mode)
                self._references[use.service.name].append(ConfigReference(file=file, config_name=name))

    def _replace(self, use: PathUse, mount: Mount | None) -> None:
        self._mounts[use.service.name][use.mount.target] = mount

    def finish(self) -> Project:
        spec = self._project.spec
        services = tuple(self._rewrite(one) if one.name in self._mounts else one for one in spec.services)
        spec = replace(spec, services=services, configs=(*spec.configs, *self._configs))
        return replace(self._project, spec=spec, fields=self._fields)

    def _rewrite(self, service: ServiceSpec) -> ServiceSpec:
        container, added = defaults.container(service.task_template), self._references[service.name]
        mounts = (self._mounts[service.name].get(one.target, one) for one in container.mounts or ())
        configs = sorted([*(container.configs or ()), *added], key=lambda one: one.config_name or "")
        container = replace(
            container, mounts=tuple(filter(None, mounts)) or None, configs=tuple(configs) or None
        )
        labels = {f"{PREFIX}config.{one.config_name}": "track" for one in added} | service.labels
        if service.name in self._choices:
            labels[PROJECT_FILES] = self._choices[service.name]
        if declared := self._declared[service.name]:
            labels[project_files.DATA_LABEL] = ",".join(sorted(declared))
        if service.name in self._with_data:
            labels.setdefault(f"{PREFIX}volume-affinity", "require")
        if required := self._required[service.name]:
            labels = host_paths.add_paths(labels, host_paths.REQUIRE, required)
        labels = host_paths.add_paths(labels, host_paths.CREATE, self._created[service.name])
        template = replace(service.task_template, container_spec=container)
        return replace(service, labels=labels, task_template=template)


def _get_user(use: PathUse) -> tuple[int, int] | None:
    return project_files.parse_user(defaults.container(use.service.task_template).user or "")


def _choose_owner(path: MountedPath, root: ArchiveEntry) -> tuple[int, int]:
    """Return the writer's numeric user, or else the owner in the checkout of the first deployment."""
    use = next(use for use in path.uses if not use.mount.read_only)
    stored, first = writable.get_stored(use), project_files.format_part(1, use.target, is_writable=True)
    configs = defaults.container(stored.task_template).configs if stored else None
    files = (one.file for one in configs or () if one.file and one.file.name == first)
    deployed = next(((int(file.uid or 0), int(file.gid or 0)) for file in files), None)
    return _get_user(use) or deployed or (root.uid, root.gid)
