# SPDX-License-Identifier: Apache-2.0
"""Stop a rolling restart at the first host that fails."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from ansible import constants
from ansible_collections.swarm.cluster.plugins.plugin_utils.launching import LaunchingAction


class ActionModule(LaunchingAction):
    """Ansible runs a throttled task on all hosts despite earlier failures. Its forks share only files."""

    module = "swarm_unit"

    def run(self, tmp: str | None = None, task_vars: Any = None) -> dict[str, Any]:
        arguments = self._task.args
        is_rolling = arguments.get("program") and arguments.get("state") == "restarted"
        # Ansible creates this directory for each run, and removes it.
        marker = Path(constants.DEFAULT_LOCAL_TMP) / f"swarm-unit-{self._task._uuid}"
        host = task_vars["inventory_hostname"]
        if is_rolling and marker.exists() and marker.read_text() != host:
            arguments["failed_host"] = marker.read_text()
        result: dict[str, Any] = super().run(tmp, task_vars)
        if is_rolling and "failed_host" not in arguments:
            if result.get("failed"):
                marker.write_text(host)
            else:
                marker.unlink(missing_ok=True)  # a retry has succeeded
        return result
