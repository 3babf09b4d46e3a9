"""Collect the source of modules and of all that they import, for ``swarm_launcher``."""

from __future__ import annotations

import ast
import base64
import functools
import json
import zlib
from collections.abc import Iterator
from importlib.util import resolve_name
from pathlib import Path
from typing import Any

LAUNCHER = "swarm.cluster.swarm_launcher"
PACKAGE = "ansible_collections.swarm.cluster.plugins"
_FOLDER = Path(__file__).parents[1]


def collect(*entries: str) -> dict[str, str]:
    """Return the sources by the modules' full names, that of the first entry first. Packages have no code."""
    sources: dict[str, str] = {}
    pending = [f"{PACKAGE}.{entry}" for entry in reversed(entries)]
    while pending:
        name = pending.pop()
        if name not in sources and (found := _read(name)):
            sources[name] = found[0]
            pending += found[1]
    return sources


@functools.cache
def _read(name: str) -> tuple[str, tuple[str, ...]] | None:
    """Return a module's source and what it imports, or None if it is not one of our files."""
    path = _FOLDER.joinpath(*name.removeprefix(f"{PACKAGE}.").split(".")).with_suffix(".py")
    if not (name.startswith(f"{PACKAGE}.") and path.is_file()):
        return None
    source = path.read_text(encoding="utf-8")
    return source, tuple(_list_imports(source, name.rpartition(".")[0]))


def _list_imports(source: str, package: str) -> Iterator[str]:
    """Yield every name that may be a module."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom):
            base = resolve_name("." * node.level + (node.module or ""), package)
            yield from (base, *(f"{base}.{one.name}" for one in node.names))


def pack(value: Any) -> str:
    """Encode JSON data so that it has nothing that Ansible would replace in a module's text."""
    return base64.b64encode(zlib.compress(json.dumps(value).encode())).decode()
