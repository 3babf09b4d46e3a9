# SPDX-License-Identifier: Apache-2.0
"""Distinguish the facts that this run has gathered from those that a fact cache has kept."""

from __future__ import annotations

import fcntl
import hashlib
import json
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

from ansible import constants

Variables = Mapping[str, Any]


def get_run_id() -> str:
    """Return the random name of the directory that Ansible creates for each run and shares with its forks."""
    return Path(constants.DEFAULT_LOCAL_TMP).name


def compute_once(key: str, compute: Callable[[], Any]) -> Any:
    """Return JSON data that the forks of a run share. The first one computes it, while the others wait."""
    path = Path(constants.DEFAULT_LOCAL_TMP, f"swarm-shared-{hashlib.sha256(key.encode()).hexdigest()}")
    with path.open("a+", encoding="utf-8") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        if not (text := file.read()):
            file.write(text := json.dumps(compute()))
        return json.loads(text)


def get_facts(variables: Variables) -> Variables:
    """Return a host's fact ``cluster_host`` if this run has gathered it, and otherwise an empty mapping."""
    facts = (variables.get("ansible_facts") or {}).get("cluster_host") or {}
    return facts if facts.get("run_id") == get_run_id() else {}


def select_inspected(hosts: Iterable[Variables]) -> list[Variables]:
    return [variables for variables in hosts if get_facts(variables)]


def is_running_member(facts: Variables) -> bool:
    return bool(facts["swarm"]["state"] == "active" and facts["engine"]["answers"])


def describe_unfit_manager(inspection: Variables) -> str:
    """Return why the host that gave this result of ``swarm_host_info`` is no working manager, if so."""
    host = get_facts(inspection)
    if not host:
        return str(inspection.get("msg") or "no response").strip()
    swarm = host["swarm"]
    return str(swarm["reason"] or ("" if swarm["manager"] else "it is not a manager of a swarm"))


def list_cache_problems(variables: Variables) -> list[str]:
    """Refuse the inventory plugin's cached nodes: they would undo later promotions and removals."""
    if not variables.get("cluster_inventory_cached"):
        return []
    problem = (
        "the inventory comes from the cache of swarm.cluster.swarm, and may be outdated: "
        "start one of the managers that its file lists, or use a static inventory"
    )
    return [problem]
