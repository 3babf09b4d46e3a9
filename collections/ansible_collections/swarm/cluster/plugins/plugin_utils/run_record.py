# SPDX-License-Identifier: Apache-2.0
"""What the declaring tasks of this run have done so far, on all hosts and in all plays.

Ansible runs each task in a fork, so the record is a file in the run's private directory, which Ansible
deletes at the end. A task that Ansible skips never reaches its action plugin, and so has no entry.
"""

from __future__ import annotations

import fcntl
import json
from pathlib import Path
from typing import Any, NamedTuple

from ansible import constants

Json = dict[str, Any]


class Declaration(NamedTuple):
    """One run of a task, for one host and one item of its loop."""

    task: str  # Ansible's id of the task
    host: str  # the play's host, also if the task was delegated
    route: str  # equal for tasks that reach their manager in the same way
    swarm: str  # its id; empty if the module has not reported one
    kind: str  # service, stack, secret, config or network
    name: str
    state: str
    owner: str
    outcome: str  # ok, changed, failed, or unknown for an asynchronous task
    is_check: bool
    predicted: Json  # in check mode, the objects that would change, as ``_preview`` describes them


def _get_path() -> Path:
    return Path(constants.DEFAULT_LOCAL_TMP, "swarm-declarations.jsonl")


def append(declaration: Declaration) -> None:
    with _get_path().open("a", encoding="utf-8") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(json.dumps(declaration) + "\n")


def read() -> list[Declaration]:
    """Return the declarations in the order in which they ended."""
    with _get_path().open("a+", encoding="utf-8") as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        file.seek(0)
        return [Declaration(*json.loads(line)) for line in file]


def collect_predictions(declarations: list[Declaration], swarm: str) -> dict[str, Json]:
    """Return the objects of a swarm that would have changed by now. Without an id, ``swarm`` is the route.

    A task that has run for real outdates what was predicted for its object.
    """
    valid: list[Declaration] = []
    for one in (one for one in declarations if (one.swarm or one.route) == swarm):
        if not one.is_check:
            valid = [other for other in valid if (other.kind, other.name) != (one.kind, one.name)]
        elif one.outcome != "failed":
            valid.append(one)
    found: dict[str, Json] = {}
    for one in valid:
        for kind, rows in one.predicted.items():
            found.setdefault(kind, {}).update(rows)
    return found
