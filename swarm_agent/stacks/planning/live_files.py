"""Names the files of writable project mounts that a change of a stack deletes, replaces or restores. Pure.

Only a node knows what the services have written, so those with the volume are asked. Where one cannot
respond, every file that the project has changed is named as unchecked.
"""

from __future__ import annotations

import posixpath
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.data_surveys import DataQuery, DataReport, SeedTarget
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.remedies import SetOption, get_syntax
from swarm_agent.core.objects.spec import defaults, project_files
from swarm_agent.core.objects.spec.contents import content_ids
from swarm_agent.core.objects.spec.project_files import (
    DATA_KEY,
    FILE_SUFFIX,
    MAX_ENTRIES,
    REPLACED,
    ArchiveEntry,
)
from swarm_agent.core.objects.stored.records import Node, Revision, Service
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map

MAX_NAMED = 10  # in one warning
_DECLARE_DATA = (
    f"if a mount holds live data, list its source under {DATA_KEY} in the Compose file, so that deployments "
    "leave it alone"
)
_EFFECTS = {
    "deleted": "deletes files that are no longer in the project",
    "replaced": "replaces files that the service has written",
    "restored": "brings back the files that the service had before",
    "exchanged": "replaces files that the service has written with their earlier versions",
    "unchecked": "may replace or delete files that the service has written",
}


class LiveFiles(NamedTuple):
    """``files``: each is an ``answers.LiveFileView``."""

    files: list[Json]
    warnings: list[str]
    causes: Sequence[str] = ()  # the warnings that a refusal repeats

    def add_to(self, response: Json) -> Json:
        if not self.warnings:
            return response
        return {**response, "Warnings": [*response["Warnings"], *self.warnings], "Files": self.files}

    def refuse_replacing(self) -> None:
        """Raise if a service's changes may be lost. Nodes delete only files that no service has changed."""
        if any(one["Action"] in ("replaced", "unchecked") for one in self.files):
            remedy = SetOption("replace_files", flag="--yes")
            lines = [*self.causes, f"nothing was changed: to replace these files, {remedy}"]
            raise FailedPrecondition("\n".join(lines)).with_cause(Cause.DELETES_DATA, remedy)


class _VolumeChange(NamedTuple):
    volume: str
    mount: str  # its target
    target: SeedTarget
    before: dict[str, str]  # the digests of the deployed archive
    nodes: list[Node]


class LiveFileCheck:
    """``draft``: the store with the change. Both are read at once, before the nodes are asked."""

    def __init__(
        self,
        store: View,
        stack: str,
        draft: View,
        changed: Iterable[tuple[Service, Revision]],
        *,
        is_rollback: bool,
    ) -> None:
        self._stack, self._is_rollback = stack, is_rollback
        services = list_services(store, stack)
        self._mounted = {
            name for one in services for name in project_files.list_data_volumes(one.spec.task_template)
        }
        self._changes = list(_list_changes(store, services, draft, changed, is_rollback=is_rollback))
        self._obstacles = {node.id: _find_obstacle(node) for one in self._changes for node in one.nodes}

    def build_query(self) -> DataQuery | None:
        """Return None if there is no node to ask."""
        nodes = tuple(id_ for id_, obstacle in self._obstacles.items() if not obstacle)
        return (
            DataQuery(seeds={one.volume: one.target for one in self._changes}, nodes=nodes) if nodes else None
        )

    def describe(self, reports: Mapping[str, DataReport]) -> LiveFiles:
        found = LiveFiles([], [])
        for change in self._changes:
            for node in change.nodes:
                report = reports.get(node.id, DataReport())
                preview = report.seeds.get(change.volume)
                error = preview.error if preview else report.error or "the node does not respond"
                error = self._obstacles[node.id] or error
                _describe(
                    found,
                    change,
                    node,
                    preview.fates if preview and not error else _guess_fates(change),
                    error,
                )
        warnings = [*found.warnings, *self._advise(found.files)]
        return LiveFiles(found.files, warnings, [*found.warnings, _DECLARE_DATA])

    def _advise(self, files: Sequence[Json]) -> Iterator[str]:
        """A rollback cannot return to a volume that the stack does not mount yet, as after ``stack rm``."""
        is_reversible = all(one["Volume"] in self._mounted for one in files)
        command = "another rollback" if self._is_rollback else f"swarmctl stack rollback {self._stack}"
        if {one["Action"] for one in files} - {"unchecked", "restored"}:
            way = f"{command} brings it back" if is_reversible else "you can copy it from there"
            yield f"replaced and deleted files are kept in the volume's {REPLACED}, and {way}"
        if files and not self._is_rollback:
            first = ". If this change has been deployed, roll it back first" if is_reversible else ""
            yield _DECLARE_DATA + first
            if {one["Action"] for one in files} == {"deleted"}:
                yield "if it is build output that the service only reads, mount it with :ro instead"


class VolumeArchive(NamedTuple):
    """The archive that a service mounts at ``target``. ``parts``: the ids of its contents."""

    target: str
    parts: list[str]

    @property
    def version(self) -> str:
        return self.parts[0] if self.parts else project_files.NO_ARCHIVE

    def read_entries(self, view: View) -> list[ArchiveEntry]:
        """Return no entries if the archive is damaged, because no task can start with it."""
        data = [one.data for one in map(view.contents.get, self.parts) if one is not None]
        try:
            return project_files.unpack(data) if data else []
        except InvalidSpec:
            return []

    def read_digests(self, view: View) -> dict[str, str]:
        """Return the digests by the paths in the volume."""
        entries = self.read_entries(view)
        return project_files.list_digests(project_files.place_in_volume(entries)) if entries else {}


def list_archives(revision: Revision) -> dict[str, VolumeArchive]:
    """Return the writable archives by their volumes."""
    parts = project_files.list_archive_parts(revision.template, content_ids(revision))
    volumes = project_files.list_writable_archives(revision.template)
    return {volumes[target]: VolumeArchive(target, ids) for target, ids in parts.items() if volumes[target]}


def list_deployed(view: View, services: Iterable[Service]) -> dict[str, VolumeArchive]:
    """Return the services' present archives by volume. A rollback leaves jobs as they are, so those yield."""
    ordered = sorted(services, key=lambda one: one.job is None)
    revisions = filter(None, (view.revisions.get(one.revision_id) for one in ordered))
    return {volume: one for revision in revisions for volume, one in list_archives(revision).items()}


def _list_changes(
    store: View,
    services: Sequence[Service],
    draft: View,
    changed: Iterable[tuple[Service, Revision]],
    *,
    is_rollback: bool,
) -> Iterator[_VolumeChange]:
    wanted: dict[str, VolumeArchive] = {}
    # A volume that has been data may differ from its archive, as after a restore.
    former_data = {name for one in services for name in project_files.list_declared_data(one.spec.labels)}
    deployed = list_deployed(store, services)
    for service, revision in changed:
        own = list_archives(revision)
        for mount in defaults.container(revision.template).mounts or () if is_rollback else ():
            if mount.source in deployed:  # what an archive has displaced also returns without one
                own.setdefault(mount.source, VolumeArchive(mount.target or "", []))
        data = project_files.list_declared_data(service.spec.labels)
        wanted |= {volume: one for volume, one in own.items() if volume not in data}
    for volume, archive in sorted(wanted.items()):
        old = deployed.get(volume)
        is_same = old is not None and old.version == archive.version and volume not in former_data
        if is_same or not (nodes := _list_holders(store, volume)):
            continue
        target = SeedTarget(
            digests=archive.read_digests(draft), version=archive.version, is_rollback=is_rollback
        )
        yield _VolumeChange(volume, archive.target, target, old.read_digests(store) if old else {}, nodes)


def _list_holders(store: View, volume: str) -> list[Node]:
    """Return the nodes with the copies that the writers use. Others may have an outdated one."""
    writers = data_map.list_writers(store, volume)
    used = {node_id for user in writers for node_id in data_map.locate_slot(store, volume, user)}
    nodes = filter(None, map(store.nodes.get, used or data_map.locate(store, volume)))
    return sorted(nodes, key=lambda one: one.description.hostname)


def _find_obstacle(node: Node) -> str:
    """Return why a node cannot be asked; "" if it can."""
    return "the node is down" if node.status.state == NodeState.DOWN else ""


def _guess_fates(change: _VolumeChange) -> dict[str, str]:
    before, after = change.before, change.target.digests
    pairs = {path: {before.get(path, ""), after.get(path, "")} for path in {*before, *after} if after}
    return {path: "unchecked" for path, pair in pairs.items() if len(pair) > 1 and pair != {"", "folder"}}


def _describe(
    found: LiveFiles, change: _VolumeChange, node: Node, fates: Mapping[str, str], error: str
) -> None:
    host, names = node.description.hostname, defaultdict(list)
    for inner, fate in sorted(fates.items())[: 4 * MAX_ENTRIES]:
        is_file = change.volume.endswith(FILE_SUFFIX)
        path = (
            change.mount if is_file else posixpath.join(change.mount, inner[: project_files.MAX_PATH_BYTES])
        )
        found.files.append({"Volume": change.volume, "Node": host, "Path": path, "Action": fate})
        names[fate].append(path if path.isprintable() else repr(path))
    place = f"volume {change.volume} on {host}"
    if error:
        reason = error if error.isprintable() else repr(error)
        found.warnings.append(f"cannot check what the service has written to {place}: {reason}")
    for fate, paths in sorted(names.items()):
        more = len(paths) - MAX_NAMED
        flag = "--diff" if get_syntax().is_ansible else "--verbose"
        rest = f" and {more} more ({flag} lists all)" if more > 0 else ""
        found.warnings.append(
            f"this change {_EFFECTS[fate]}, in {place}: {', '.join(paths[:MAX_NAMED])}{rest}"
        )
