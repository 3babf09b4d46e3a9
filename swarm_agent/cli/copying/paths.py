"""The path rules of ``docker compose cp``, for both directions. Pure.

1. An existing folder receives the source under its own name or, after ``/.``, the source's contents.
2. Any other destination is the name of the copy. Its parent must exist.
3. A folder never replaces a file, and a file's destination that ends in a slash must exist.
"""

from __future__ import annotations

import posixpath
from typing import NamedTuple

from swarm_agent.cli.client import Failed

STREAM = "-"


class CopyPlace(NamedTuple):
    """What a path is: ``folder``, ``file``, ``special``, ``missing``, or ``orphan`` if its parent is missing.

    ``has_folder``: whether it contains a folder with the source's name.
    """

    kind: str
    resolved: str
    has_folder: bool


class CopyTarget(NamedTuple):
    """The existing folder that receives the copy under ``name``. Without a name, it receives the contents."""

    folder: str
    name: str

    @property
    def path(self) -> str:
        return posixpath.normpath(posixpath.join(self.folder, self.name))


def split_argument(text: str) -> tuple[str, str]:
    """Return the service, or "" for a local path, and the path. That of a task begins at its root."""
    service, colon, path = text.partition(":")
    is_local = not (service and colon) or text.startswith(("/", "."))
    if not (text if is_local else path):
        raise Failed(f"{text!r} has no path")
    return ("", text) if is_local else (service, f"/{path.lstrip('/')}")


def get_name(source: str) -> str:
    """Return the source's name in a folder; "" if only its contents are copied."""
    name = posixpath.basename(source.rstrip("/"))
    return "" if name in (".", "..") or source == STREAM else name


def is_written_as_folder(path: str) -> bool:
    return posixpath.basename(path) in ("", ".", "..")


def trim(path: str) -> str:
    return path.removesuffix("/.").rstrip("/") or "/"


def choose_target(source: str, destination: str, place: CopyPlace, *, is_folder: bool) -> CopyTarget:
    """Apply the rules. ``place`` describes the destination, and ``is_folder`` the source. Raises Failed."""
    if place.kind == "folder":
        target = CopyTarget(place.resolved, get_name(source))
        return CopyTarget(target.path, "") if is_folder and place.has_folder else target
    if place.kind == "orphan":
        raise Failed(f"the folder {posixpath.dirname(trim(destination))} does not exist")
    if place.kind == "special":
        raise Failed(f"{destination} is neither a folder nor a regular file")
    if source == STREAM or (is_written_as_folder(destination) and not is_folder):
        raise Failed(f"{destination} is not an existing folder")
    if is_folder and place.kind == "file":
        raise Failed(f"cannot copy the folder {source} to the file {destination}")
    return CopyTarget(*posixpath.split(place.resolved))
