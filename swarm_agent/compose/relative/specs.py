"""Rewrites a project's specs, once it is decided what each relative path becomes."""

from __future__ import annotations

import base64
from collections import defaultdict
from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.compose.relative.paths import MountedPath, PathUse
from swarm_agent.compose.stack import Project
from swarm_agent.objects.labels import host_paths
from swarm_agent.objects.labels.options import PREFIX
from swarm_agent.objects.spec import defaults, project_files
from swarm_agent.objects.spec.project_files import ArchiveEntry
from swarm_agent.objects.spec.specs import (
    STACK_LABEL,
    ConfigReference,
    ConfigSpec,
    FileTarget,
    Mount,
    ServiceSpec,
    VolumeOptions,
)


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
        self._with_data: set[str | None] = set()

    def bind(self, path: MountedPath, source: str) -> None:
        for use in path.uses:
            self._replace(use, replace(use.mount, source=source))
            self._required[use.service.name].append(source)

    def use_volume(self, path: MountedPath) -> None:
        options = VolumeOptions(no_copy=True, labels=self._labels)  # a bind mount hides the image's files too
        for use in path.uses:
            mount = replace(use.mount, type="volume", source=path.volume, bind_options=None)
            self._replace(use, replace(mount, volume_options=options))
            if path.is_writable and not defaults.is_global(use.service):  # global tasks never move
                self._with_data.add(use.service.name)

    def ship(self, path: MountedPath, entries: Sequence[ArchiveEntry]) -> None:
        """Raises InvalidSpec if the entries are no valid archive."""
        # Where the owner does not matter, a colleague's deployment changes nothing.
        entries = [one if one.is_private else replace(one, uid=0, gid=0) for one in entries]
        parts, root = project_files.pack(entries), entries[0]
        is_plain = root.kind == "file" and 0 < len(root.data) <= project_files.PART_BYTES
        # With the count in the names, a service that left the files never tracks half of an archive.
        contents = {f"{path.config}.{n}of{len(parts)}": part for n, part in enumerate(parts, 1)}
        if is_plain:
            contents = {path.config: root.data}
        for name, data in contents.items():
            encoded = base64.b64encode(data).decode()
            self._configs.append(ConfigSpec(name=name, labels=self._labels, data=encoded))
            self._fields[f"config {name}"] = path.uses[0].fields
        for use in path.uses:
            self._replace(use, None)
            user = project_files.parse_user(defaults.container(use.service.task_template).user or "")
            uid, gid = user or ((root.uid, root.gid) if is_plain else (0, 0))
            for number, name in enumerate(contents, 1):
                target = use.target if is_plain else project_files.format_part(number, use.target)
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
        if service.name in self._with_data:
            labels.setdefault(f"{PREFIX}volume-affinity", "require")
        if required := self._required[service.name]:
            labels = host_paths.add_paths(labels, host_paths.REQUIRE, required)
        template = replace(service.task_template, container_spec=container)
        return replace(service, labels=labels, task_template=template)
