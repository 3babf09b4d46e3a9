# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: name and find the versions of the agent that are installed side by side."""

from __future__ import annotations

import hashlib
from pathlib import Path

from ansible_collections.swarm.cluster.plugins.module_utils import _last_good, _python


def name_version(source: str, python: _python.AgentPython, portable_digest: str) -> str:
    """Return the directory's name. It depends on the Python, so changing that reinstalls the agent."""
    if not python.path:
        source += "." + portable_digest
    elif not _python.is_packaged(python):
        source += "." + hashlib.sha256(python.path.encode()).hexdigest()[:8]
    return f"{source}-{python.tag}"


def is_installed(directory: str, version: str) -> bool:
    return Path(directory, version, ".complete").is_file() and _last_good.is_loadable(directory, version)


def find_current(directory: str) -> str:
    """Return the version that the link points to, or "" if that is not installed."""
    try:
        current = str(Path(directory, "current").readlink())
    except OSError:
        return ""
    return current if is_installed(directory, current) else ""
