# SPDX-License-Identifier: Apache-2.0
"""Why a run may have left out declarations: its *gaps*.

Only a callback sees skipped tasks. It leaves its findings for the action of ``swarm_leftovers`` in the run's
private directory.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from ansible import constants, context
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_record import Declaration

CALLBACK = "swarm.cluster.completeness"


def _get_path(task: str) -> Path:
    return Path(constants.DEFAULT_LOCAL_TMP, f"swarm-gaps-{task}.json")


def write_observed(task: str, gaps: Iterable[str]) -> None:
    _get_path(task).write_text(json.dumps(list(gaps)), encoding="utf-8")


def read_observed(task: str) -> list[str] | None:
    """Return the gaps that the callback found before a task; None if it did not run."""
    try:
        return list(json.loads(_get_path(task).read_text(encoding="utf-8")))
    except FileNotFoundError:
        return None


def format_playbook() -> str:
    """Return the file names of the run's playbooks, which are the same in every checkout."""
    return " ".join(Path(path).name for path in context.CLIARGS.get("args") or ())


def list_selections(options: Mapping[str, Any]) -> list[str]:
    """Return a gap for each option of the command, or of ansible.cfg, that selects a part of the run."""
    used = {
        "--tags": set(options.get("tags") or ()) - {"all"},
        "--skip-tags": options.get("skip_tags"),
        "--limit": options.get("subset"),
        "--start-at-task": options.get("start_at_task"),
        "--step": options.get("step"),
    }
    return [f"it uses {option}" for option, value in used.items() if value]


def list_unconfirmed(declarations: Iterable[Declaration]) -> list[str]:
    """Return a gap for each declaration whose last try has not succeeded. ``failed_when`` can hide that."""
    last = {(one.task, one.host, one.kind, one.name): one for one in declarations}
    causes = {"failed": "has failed", "unknown": "is asynchronous"}
    return [
        f"the declaration of {one.kind} {one.name} {causes[one.outcome]}"
        for one in last.values()
        if one.outcome in causes
    ]
