"""Decides what each relative path becomes. The first rule that applies wins:

1. A path that the stack's policy lists, or that has ``create_host_path``, is a path of the nodes.
2. What the stack has as a volume or as configs is not looked up on the nodes, unless a service binds it.
3. A path that a node has stays a bind mount.
4. A folder that is a volume stays one while a service may write to it, and receives files only on request. A
   file's volume stays as it is if the client has no such file, or a database.
5. The client's files travel as configs. ``writable`` decides whether a service may change them.
6. A folder with no files, only logs or a database becomes a volume, unless its data may be on a node.
   If it is new, and another service mounts its parent from one node, it is created in that parent instead.

``checkouts`` comes first, for a path of rule 1 or 3 that the stack mounts from another checkout.
Rules 3, 5 and 6 refuse a new path if the stack has written to it in another checkout.
``declared_data`` comes before rule 4, for a path whose volume exists.
``sent_files`` refuses a path whose deployed files the client lacks.
``left_data`` decides about a path for which Docker Compose has data elsewhere.
With ``x-swarm-backup``, ``backed_up`` exempts some files from rule 3.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.options import PROJECT_FILES
from swarm_agent.core.objects.remedies import SetOption
from swarm_agent.core.objects.spec import contents, defaults
from swarm_agent.core.objects.spec.project_files import (
    DATA_KEY,
    MAX_BYTES,
    MAX_ENTRIES,
    ArchiveEntry,
    list_data_volumes,
    list_writable_archives,
    parse_part,
)
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.wording import join_names
from swarm_agent.stacks.compose.relative import checkouts, left_data, sent_files, writable
from swarm_agent.stacks.compose.relative.paths import (
    LocalPath,
    MountedPath,
    MountQuery,
    build_query,
    list_mounts,
)
from swarm_agent.stacks.compose.relative.sent_files import MountConsent, SentFiles
from swarm_agent.stacks.compose.relative.specs import MountRewriter
from swarm_agent.stacks.compose.sources import Remark
from swarm_agent.stacks.compose.stack import BadProject, Project

FILE_NAME = re.compile(r"[^.].*\.(?!d$)[a-zA-Z][a-zA-Z0-9]*|[A-Z][a-z]+file|\.env|\.ht[a-z]+")
_MAX_NAMES = 5
_TOO_LARGE = (
    f"makes the project's mounted files exceed the limit of {MAX_BYTES >> 20} MiB or {MAX_ENTRIES} entries"
)
_REFUSALS = {
    "too large": f"{_TOO_LARGE}: COPY it into the image, or use a named volume for data",
    "database file": (
        "is a database file, and writable databases are not sent to the swarm. Keep it in a named "
        "volume, or add :ro to deploy a read-only copy"
    ),
}
_STATES = {
    "missing": "does not exist",
    "logs": "has only logs",
    "database": "has local data",
    "database file": "has local data",
    "data": "was deployed as data before",
}


class PathOnNodes(NamedTuple):
    """The names of the nodes that have a path, and of those that did not respond."""

    present: Sequence[str] = ()
    unknown: Sequence[str] = ()
    was_used: bool = False


class DeployedMounts:
    """What a stack mounts today.

    ``volumes``: those that nodes have. ``allowed``: the host paths of its policy. ``abandoned``: those that
    only removed services have used. ``written``: those to which this stack has ever written.
    """

    def __init__(
        self,
        services: Iterable[ServiceSpec],
        volumes: Iterable[str],
        allowed: Collection[str],
        abandoned: Sequence[str],
        written: Sequence[str],
    ) -> None:
        self.mounted: set[str] = set()
        self._filled: set[str] = set()
        self._allowed = allowed
        self.abandoned = abandoned
        self.written = written
        self._configs: set[str] = set()
        self._targets: dict[str | None, dict[str, str]] = {}  # by service
        self._binds: dict[tuple[str | None, str], str] = {}
        for service in services:
            self._filled.update(list_writable_archives(service.task_template).values())
            self._targets[service.name] = _list_targets(service)
            for config in defaults.container(service.task_template).configs or ():
                self._configs.add(re.sub(r"\.[0-9]+of[0-9]+$", "", config.config_name or ""))
            for mount in list_mounts(service):
                if mount.type == "volume":
                    self.mounted.add(mount.source or "")
                elif (mount.type or "bind") == "bind":
                    target = posixpath.normpath(mount.target or "")
                    self._binds[service.name, target] = posixpath.normpath(mount.source or "")
        self.volumes = {*volumes, *self.mounted}
        self._sources = set(self._binds.values())

    def recognize(self, path: MountedPath, *, is_requested: bool) -> MountedPath:
        """Return the path with the volume that it has. ``is_requested``: to send a data folder's files."""
        path = writable.recognize_seeded(path, self.mounted, self.volumes)
        is_filled = path.volume in self._filled or (is_requested and path.volume in self.volumes)
        return path._replace(is_filled=is_filled and not path.suffix)

    def is_filled(self, path: MountedPath) -> bool:
        """Return whether a service has an archive for the path's volume."""
        return path.volume in self._filled

    def list_replaced(self, path: MountedPath) -> list[str]:
        """Return the host paths that the services have where they are to mount this path."""
        return list(filter(None, (self._binds.get((use.service.name, use.target)) for use in path.uses)))

    def find_covered(self, path: MountedPath) -> str:
        """Return the writable volume of the project that a new mount of this path would partly hide."""
        for use in path.uses:
            targets = self._targets.get(use.service.name, {})
            nearest = max((one for one in targets if f"{use.target}/".startswith(f"{one}/")), default="")
            if nearest != use.target and targets.get(nearest) and nearest in _list_targets(use.service):
                return targets[nearest]
        return ""

    def find_bind(self, path: MountedPath) -> str:
        """Return the host path that stands for this path, perhaps from another checkout; "" if none does."""
        replaced = self.list_replaced(path)
        other = "" if path.absolute in replaced else next(filter(path.resembles, replaced), "")
        return other or (path.absolute if path.absolute in self._sources else "")

    def find_other(self, path: MountedPath) -> str:
        """Return the host path that the services have from another checkout; "" if they have none."""
        replaced = self.list_replaced(path)
        if path.is_project and replaced and path.absolute not in replaced:  # a checkout may have any name
            return replaced[0]
        return bound if (bound := self.find_bind(path)) != path.absolute else ""

    def is_allowed(self, source: str) -> bool:
        return source in self._allowed

    def is_explicit(self, path: MountedPath) -> bool:
        options = (use.mount.bind_options for use in path.uses)
        return path.absolute in self._allowed or any(one and one.create_mountpoint for one in options)

    def is_known(self, path: MountedPath) -> bool:
        return path.volume in self.volumes or path.config in self._configs

    def may_leave_data(self, path: MountedPath) -> bool:
        """Return whether to search the nodes for the data that Docker Compose has for this path."""
        is_placed = self.find_bind(path) or self.is_explicit(path) or path.config in self._configs
        return path.is_writable and not is_placed

    def list_candidates(self, path: MountedPath) -> set[str]:
        """Return the paths to look up on the nodes."""
        if other := self.find_other(path):
            return {path.absolute, other}
        bound = self.find_bind(path)
        is_settled = not bound and self.is_known(path)
        return set() if is_settled or self.is_explicit(path) else {path.absolute, bound} - {""}


class MountResolver:
    """Applies the rules to one project. ``on_nodes`` has the candidates of ``deployed``."""

    def __init__(
        self,
        project: Project,
        paths: Sequence[MountedPath],
        deployed: DeployedMounts,
        on_nodes: Mapping[str, PathOnNodes],
        sent: SentFiles,
        consent: MountConsent,
    ) -> None:
        self._sent = sent
        self._consent = consent
        self._project = project
        self._deployed = deployed
        self._on_nodes = on_nodes
        self._rewriter = MountRewriter(project)
        self._errors: list[Remark] = []
        self._warnings: list[Remark] = []
        self._cautions: list[Remark] = []
        self._parents: dict[str, str] = {}  # the sources of the paths that exactly one node has
        self._data: list[MountedPath] = []
        self._seeded: list[MountedPath] = []  # with new volumes
        self._notes: list[Remark] = []
        self._bound = {
            posixpath.normpath(mount.source or "")
            for one in project.spec.services
            for mount in list_mounts(one)
        }
        self._paths = paths
        self._moved = {path.absolute: other for path in paths if (other := self._find_moved(path))}
        rest = (path for path in paths if path.absolute not in self._moved)
        self._open = [path for path in rest if not self._keep_on_nodes(path, is_data=path.is_writable)]

    def build_queries(self) -> dict[str, MountQuery]:
        """Return the paths that the client has to describe."""
        moved = {
            path.absolute: replace(build_query(path, self._project, is_data=True), deployed=other)
            for path in self._paths
            if (other := self._moved.get(path.absolute))
        }
        return moved | {
            path.absolute: build_query(
                path,
                self._project,
                is_data=self._has_volume(path) and (path.is_declared or not path.is_seeded),
            )
            for path in self._open
            if not (path.is_declared and path.is_file)
        }

    def _find_moved(self, path: MountedPath) -> str:
        is_on_nodes = self._deployed.is_explicit(path) or self._look_up(path.absolute).present
        return self._deployed.find_other(path) if is_on_nodes else ""

    def _has_volume(self, path: MountedPath) -> bool:
        return path.is_writable and path.volume in self._deployed.volumes

    def resolve(self, local: Mapping[str, LocalPath], left: Sequence[left_data.LeftData]) -> Project:
        """Return the project with its final mounts and the remarks about them. Raises BadProject."""
        for path in self._paths:
            own = [one for one in left if one.folder.relative == path.relative]
            self._check_left(path, own, local.get(path.absolute))
            self._warn_of_covering(path)
            if other := self._moved.get(path.absolute):
                self._choose_checkout(path, other, local[path.absolute])
        for path in self._open:
            if path.is_declared and self._has_volume(path):
                self._keep_declared(path)
            else:
                self._decide(path, local[path.absolute])
        for path in filter(self._is_new_bind, self._paths):
            self._refuse_former(path)
        if self._errors:
            raise BadProject(tuple(self._errors))
        self._warn_of_nesting()
        self._advise_read_only()
        project = self._rewriter.finish()
        notes, warnings = (*project.notes, *sorted(self._notes)), (*project.warnings, *self._warnings)
        return replace(project, notes=notes, warnings=warnings, cautions=(*project.cautions, *self._cautions))

    def _choose_checkout(self, path: MountedPath, deployed: str, found: LocalPath) -> None:
        """The nodes are not asked for a restricted stack, whose paths therefore count as existing."""
        old = self._on_nodes.get(deployed)
        may_exist = old is None or bool(old.present or old.unknown)
        allows_empty = path.absolute in self._consent.allow_empty
        source, error = checkouts.choose_source(
            path, found, deployed, may_exist=may_exist, allows_empty=allows_empty
        )
        if error:
            self._errors.append(path.remark(error))
            return
        self._bind(path, source)
        if source == deployed and not path.is_declared:
            advice = f"To use this checkout's instead, write {path.absolute} in place of {path}"
            self._notes.append(path.remark(f"stays the host path {deployed}, which has its data. {advice}"))

    def _is_new_bind(self, path: MountedPath) -> bool:
        is_on_nodes = self._deployed.is_explicit(path) or bool(self._look_up(path.absolute).present)
        is_used = self._deployed.find_bind(path) or path.absolute in self._deployed.written
        return path.is_writable and is_on_nodes and not is_used

    def _decide(self, path: MountedPath, found: LocalPath) -> None:
        if found.kind == "error":
            self._errors.append(path.remark(f"cannot be read: {found.error}"))
        elif found.kind == "too large" and self._has_volume(path):
            advice = f"If it holds live data, list it under {DATA_KEY} instead, so that it is no longer sent"
            self._errors.append(path.remark(f"{_TOO_LARGE}: remove the large files. {advice}"))
        elif found.kind == "database file" and (volume := self._deployed.find_covered(path)):
            text = (
                f"is a local database, and would hide the service's own database in volume {volume}: remove "
                "this mount"
            )
            self._errors.append(path.remark(text))
        elif found.kind in _REFUSALS and not (path.is_file and found.kind == "database file"):
            self._errors.append(path.remark(_REFUSALS[found.kind]))
        elif refusal := self._describe_vanished(path, found):
            self._errors.append(path.remark(refusal))
        elif found.kind == "files":
            self._ship(path, found)
        elif not self._keep_on_nodes(path, is_data=True):
            self._hold_data(path, found)

    def _keep_declared(self, path: MountedPath) -> None:
        if self._deployed.is_filled(path) and (entries := self._sent.read_archive(path)):
            self._rewriter.ship(path, entries, is_writable=True)
        self._rewriter.use_volume(path)
        self._notes.append(
            path.describe(f"is treated as data, so it is not sent, and volume {path.volume} is not changed")
        )

    def _describe_vanished(self, path: MountedPath, found: LocalPath) -> str:
        absence = (
            "" if path.absolute in self._consent.allow_empty else sent_files.describe_absence(path, found)
        )
        holders = self._sent.list_holders(path) if absence else []
        return sent_files.format_refusal(path, found, join_names(holders)) if holders else ""

    def _check_left(
        self, path: MountedPath, left: Sequence[left_data.LeftData], local: LocalPath | None
    ) -> None:
        is_bound = bool(self._look_up(path.absolute).present)
        if not left or (is_bound and any(one.folder.path == path.absolute for one in left)):
            return
        was_bound = self._look_up(path.absolute).was_used or bool(self._list_former(path))
        has_volume = path.volume in self._deployed.volumes
        text = left_data.describe(path, left, has_volume=has_volume, was_bound=was_bound and not has_volume)
        is_sent = local is not None and local.kind == "files"
        is_deployed = path.volume in self._deployed.mounted
        is_error = left_data.is_refused(path, left, is_deployed=is_deployed, is_sent=is_sent)
        (self._errors if is_error else self._warnings).append(path.remark(text))

    def _look_up(self, source: str) -> PathOnNodes:
        return self._on_nodes.get(source, PathOnNodes())

    def _keep_on_nodes(self, path: MountedPath, *, is_data: bool) -> bool:
        if self._deployed.is_explicit(path):
            return True
        source, bound = path.absolute, self._deployed.find_bind(path)
        # From another checkout, read-only files are the client's, and data stays where it is.
        if bound and is_data and not self._look_up(source).present:
            source = bound
        found = self._look_up(source)
        is_kept = found.unknown or (is_data and (found.was_used or self._deployed.is_allowed(source)))
        if not (found.present or (source == bound and is_kept)):
            return False
        self._bind(path, source)
        return True

    def _bind(self, path: MountedPath, source: str) -> None:
        self._bound.add(source)
        if self._deployed.is_explicit(path) or self._deployed.is_allowed(source):
            self._rewriter.keep_source(path, source)
            return
        found = self._look_up(source)
        where = "as in the last deployment, although no reachable node has that path"
        if found.present:
            where = f"on {join_names(found.present)}, and tasks run only where it exists"
        if len(found.present) == 1:
            self._parents[path.absolute] = source
        self._rewriter.bind(path, source)
        self._notes.append(path.describe(f"is not sent: it is the host path {source} {where}"))

    def _ship(self, path: MountedPath, found: LocalPath) -> None:
        if path.is_writable and self._refuse_lost(path):
            return
        try:
            volume = self._send(path, found.entries)
        except InvalidSpec as error:
            self._errors.append(path.remark(f"cannot be deployed: {error}"))
            return
        if found.omitted:
            self._warn(path, _describe_omitted(found.omitted, volume))
        links = {one.path: one.data.decode(errors="replace") for one in found.entries if one.kind == "link"}
        if outside := [name for name, destination in links.items() if _leads_outside(name, destination)]:
            self._notes.append(
                path.remark(f"has symbolic links whose targets are not sent: {join_names(outside)}")
            )
        if not path.is_writable:
            return
        if unknown := self._look_up(path.absolute).unknown:
            self._warn(
                path,
                f"is sent from this machine, but may also exist on {join_names(unknown)}, which did not "
                "respond",
            )

    def _send(self, path: MountedPath, entries: Sequence[ArchiveEntry]) -> str:
        """Return the volume that receives the files; "" if they are read-only. Raises InvalidSpec."""
        is_folder = bool(entries) and entries[0].kind == "folder"
        seeded = writable.choose_seeded(path, is_folder=is_folder)
        if seeded is None and path.is_declared:
            raise InvalidSpec("a restricted stack cannot mount a single file as data: mount its folder")
        self._rewriter.ship(path, entries, is_writable=seeded is not None)
        if seeded is not None:
            self._rewriter.use_volume(seeded)
            if not (path.is_declared or self._has_volume(seeded)):
                self._seeded.append(seeded)
            once = " once" if path.is_declared else ""
            text = f"is copied{once} into volume {seeded.volume}, which keeps what the service writes"
            self._notes.append(path.describe(text))
            return seeded.volume
        if path.is_writable:
            self._report_read_only(path, is_folder=is_folder)
        return ""

    def _report_read_only(self, path: MountedPath, *, is_folder: bool) -> None:
        """A folder may be meant for uploads, so it gets a warning unless a label has asked for this."""
        shared = writable.list_replicated(path)
        cause = (
            f", because {join_names(shared)} may have several tasks"
            if shared and writable.is_wanted(path)
            else ""
        )
        cure = f"write {DATA_KEY}: [{path}] at the top of the file"
        cure = cure if is_folder or writable.may_seed_file(path) else "mount its folder"
        if not writable.is_wanted(path):
            cure += f", or set the label {PROJECT_FILES} to writable"
        text = (
            f"is deployed as a read-only copy{cause}. If the service writes to it, {cure}. Otherwise add :ro"
        )
        is_surprise = is_folder and not writable.is_stated_read_only(path)
        (self._cautions if is_surprise else self._notes).append(path.describe(text))

    def _advise_read_only(self) -> None:
        """Only for new volumes, because a read-only copy would hide what a service has written."""
        if not self._seeded:
            return
        first, *others = self._seeded
        subject = f"and {len(others)} more such mounts tie their" if others else "ties its"
        subject = "and one more such mount tie their" if len(others) == 1 else subject
        advice = f"List live data under {DATA_KEY}, or add :ro if nothing is written"
        self._notes.append(first.describe(f"{subject} services to one node. {advice}"))

    def _list_former(self, path: MountedPath) -> list[str]:
        """Return the host paths that had this path's data, unless a volume or a config has replaced them."""
        written = () if self._deployed.is_known(path) else self._deployed.written
        return [one for one in written if path.resembles(one) and one not in self._bound]

    def _refuse_lost(self, path: MountedPath) -> bool:
        if not self._look_up(path.absolute).was_used:
            return self._refuse_former(path)
        text = (
            f"was the host path {path.absolute}, but no reachable node has that path now. Bring it back, or "
            "use a named volume to start without its data"
        )
        self._errors.append(path.remark(text))
        return True

    def _refuse_former(self, path: MountedPath) -> bool:
        if former := self._list_former(path):
            text = (
                f"would start without its data, which is in the host path {join_names(former)}. Mount that "
                "path instead. To start without the data, use a named volume or an absolute path, or add :ro"
            )
            self._errors.append(path.remark(text))
        return bool(former)

    def _hold_data(self, path: MountedPath, found: LocalPath) -> None:
        if self._refuse_lost(path):
            return
        if unknown := self._look_up(path.absolute).unknown:
            text = (
                f"may have data on {join_names(unknown)}, which did not respond. Try "
                "again when the node is ready, exclude the node with a constraint, or use a named volume"
            )
            self._errors.append(path.remark(text))
            return
        if self._nest(path):
            return
        self._rewriter.use_volume(path)
        self._data.append(path)
        is_new = path.volume not in self._deployed.volumes
        text = f"{_STATES.get(found.kind, 'has no files')}, so its data is kept in volume {path.volume}"
        self._notes.append(path.describe(text))
        if not path.is_file:
            self._warn_of_folder(path, found, is_new=is_new)
            self._warn_of_unsent(path, found)

    def _list_outer(self, inner: MountedPath) -> list[MountedPath]:
        """Return the paths through which other services expect this one's files, the nearest first."""
        users = {use.service.name for use in inner.uses}
        outer = [one for one in self._paths if inner.absolute.startswith(one.absolute + "/")]
        found = [one for one in outer if any(use.service.name not in users for use in one.uses)]
        return sorted(found, key=lambda one: -len(one.absolute))

    def _nest(self, path: MountedPath) -> bool:
        """A path that has a volume keeps it, because its data is there."""
        outer = next((one for one in self._list_outer(path) if one.absolute in self._parents), None)
        if outer is None or self._deployed.is_known(path) or _looks_like_file(path):
            return False
        source = self._parents[outer.absolute] + path.absolute.removeprefix(outer.absolute)
        if set(self._deployed.list_replaced(path)) - {source}:
            return False
        self._rewriter.bind(path, source, create=True)
        self._notes.append(path.describe(f"is inside {outer}, so it is created as the host path {source}"))
        return True

    def _warn_of_unsent(self, path: MountedPath, found: LocalPath) -> None:
        """Never advise to send a local database, which is normal in a data folder."""
        databases = [name for name, reason in found.omitted.items() if reason in ("database", "unreadable")]
        unsent = found.unsent or ()
        names = ", ".join(unsent[:_MAX_NAMES]) + (" and more" if unsent[_MAX_NAMES:] else "")
        files = f"has local files that are not sent{f' ({names})' if names else ''}"
        if found.kind == "database" and path.is_seeded:
            listed = join_names(databases)
            text = f"{files}, because it has a database or an unreadable folder: move {listed} away"
        elif found.kind == "data" and not databases and unsent:
            text = (
                f"{files}, because its data is in volume {path.volume}. To copy the local files into the "
                f"volume from now on, {SetOption('send_files', (str(path),))}. The volume keeps "
                "its other files, and a copy of each replaced file. If the local files are only test data, "
                f"list the folder under {DATA_KEY}"
            )
        else:
            self._notes += [path.remark(files)] if unsent else []
            return
        self._cautions.append(path.remark(text))

    def _warn_of_folder(self, path: MountedPath, found: LocalPath, *, is_new: bool) -> None:
        if found.kind == "missing" and _looks_like_file(path):
            self._warn(path, "looks like a file, but is mounted as a folder: correct its name, or create it")
        elif found.kind == "missing" and not path.is_writable:
            self._warn(path, "stays empty, because no service writes to it: correct its name, or create it")
        elif is_new and found.kind == "database":
            self._warn(
                path,
                "is not sent, because it has a database or an unreadable folder. Its volume starts empty",
            )
        elif is_new and found.kind == "folders":
            self._warn(
                path,
                "has empty subfolders, which are not created in the volume. The service has to create them",
            )
        if spread := sorted({use.service.name or "" for use in path.uses if _is_spread(use.service)}):
            text = (
                f"becomes a separate volume on each node that runs {join_names(spread)}, so those tasks do "
                "not share its files"
            )
            self._notes.append(path.remark(text))
        if is_new and (former := list(filter(path.resembles, self._deployed.abandoned))):
            advice = "If your data is there, mount that path instead"
            self._warn(path, f"starts empty, but a removed service used {join_names(former)}. {advice}")

    def _warn_of_covering(self, path: MountedPath) -> None:
        """The leader holds a writable mount in that place."""
        if not path.is_writable and (volume := self._deployed.find_covered(path)):
            text = (
                f"is a new mount inside volume {volume}, and hides what the service has written there. If "
                "the service needs that data, remove this mount"
            )
            self._cautions.append(path.remark(text))

    def _warn_of_nesting(self) -> None:
        for outer in self._data:
            users = {use.service.name for use in outer.uses}
            for inner in (one for one in self._open if one.absolute.startswith(outer.absolute + "/")):
                if users - {use.service.name for use in inner.uses}:
                    self._warn(
                        inner,
                        f"is not part of the volume of {outer}, so mount it in every service that needs "
                        "its files",
                    )
        for inner in self._data:
            parent = next((one for one in self._list_outer(inner) if one not in self._data), None)
            if parent is not None:
                text = (
                    f"is stored in its own volume {inner.volume}, so the services that mount {parent} do "
                    f"not see its files. Mount {inner} in every service that needs them"
                )
                (self._notes if parent.is_project else self._cautions).append(inner.describe(text))

    def _warn(self, path: MountedPath, text: str) -> None:
        self._warnings.append(path.remark(text))


def _list_targets(service: ServiceSpec) -> dict[str, str]:
    """Return the targets of a service's mounts and files, each with its writable volume of the project."""
    template = service.task_template
    files = (one.path for one in contents.targets(defaults.container(template)))
    found = {part[1] if (part := parse_part(one)) else one: "" for one in files}
    data = list_data_volumes(template)
    for mount in list_mounts(service):
        found[posixpath.normpath(mount.target or "")] = (mount.source or "") if mount.source in data else ""
    return found


def _describe_omitted(omitted: Mapping[str, str], volume: str) -> str:
    """``volume``: the one that receives the files, if any. A local database must not hide the one in it."""
    names = join_names([f"{name} ({reason})" for name, reason in omitted.items()], len(omitted))
    advice = "to send such a file, mount it by its own name"
    if volume and not {"database", "unreadable"}.isdisjoint(omitted.values()):
        advice = f"the service keeps its own data in volume {volume}, so do not mount a local copy over it"
    return f"is sent without {names}: {advice}"


def _looks_like_file(path: MountedPath) -> bool:
    return any(FILE_NAME.fullmatch(posixpath.basename(one)) for one in (path.relative, path.uses[0].target))


def _is_spread(service: ServiceSpec) -> bool:
    placement = service.task_template.placement
    limit = (placement and placement.max_replicas) or 0
    return defaults.is_global(service) or 0 < limit < defaults.replicas(service)


def _leads_outside(link: str, destination: str) -> bool:
    return posixpath.normpath(posixpath.join(posixpath.dirname(link), destination)).split("/")[0] in (
        "",
        "..",
    )
