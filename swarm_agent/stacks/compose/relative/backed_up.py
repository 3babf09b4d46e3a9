"""Decides how ``x-swarm-backup`` covers the relative paths that stay on the nodes. Pure.

A read-only file that no service binds yet is sent as a config, which the backups of the state contain. A
directory becomes a backed-up host path, unless:

1. It is opted out, a system path, or overlaps a path that is backed up already.
2. A service that mounts it has labels that rule out a backed-up host path.
3. It is read-only, and several nodes have it: backups would tie its tasks to one of them.
4. It is read-only, and a part of it is written: a restore of that part would roll back the rest.

The plan names whatever stays uncovered.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from swarm_agent.core.objects.labels import backup_scope
from swarm_agent.core.objects.labels.volume_options import GROUP_LABEL, PREFIX
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Mount, ServiceSpec
from swarm_agent.core.objects.volumes import is_within, list_binds
from swarm_agent.stacks.compose.relative.decisions import FILE_NAME, DeployedMounts, PathOnNodes
from swarm_agent.stacks.compose.relative.paths import LocalPath, MountedPath, MountQuery
from swarm_agent.stacks.compose.stack import Project

_MAX_PATHS = 40  # they have to fit into labels
_CERTIFICATE = re.compile(r".*\.(pem|crt|cer|key|p12|pfx)")  # a copy would miss its renewals
_FOLDER_KINDS = ("data", "empty", "folders")


class CheckoutCoverage:
    """``services``: those of the whole swarm. ``on_nodes`` has the candidates of ``deployed``."""

    def __init__(
        self,
        project: Project,
        paths: Sequence[MountedPath],
        deployed: DeployedMounts,
        on_nodes: Mapping[str, PathOnNodes],
        services: Sequence[ServiceSpec],
    ) -> None:
        self._project, self._paths, self._deployed, self._on_nodes = project, paths, deployed, on_nodes
        self._others = [one for one in services if one.labels.get(STACK_LABEL) != project.name]
        self._former = _list_backed_up(one for one in services if one.labels.get(STACK_LABEL) == project.name)
        self._excluded = project.spec.backup.excluded if project.spec.backup else ()

    def build_queries(self) -> dict[str, MountQuery]:
        """Ask the client which of the paths on the nodes are folders. It sends no folder's contents."""
        return {
            path.absolute: MountQuery(path.is_writable, is_data=True, hidden=[], private=[])
            for path in self._paths
            if self._list_holders(path.absolute) or self._deployed.find_bind(path)
        }

    def list_sent(self, local: Mapping[str, LocalPath]) -> list[MountedPath]:
        """Return the files that are sent although a node has them."""
        binds = [mount for one in self._project.spec.services for mount in list_binds(one.task_template)]
        binds += [mount for mount in _list_binds(self._others) if not mount.read_only]
        return [
            path
            for path in self._paths
            if self._list_holders(path.absolute)
            and local[path.absolute].kind == "files"
            and [entry.kind for entry in local[path.absolute].entries] == ["file"]
            and not (self._deployed.find_bind(path) or self._is_excluded(path, path.absolute))
            and not _CERTIFICATE.fullmatch(path.relative)
            and all(
                mount.read_only and mount.source == path.absolute
                for mount in binds
                if is_within(path.absolute, mount.source or "") and mount.source != "/"
            )
        ]

    def add_directories(self, project: Project, local: Mapping[str, LocalPath]) -> Project:
        """Return the project, whose mounts are final, with its directories under ``host_paths``."""
        backup, services = project.spec.backup, project.spec.services
        assert backup is not None
        binds = {(one.name, m.target): m.source for one in services for m in list_binds(one.task_template)}
        bound = {
            source: path
            for path in self._paths
            if (source := binds.get((path.uses[0].service.name, path.uses[0].mount.target)))
        }
        listed, foreign = {*backup.host_paths, *_list_backed_up(services)}, _list_backed_up(self._others)
        added: list[str] = []
        warnings = []
        for source, path in sorted(bound.items(), key=lambda one: one[0]):  # a parent comes first
            taken = (*listed, *added, *(foreign - {source}))
            if len(added) >= _MAX_PATHS or any(is_within(source, o) or is_within(o, source) for o in taken):
                continue
            if self._is_folder(path, source, local) and self._can_cover(path, source, services):
                added.append(source)
                if path.is_writable and path.is_project:
                    text = (
                        "is backed up as data, so a restore replaces the whole checkout. Mount only the "
                        "folders that the services write to, or add :ro"
                    )
                    warnings.append(path.remark(text))
        spec = replace(project.spec, backup=replace(backup, host_paths=(*backup.host_paths, *added)))
        return replace(project, spec=spec, warnings=(*project.warnings, *warnings))

    def _list_holders(self, source: str) -> Sequence[str]:
        return self._on_nodes.get(source, PathOnNodes()).present

    def _is_excluded(self, path: MountedPath, source: str) -> bool:
        names = (f"./{path.relative}", source, *(f"{use.service.name}:{use.target}" for use in path.uses))
        return any(name in self._excluded for name in names)

    def _is_folder(self, path: MountedPath, source: str, local: Mapping[str, LocalPath]) -> bool:
        """Without a local copy, the name decides. If that is wrong, the node fails the backup."""
        found = local.get(path.absolute)
        if source in self._former:
            return True
        if found is None or found.kind == "missing":
            return not FILE_NAME.fullmatch(source.rpartition("/")[2])
        return found.kind in _FOLDER_KINDS

    def _can_cover(self, path: MountedPath, source: str, services: Sequence[ServiceSpec]) -> bool:
        users = [one for one in services if any(is_within(m.source, source) for m in _list_binds([one]))]
        if self._is_excluded(path, source) or backup_scope.is_system_path(source):
            return False
        if not all(map(_allows_path, users)):
            return False
        written = {m.source for m in _list_binds(users) if is_within(m.source, source) and not m.read_only}
        if written:
            return source in written
        return len(self._list_holders(source)) <= 1 or source in self._former


def note_sent(project: Project, sent: Iterable[MountedPath]) -> Project:
    text = (
        "is deployed as a config, so that it can be restored, and changes only when you deploy. If a "
        "program on the host updates the file, set it to false in x-swarm-backup, or mount its folder"
    )
    return replace(project, notes=(*project.notes, *(path.remark(text) for path in sent)))


def _allows_path(service: ServiceSpec) -> bool:
    """A host path cannot move with replicated volumes, and a dump command allows only one writer."""
    own = [label for label in service.labels if label.startswith((PREFIX, GROUP_LABEL))]
    if f"{PREFIX}backup.command" in own and defaults.replicas(service) > 1:
        return False
    return all(label.startswith(f"{PREFIX}backup.") for label in own)


def _list_binds(services: Iterable[ServiceSpec]) -> list[Mount]:
    return [mount for service in services for mount in list_binds(service.task_template)]


def _list_backed_up(services: Iterable[ServiceSpec]) -> set[str]:
    return {path for one in services for path in backup_scope.list_path_volumes(one.labels).values()}
