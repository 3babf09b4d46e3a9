# SPDX-License-Identifier: Apache-2.0
"""Run the module of the same name, and leave no key on the host."""

from __future__ import annotations

from typing import Any

from ansible.plugins.action import normal
from ansible_collections.swarm.cluster.plugins.plugin_utils.secret_arguments import run_with_secrets


class ActionModule(normal.ActionModule):
    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        if not self._task.args.get("key") or self._task.async_val:
            return dict(super().run(tmp, task_vars))
        try:
            return run_with_secrets(self, self._task.args, task_vars)
        finally:
            self._remove_tmp_path(self._connection._shell.tmpdir)
