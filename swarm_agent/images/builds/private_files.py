"""Decides whether a build gets the file of a secret, or a file of variables such as ``.env``.

1. The build gets it if the Dockerfile names it, or an exception such as ``!.env`` in ``.dockerignore``.
2. The build is refused if the Dockerfile may copy it with other files, as ``COPY . .`` does.
   Without the file, a program that reads it in the build or at its start could silently change.
3. Otherwise it is omitted, so that instructions which the Dockerfile does not show cannot copy it either.
"""

from __future__ import annotations

import fnmatch
import os
import posixpath
import re
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from swarm_agent.images.builds.context import find_ignore_file, find_last_pattern
from swarm_agent.images.builds.dockerfile import list_sources
from swarm_agent.images.builds.errors import ImageError

_TEMPLATES = frozenset(("example", "sample", "template", "dist"))
_PACKAGES = frozenset(("node_modules", "vendor", "site-packages"))  # their files are public
_VALUE = re.compile(rb"^(?:\xef\xbb\xbf)?[ \t]*(?:export +)?[\w.-]+[ \t]*[=:][ \t]*\S", re.MULTILINE)
_MAX_BYTES = 1 << 20


class ContextUse(NamedTuple):
    """``text``: the Dockerfile's. ``name``: that of an additional context, or "" for the main one."""

    context: Path
    dockerfile: Path | None
    text: str
    name: str = ""


def has_variables(context: Path, name: str) -> bool:
    """Return whether a file is named like ``.env``, ``.env.local`` or ``db.env``, and sets a value."""
    if ".env" not in name:
        return False
    *folders, base = name.split("/")
    if not (base.startswith(".env.") or base.endswith(".env")):
        return False
    if _TEMPLATES.intersection(base.split(".")) or _PACKAGES.intersection(folders):
        return False
    try:
        with (context / name).open("rb") as file:
            return bool(
                _VALUE.search(file.read(_MAX_BYTES).replace(b"\0", b"").lstrip(b"\xff\xfe"))
            )  # or UTF-16
    except OSError:
        return True


def locate_files(context: Path, paths: Iterable[str]) -> set[str]:
    """Return the names that the files have in the context, after following links."""
    return {os.path.relpath(Path(path).resolve(), context.resolve()) for path in paths}


def select_omitted(use: ContextUse, names: list[str]) -> list[str]:
    """Return those of the private files that the build does not get. Raises ImageError and OSError."""
    ignore_file = find_ignore_file(use.context, use.dockerfile)
    sources = [posixpath.normpath(f"/{one}").lstrip("/") for one in list_sources(use.text, use.name)]
    omitted: list[str] = []
    refused: list[str] = []
    for name in names:
        pattern = find_last_pattern(ignore_file, name)
        if pattern and not pattern.startswith("!"):  # the classic builder reads only the context's own rules
            omitted.append(name)
        elif name not in sources and not _is_named(name, pattern):
            (refused if any(_may_cover(source, name) for source in sources) else omitted).append(name)
    if refused:
        raise ImageError(
            f"the build of {use.context} could put secrets into its image, because it copies "
            f"{', '.join(refused)}. Add a line for each such file to {ignore_file}: `{refused[0]}` keeps it "
            f"out, and `!{refused[0]}` declares that the build needs it"
        )
    return omitted


def _is_named(name: str, exception: str) -> bool:
    """Return whether an exception that matches the file was written for it, and not for its folder."""
    base = posixpath.basename(exception.removeprefix("!"))
    return ".env" in base or base == posixpath.basename(name)


def _may_cover(source: str, name: str) -> bool:
    """Return whether a source of ``COPY`` may be the file or one of its folders."""
    for wanted, part in zip(source.split("/") if source else (), name.split("/"), strict=False):
        if "$" in wanted or "**" in wanted:
            return True
        if not fnmatch.fnmatchcase(part, wanted.replace("[^", "[!")):
            return False
    return True
