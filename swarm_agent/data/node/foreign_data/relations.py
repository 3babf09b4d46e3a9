"""Decides what a container outside the swarm is to a service's writable mount. Pure.

The first rule that applies decides:

1. Nothing, unless it can write to the same volume, or to the same path or one above or below it.
   Sockets, devices and the paths of the operating system do not count.
2. ``database``: the data is a database, and the container is a Compose service of the same name, with
   the same image or project name. Whatever the names, it is also enough that the data is a single database
   and that both run the same server program. The task's program is known only just before its start.
3. ``project``: its Compose project has the name of the stack.
4. ``project``: the data is a database, and the container has the same image or service name.
5. ``project``: it belongs to another Compose project, and two of these hold: the service name is the same,
   the image is the same, and the data is that project's own. One alone is common with a shared media folder.
6. ``unrelated``.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from swarm_agent.core.objects.data_surveys import Relation, WritableMount, is_system_path
from swarm_agent.core.objects.databases import catalogue
from swarm_agent.core.objects.images import complete_image, parse_image
from swarm_agent.core.objects.json_types import Json

PROJECT_LABEL = "com.docker.compose.project"
_MAX_COMMAND = 300  # characters that are matched
# A server's program, possibly after an entrypoint script, or an option in its place.
_SERVER = re.compile(
    r"(?:\S*entrypoint\S* )?(?:\S*/)?"
    rf"({'|'.join(map(re.escape, catalogue.list_exclusive_programs()))})(?: |$)"
    r"|\S*docker-entrypoint\.sh -"
)


class PathFacts(NamedTuple):
    """``real``: the path without symbolic links. ``is_special``: it is a socket, a pipe or a device."""

    real: str
    is_special: bool = False
    has_data: bool = False
    is_database: bool = False
    has_several_databases: bool = False
    is_hung: bool = False  # so its contents are unknown

    @property
    def may_be_database(self) -> bool:
        return self.is_database or self.is_hung


class OutsideContainer(NamedTuple):
    """``sources``: the volume names and host paths that it can write to. ``folder``: its project's."""

    name: str
    image: str
    state: str
    project: str
    service: str
    folder: str
    sources: tuple[str, ...]
    runs_same_server: bool  # as the task that is about to start

    @property
    def is_running(self) -> bool:
        return self.state in ("running", "paused", "restarting")


def parse_container(listed: Json, task_commands: Iterable[str] = ()) -> OutsideContainer:
    """Convert an entry of the engine's list of containers. ``task_commands``: those of a starting task."""
    labels = listed.get("Labels") or {}
    names = [name.lstrip("/") for name in listed.get("Names") or ()]
    sources = (one.get("Name") or one.get("Source") for one in listed.get("Mounts") or () if one.get("RW"))
    return OutsideContainer(
        name=next((name for name in names if "/" not in name), listed["Id"][:12]),  # the others are links
        image=listed.get("Image", ""),
        state=listed.get("State", ""),
        project=labels.get(PROJECT_LABEL, ""),
        service=labels.get("com.docker.compose.service", ""),
        folder=labels.get(f"{PROJECT_LABEL}.working_dir", ""),
        sources=tuple(source for source in sources if source and not is_system_path(source)),
        runs_same_server=any(_is_same_server(listed.get("Command", ""), one) for one in task_commands),
    )


def _is_same_server(command: str, other: str) -> bool:
    """The official images start their server if the command has only options, so that matches any server."""
    first, second = _SERVER.match(command[:_MAX_COMMAND]), _SERVER.match(other[:_MAX_COMMAND])
    return bool(first and second and len({first[1], second[1]} - {None}) <= 1)


def relate(
    mount: WritableMount, container: OutsideContainer, facts: Mapping[str, PathFacts]
) -> Relation | None:
    """Apply the rules above. ``facts`` has the sources of both."""
    own = facts[mount.source]
    shared = [source for source in container.sources if _overlap(own, facts[source])]
    if not shared:
        return None
    # Both can write only to the inner one of two nested paths.
    inner = [max(own, facts[one], key=lambda path: len(path.real)) for one in shared]
    databases = [one for one in inner if one.may_be_database]
    if container.runs_same_server and any(not one.has_several_databases for one in databases):
        return "database"
    same_name = bool(container.service) and container.service == mount.service.removeprefix(f"{mount.stack}_")
    same_image = _to_repository(container.image) == _to_repository(mount.image)
    same_project = container.project == mount.stack.lower()
    if databases and same_name and (same_image or same_project):
        return "database"
    if databases and (same_image or same_name):
        return "project"
    if not container.project:
        return "unrelated"
    is_owned = any(_is_owned(source, container) for source in shared)
    is_original = same_project or same_name + same_image + is_owned >= 2
    return "project" if is_original else "unrelated"


def _overlap(one: PathFacts, other: PathFacts) -> bool:
    is_nested = _is_within(one.real, other.real) or _is_within(other.real, one.real)
    return is_nested and not (one.is_special or other.is_special)


def _is_within(path: str, folder: str) -> bool:
    return path == folder or path.startswith(f"{folder}/")


def _is_owned(source: str, container: OutsideContainer) -> bool:
    is_in_folder = bool(container.folder) and _is_within(source, container.folder)
    return is_in_folder or source.startswith(f"{container.project}_")


def _to_repository(image: str) -> str:
    found = parse_image(complete_image(image))
    return found.name if found else image
