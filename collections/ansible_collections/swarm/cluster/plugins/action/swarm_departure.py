# SPDX-License-Identifier: Apache-2.0
"""Print the transfers and their loss when a removal starts, and its progress while it runs."""

from __future__ import annotations

import re
import time
from typing import Any

from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.plugin_utils.stepwise import in_steps

Json = dict[str, Any]
_WAIT_S = 3600
_RESCUE_PATIENCE_S = 180  # several retries of a failed move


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
        failed_at: dict[str, float] = {}  # when each cause was first seen

        def poll(seconds: int, before: Json | None) -> Json:
            result = self._call(resume=nodes, wait_timeout=seconds)
            if self._task.args["step"] == "rescue":
                now, causes = time.monotonic(), [*result.get("paused_by", ()), *result.get("errors", ())]
                # The numbers in an error, such as the free space, change with each attempt.
                ages = {one: now - failed_at.setdefault(re.sub(r"\d", "", one), now) for one in causes}
                lasting = [cause for cause, age in ages.items() if age >= _RESCUE_PATIENCE_S]
                return self._give_up(nodes, lasting[0]) if lasting else result
            # A node that reconnects after a change of leader is an obstacle only for a moment.
            if result.get("paused_by") and before and before.get("paused_by"):
                advice = "The removal continues once that is corrected. Then run the playbook again."
                return {
                    "failed": True,
                    "msg": "\n".join(["the removal is paused:", *result["paused_by"], advice]),
                }
            return result

        timeout = int(self._task.args.get("wait_timeout", _WAIT_S))
        result: Json = in_steps(poll, timeout, lambda awaited: self._show("waiting", f"until {awaited}"))
        result.pop("warnings", None)
        return result

    def _give_up(self, nodes: list[str], cause: str) -> Json:
        """The playbook's own checks then decide whether the nodes may leave without their data."""
        self._display.warning(f"The data cannot move, so its move is cancelled: {cause}")
        result = self._call(step="cancel", absent=nodes)
        return result if result.get("failed") else {"removed": result["removed"]}

    def _show(self, topic: str, text: str) -> None:
        host = self._task.delegate_to or self._variables["inventory_hostname"]
        self._display.display(f"{topic}: [{host}] {text}")
