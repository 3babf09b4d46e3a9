"""The relative paths that a project mounts, and the messages in which the client describes them."""

from __future__ import annotations

import hashlib
import itertools
import posixpath
import re
from collections.abc import Iterator
from typing import Literal, NamedTuple

import msgspec

from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.project_files import DATA_INFIX, FILE_SUFFIX, FOLDER_SUFFIX, ArchiveEntry
from swarm_agent.core.objects.spec.specs import Mount, ServiceSpec
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.short_forms import RELATIVE
from swarm_agent.stacks.compose.sources import Remark
from swarm_agent.stacks.compose.stack import Project

_MAX_WORDS = 6  # of a path that is recovered from its digest


class MountQuery(msgspec.Struct, frozen=True, rename="pascal"):
    """Other mounts cover the paths in Hidden, and those in Private hold secrets or variables.

    With IsData, a folder is a volume already, and its contents are not sent. Deployed is the host
    path that the stack has from another checkout.
    """

    writable: bool
    is_data: bool
    hidden: list[str]
    private: list[str]
    deployed: str = ""


class NeededMounts(msgspec.Struct, frozen=True, rename="pascal"):
    """The paths that the client has to describe under Mounts. The limits are for all of them together."""

    paths: dict[str, MountQuery]
    max_bytes: int
    max_entries: int


class LocalPath(msgspec.Struct, frozen=True, rename="pascal"):
    """What the client has at a path. Omitted has the reason for each file or folder that it held back.

    If a folder is data or has a database, Unsent has the first names of its other files, without logs.
    IsDeployed: the path and the Deployed of its query lead to the same file or folder.
    """

    kind: Literal[
        "files",
        "missing",
        "empty",
        "folders",
        "logs",
        "data",
        "database",
        "database file",
        "too large",
        "error",
    ]
    entries: tuple[ArchiveEntry, ...] = ()
    omitted: dict[str, str] = {}
    error: str = ""
    unsent: tuple[str, ...] | None = None  # required for data and databases
    is_deployed: bool = False


class PathUse(NamedTuple):
    service: ServiceSpec
    mount: Mount
    fields: ComposeFields

    @property
    def target(self) -> str:
        return posixpath.normpath(self.mount.target or "")


class MountedPath(NamedTuple):
    """Names derive from ``relative``, so they are the same for every checkout of the project."""

    stack: str
    absolute: str
    relative: str
    uses: list[PathUse]
    suffix: str = ""  # of its volume, if that also receives the client's files
    is_filled: bool = False  # its volume began as data, and receives the client's files under that name
    is_declared: bool = False  # as data, so it receives the client's files only once

    def __str__(self) -> str:
        return self.relative if self.relative.split("/")[0] in (".", "..") else f"./{self.relative}"

    @property
    def is_seeded(self) -> bool:
        return bool(self.suffix) or self.is_filled

    @property
    def is_project(self) -> bool:
        """Whether it is the project's whole folder, or one that contains it."""
        return set(self.relative.split("/")) <= {".", ".."}

    @property
    def is_file(self) -> bool:
        return self.suffix == FILE_SUFFIX

    @property
    def is_writable(self) -> bool:
        return not all(use.mount.read_only for use in self.uses)

    @property
    def volume(self) -> str:
        is_plain = re.fullmatch(r"[a-z0-9_/-]{1,60}", self.relative)
        name = self.relative.replace("/", ".") if is_plain else self._shorten(40)
        return self.stack + DATA_INFIX + name + self.suffix

    @property
    def config(self) -> str:
        """Leaves room for the number of a part within the 64 characters of a config's name."""
        return f"{self.stack[:48]}_{self._shorten(max(0, 47 - len(self.stack)))}"

    def _shorten(self, length: int) -> str:
        words = ".".join(re.findall(r"[a-zA-Z0-9_-]+", self.relative)) or "project"
        digest = hashlib.sha256(f"{self.stack}/{self.relative}".encode()).hexdigest()
        return f"{words[:length]}-{digest[:8]}"

    def resembles(self, source: str) -> bool:
        """Return whether a host path may be this path in another checkout."""
        return source.endswith("/" + self.relative.replace("../", ""))

    def remark(self, text: str) -> Remark:
        services = tuple(dict.fromkeys(use.service.name or "" for use in self.uses))
        return Remark(*self.uses[0].fields.place, "", f"{self} {text}", services=services)

    def describe(self, text: str) -> Remark:
        """Return a note on what the path has become, which matters only when its mounts change."""
        return msgspec.structs.replace(self.remark(text), mounts=tuple(use.target for use in self.uses))


def recover_path(stack: str, name: str) -> str:
    """Return the path for which a volume or a config was named, or "". The name's digest confirms it."""
    is_volume = name.startswith(stack + DATA_INFIX)
    name = name.removesuffix(FOLDER_SUFFIX).removesuffix(FILE_SUFFIX)
    rest = name.removeprefix(stack + DATA_INFIX if is_volume else f"{stack[:48]}_")
    if not (found := re.fullmatch(r"(.*)-[0-9a-f]{8}", rest)):
        return f"./{rest.replace('.', '/')}" if is_volume else ""
    first, *words = found[1].split(".")[:_MAX_WORDS]
    choices = itertools.product(("", ".", "../", "../../"), [first], *((f"/{w}", f".{w}") for w in words))
    paths = (MountedPath(stack, "", relative, []) for relative in (*map("".join, choices), ".", ".."))
    return next((str(one) for one in paths if name == (one.volume if is_volume else one.config)), "")


def list_paths(project: Project, folder: str) -> list[MountedPath]:
    """Return the paths in the order of the files. ``folder``: that of the first Compose file."""
    found: dict[str, MountedPath] = {}
    declared = {posixpath.normpath(posixpath.join(folder or "/", one)) for one in project.data_paths}
    for use in _list_uses(project):
        source = use.mount.source or ""
        path = MountedPath(project.name, source, posixpath.relpath(source, folder or "/"), [])
        found.setdefault(source, path._replace(is_declared=source in declared)).uses.append(use)
    return list(found.values())


def _list_uses(project: Project) -> Iterator[PathUse]:
    for service in project.spec.services:
        binds = {
            posixpath.normpath(mount.target or ""): mount
            for mount in list_mounts(service)
            if mount.type == "bind"
        }
        items = project.fields[f"service {service.name}"].entries("volumes") if binds else {}
        for target, item in items.items():
            mount = binds.get(target)
            if (
                mount and item.truth(RELATIVE) and "{{" not in f"{mount.source}{target}"
            ):  # nodes expand templates
                yield PathUse(service, mount, item)


def list_mounts(service: ServiceSpec) -> tuple[Mount, ...]:
    return defaults.container(service.task_template).mounts or ()


def build_query(path: MountedPath, project: Project, *, is_data: bool) -> MountQuery:
    hidden = set.intersection(*(set(_list_covered(use)) for use in path.uses))
    private = [one for one in project.private_files if one.startswith(path.absolute + "/")]
    return MountQuery(path.is_writable, is_data, sorted(path.absolute + one for one in hidden), private)


def _list_covered(use: PathUse) -> Iterator[str]:
    for mount in list_mounts(use.service):
        target = posixpath.normpath(mount.target or "")
        if target.startswith(use.target + "/"):
            yield target.removeprefix(use.target)
