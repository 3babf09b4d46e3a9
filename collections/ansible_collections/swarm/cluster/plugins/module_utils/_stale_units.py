# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: find the agent's units whose process is older than its program or files."""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from typing import Any

Json = dict[str, Any]
AGENT = "swarm-agent.service"
CONFIGURATION = "/etc/swarm-agent/agent.toml"
UNIT_DIRECTORY = "/etc/systemd/system"


def list_stale(
    units: Json, version: str, files: list[Json] | None = None, written: Collection[str] = ()
) -> list[str]:
    """Return the running units that need a restart. Roles call it as the filter ``swarm_outdated_units``."""

    def is_current(name: str) -> bool:
        if f"{UNIT_DIRECTORY}/{name}" in written or units[name]["process"]["version"] != version:
            return False
        return files is None or _runs_with(name, units[name], files)

    return [name for name in sorted(units) if units[name]["process"] and not is_current(name)]


def _runs_with(name: str, unit: Json, files: list[Json]) -> bool:
    """Whether a unit's process was started from the desired unit file and configuration."""

    def find_content(path: str) -> str:  # in a role, reading an item's content renders its template
        return next((item["content"] or "" for item in files if item["path"] == path), "")

    process = unit["process"]
    if unit["reload"] or f"SWARM_AGENT_UNIT={process['unit']}\n" not in find_content(
        f"{UNIT_DIRECTORY}/{name}"
    ):
        return False
    if name != AGENT:
        return True
    return bool(process["configuration"] == hashlib.sha256(find_content(CONFIGURATION).encode()).hexdigest())
