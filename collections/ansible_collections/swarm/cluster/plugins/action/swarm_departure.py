# SPDX-License-Identifier: Apache-2.0
"""Print the transfers and their loss when a removal starts, and its progress while it runs."""

from __future__ import annotations

from typing import Any

from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.plugin_utils.stepwise import in_steps

Json = dict[str, Any]
_WAIT_S = 3600


class ActionModule(ActionBase):
    """Runs the module of the same name until the nodes are removed."""

    _supports_check_mode = True

    def run(self, tmp: None = None, task_vars: Json | None = None) -> Json:
        super().run(tmp, task_vars)
        self._variables = task_vars or {}
        try:
            result = self._call()
            for change in result.get("changes", ()):
                self._show("would change" if self._task.check_mode else "change", change)
            if result.get("removed") and not self._task.check_mode:
                result |= {**self._wait(result["removed"]), "changed": True}
            for loss in result.get("losses", ()):
                self._show("loss", loss)
            return result
        finally:
            self._remove_tmp_path(self._connection._shell.tmpdir)

    def _call(self, **changes: Any) -> Json:
        arguments = {**self._task.args, **changes}
        result: Json = self._execute_module(module_args=arguments, task_vars=self._variables)
        return result

    def _wait(self, nodes: list[str]) -> Json:
        def poll(seconds: int, before: Json | None) -> Json:
            result = self._call(resume=nodes, wait_timeout=seconds)
            # A node that reconnects after a change of leader is an obstacle only for a moment.
            if result.get("paused_by") and before and before.get("paused_by"):
                advice = "It continues once that is corrected. Then run the playbook again."
                return {
                    "failed": True,
                    "msg": "\n".join(["the removal is paused:", *result["paused_by"], advice]),
                }
            return result

        timeout = int(self._task.args.get("wait_timeout", _WAIT_S))
        result: Json = in_steps(poll, timeout, lambda awaited: self._show("waiting", f"until {awaited}"))
        result.pop("warnings", None)
        return result

    def _show(self, topic: str, text: str) -> None:
        host = self._task.delegate_to or self._variables["inventory_hostname"]
        self._display.display(f"{topic}: [{host}] {text}")
