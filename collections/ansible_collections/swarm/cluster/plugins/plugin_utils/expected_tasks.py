# SPDX-License-Identifier: Apache-2.0
"""The tasks without which a run may lack a declaration."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from ansible.playbook.block import Block

_DECLARING = ("swarm_service", "swarm_stack", "swarm_secret", "swarm_config", "swarm_network")
_INCLUDING = ("include_tasks", "include_role", "include_vars")
_OWN_FOLDERS = [Path(__file__).resolve().parents[2] / name for name in ("playbooks", "roles")]


def get_action(task: Any) -> str:
    """Return the name of a task's module, without its collection."""
    return str(task._resolved_action or task.action).rpartition(".")[2]


def is_own(task: Any) -> bool:
    """Return whether a task is one of this collection, which declares nothing for a user's owner."""
    path = Path(task.get_path().rpartition(":")[0]).resolve()
    return any(map(path.is_relative_to, _OWN_FOLDERS))


def describe(task: Any) -> str:
    """Name a task by its place, because its name may contain a secret."""
    return f"the task at {task.get_path()}" if task.get_path() else "an implicit task"


def _is_template(value: object) -> bool:
    return "{" in str(value)


def _may_declare(task: Any) -> bool:
    """Judges the task as it is written, so a template may have any value."""
    action, arguments = get_action(task), task.args
    if action not in _DECLARING:
        return action in _INCLUDING or _is_template(task.action)
    state = arguments.get("state", "present")
    if state != "present" and not _is_template(state):
        return False
    is_computed = any(name.startswith("_") for name in arguments) or "image" in str(task.module_defaults)
    return action != "swarm_service" or "image" in arguments or is_computed


def _walk(entries: Iterable[Any]) -> Iterator[Any]:
    for entry in entries:
        if isinstance(entry, Block):
            yield from _walk([*entry.block, *entry.rescue, *entry.always])
        else:
            yield entry


def list_expected(blocks: Iterable[Any]) -> dict[str, Any]:
    """Return the tasks by their ids."""
    return {task._uuid: task for task in _walk(blocks) if _may_declare(task) and not is_own(task)}


def is_repetition(task: Any, other: Any) -> bool:
    """Return whether Ansible leaves out ``task`` because ``other`` is of an equal use of the same role."""
    role = task._role
    if role is None or other._role is None or role._metadata.allow_duplicates:
        return False
    return bool(
        task.get_path() == other.get_path() and role._play is other._role._play and role == other._role
    )
