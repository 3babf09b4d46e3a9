# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: list what the roles might change on a host.

Each function may report a difference that the roles then leave alone, which only costs time. It must never
miss one, because a host without differences skips the roles.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import (
    _files,
    _last_good,
    _platforms,
    _process,
    _python,
    _versions,
)
from ansible_collections.swarm.cluster.plugins.module_utils._shared import option_values

Json = dict[str, Any]
ENGINE_DIRECTORY = Path("/etc/docker")
ENGINE_RECORD = Path("/etc/swarm-agent/engine-before.json")
ENVIRONMENT = Path("/etc/environment")
AGENT = "swarm-agent.service"
CONFIGURATION = "/etc/swarm-agent/agent.toml"
UNIT_DIRECTORY = "/etc/systemd/system"
AGENT_UNITS = (AGENT, "swarm-agent-net.service")


def compare_engine(
    settings: Json, certificates: list[Json], directory: Path = ENGINE_DIRECTORY, record: Path = ENGINE_RECORD
) -> list[str]:
    """Return what ``swarm_engine_settings`` would set, or restore with ``purge``."""
    path = directory / "daemon.json"
    file = _process.settings_file(str(path))
    recorded = json.loads(_files.read(record) or "{}")
    files = {str(directory / "certs.d" / one["name"] / "ca.crt"): one["content"] for one in certificates}
    ours = {key: note["set"] for key, note in recorded.get("settings", {}).items()}
    found = [name for name, content in files.items() if _files.read(Path(name)) != content]
    found += [name for name in recorded.get("files", ()) if name not in (*files, str(path))]
    if file["error"] or not _is_subset(settings, file["settings"]) or not _is_subset(ours, settings):
        found.append(str(path))
    return found


def _is_subset(part: Json, whole: Json) -> bool:
    return all(key in whole and whole[key] == value for key, value in part.items())


def compare_environment(line: str, *, present: bool, path: Path = ENVIRONMENT) -> list[str]:
    content = _files.read(path)
    return [] if (line in (content or "").split("\n")) == present else [str(path)]


def compare_program(params: Json, units: Json) -> list[str]:
    """Compare the installed version, the running one and the one that a rollback returns to."""
    directory = params["directory"]
    python = _python.choose(params["python"], _platforms.detect(), Path(directory), params["python_release"])
    desired = _versions.name_version(params["wanted"], python, params["python_digest"])
    is_running = all(_runs_version(units[name], desired) for name in AGENT_UNITS)
    if _versions.find_current(directory) != desired or not is_running:
        return ["the agent's version"]
    last_good = _last_good.LastGood(directory, params["own_files"])
    return [] if last_good.recorded() == last_good.installed() else [last_good.path]


def compare_processes(files: list[Json], units: Json) -> list[str]:
    """Return the agent's units that were not started from the desired unit file and configuration."""
    return [f"the process of {name}" for name in AGENT_UNITS if not _runs_with(name, units[name], files)]


def list_outdated(
    units: Json, version: str, files: list[Json] | None = None, written: Collection[str] = ()
) -> list[str]:
    """Return the running units that need a restart. Roles call it as the filter ``swarm_outdated_units``."""

    def is_current(name: str) -> bool:
        if f"{UNIT_DIRECTORY}/{name}" in written or not _runs_version(units[name], version):
            return False
        return files is None or _runs_with(name, units[name], files)

    return [name for name in sorted(units) if units[name]["process"] and not is_current(name)]


def _runs_version(unit: Json, version: str) -> bool:
    return bool(unit["process"]) and unit["process"]["version"] == version


def _runs_with(name: str, unit: Json, files: list[Json]) -> bool:
    """Whether a unit's process was started from the desired unit file and configuration."""

    def find_content(path: str) -> str:  # in a role, reading an item's content renders its template
        return next((item["content"] or "" for item in files if item["path"] == path), "")

    process = unit["process"]
    if not process or unit["reload"]:
        return False
    if f"{_process.MARK}={process['unit']}\n" not in find_content(f"{UNIT_DIRECTORY}/{name}"):
        return False
    if name != AGENT:
        return True
    return bool(process["configuration"] == hashlib.sha256(find_content(CONFIGURATION).encode()).hexdigest())


def compare_units(units: Json) -> list[str]:
    return [name for name, unit in units.items() if unit["state"] != "active" or not unit["enabled"]]


def is_node_as_desired(desired: Json) -> bool:
    """Whether ``swarm_member`` and ``swarm_node`` would neither change nor await anything."""
    record = desired["record"]
    if not record or record["Status"]["State"] != "ready" or record["Status"].get("Departure"):
        return False
    spec, availability = record["Spec"], desired["availability"]
    if spec["Role"] != desired["role"] or bool(record.get("ManagerStatus")) != (spec["Role"] == "manager"):
        return False
    # An earlier run may not have waited for the end of a drain.
    if availability == "drain" or availability not in (None, spec["Availability"]):
        return False
    if desired["labels"] is None:
        return True
    labels = spec.get("Labels") or {}
    kept = {key: value for key, value in labels.items() if key in desired["keep_labels"]}
    try:
        return bool(labels == {**kept, **option_values.text_map(desired["labels"], "labels")})
    except option_values.Invalid:
        return False  # swarm_node reports it
