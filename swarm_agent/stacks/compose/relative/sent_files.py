"""Compares the files that a stack was deployed with to what the client has now. Pure.

A checkout without its build output must not empty a site. So a path is refused if a service has its files,
and the client would send none. An empty file counts as one. The exceptions:

1. The client allows that path to be empty.
2. The path is a writable file that is missing, or a writable path with a local database. Its volume has the
   service's data, and stays as it is.
"""

from __future__ import annotations

import contextlib
import re
from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.remedies import SetOption
from swarm_agent.core.objects.spec import project_files
from swarm_agent.core.objects.spec.project_files import ArchiveEntry
from swarm_agent.stacks.compose.relative.paths import LocalPath, MountedPath

_PART = re.compile(r"(.+)\.([0-9]+)of[0-9]+")
_STATES = {
    "missing": "does not exist",
    "logs": "has only logs",
    "database": "would not be sent because of a local database",
}


class MountConsent(NamedTuple):
    """The absolute paths of the client's options ``--allow-empty`` and ``--send-files``."""

    allow_empty: frozenset[str] = frozenset()
    send_files: frozenset[str] = frozenset()


class SentFiles:
    """The files that a stack's services have. ``configs``: by service, the data of its configs by name."""

    def __init__(self, configs: Mapping[str, Mapping[str, bytes]]) -> None:
        self._services = set(configs)
        # By the path's config and the service: the parts by number, or a plain file as number 0.
        self._parts: defaultdict[str, dict[str, dict[int, bytes]]] = defaultdict(dict)
        for service, own in configs.items():
            for name, data in own.items():
                part = _PART.fullmatch(name)
                config, number = (part[1], int(part[2])) if part else (name, 0)
                self._parts[config].setdefault(service, {})[number] = data

    def list_holders(self, path: MountedPath) -> list[str]:
        """Return the services that have contents from a path. All count if its services are new."""
        users = {use.service.name for use in path.uses} & self._services or self._services
        found = self._parts.get(path.config, {})
        holders = sorted(name for name in found if name in users)
        return holders if holders and _holds_contents(found[holders[0]]) else []

    def read_archive(self, path: MountedPath) -> list[ArchiveEntry]:
        """Return the entries that a service has from a path; none if it has no valid archive."""
        for _, parts in sorted(self._parts.get(path.config, {}).items()):
            with contextlib.suppress(InvalidSpec):
                return project_files.unpack([parts[number] for number in sorted(parts)])
        return []


def describe_absence(path: MountedPath, found: LocalPath) -> str:
    """Return why the client sends no contents; "" if it does, or if exception 2 applies."""
    if found.kind == "files":
        return "" if any(entry.kind != "folder" for entry in found.entries) else "is empty"
    if path.is_seeded and path.is_writable and (path.is_file or found.kind == "database"):
        return ""
    return "is empty" if found.kind in ("empty", "folders") else _STATES.get(found.kind, "")


def format_refusal(path: MountedPath, found: LocalPath, holders: str) -> str:
    remedy = "move the database away" if found.kind == "database" else "build or restore it"
    if path.is_seeded and path.is_writable:
        remedy += f", or list it under {project_files.DATA_KEY} if it holds live data"
    return (
        f"{describe_absence(path, found)}, but its contents are deployed in {holders}: {remedy}. "
        f"To deploy without them, remove the mount, or {SetOption('allow_empty', (str(path),))}"
    )


def _holds_contents(parts: Mapping[int, bytes]) -> bool:
    if 0 in parts:
        return bool(parts[0])
    try:
        entries = project_files.unpack([parts[number] for number in sorted(parts)])
    except InvalidSpec:  # no task can start with it
        return False
    return any(entry.kind != "folder" and (entry.path or entry.data) for entry in entries)
