# SPDX-License-Identifier: Apache-2.0
"""Run a role's steps in one call to the host, and list their changes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from ansible.module_utils.parsing.convert_bool import boolean
from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.plugin_utils import launching
from ansible_collections.swarm.cluster.plugins.plugin_utils.launching import ModuleCall

Json = dict[str, Any]
for _name in ("swarm_engine_settings", "swarm_files", "swarm_unit"):
    launching.load(_name)


def select_calls(steps: Iterable[Json]) -> list[ModuleCall]:
    """Return the calls of the steps whose condition holds."""
    due = (step for step in steps if boolean(step.get("when", True)))
    return [ModuleCall(name, step[name]) for step in due for name in step if name != "when"]


def list_changes(results: Sequence[Json]) -> list[str]:
    found = []
    for result in results:
        found += [f"update {path}" for path in result.get("paths", ())] + result.get("done", [])
        if result.get("changed") and "wanted" in result:
            found.append(f"install {result['wanted']}")
    return found


def list_diffs(results: Sequence[Json]) -> list[Json]:
    diffs = (result.get("diff", []) for result in results if result.get("changed"))
    return [one for diff in diffs for one in (diff if isinstance(diff, list) else [diff])]


class ActionModule(ActionBase):
    _supports_check_mode = True
    _VALID_ARGS = frozenset(("steps",))

    def run(self, tmp: None = None, task_vars: Json | None = None) -> Json:
        result, is_check = super().run(tmp, task_vars), bool(self._task.check_mode)
        calls = select_calls(self._task.args["steps"])
        result |= launching.launch(self, calls, check_mode=is_check, task_vars=task_vars)
        self._remove_tmp_path(self._connection._shell.tmpdir)
        steps = result.pop("steps", [])
        if changes := list_changes(steps):
            host = (task_vars or {})["inventory_hostname"]
            self._display.display(
                f"{'would change' if is_check else 'change'}: [{host}] {'; '.join(changes)}"
            )
        return {
            **result,
            **next(({"failed": True, "msg": one["msg"]} for one in steps if one.get("failed")), {}),
            "changed": any(one.get("changed") for one in steps),
            "paths": [path for one in steps for path in one.get("paths", ())],
            "diff": list_diffs(steps) if self._task.diff else [],
            "warnings": [text for one in (result, *steps) for text in one.get("warnings", ())],
        }
