# SPDX-License-Identifier: Apache-2.0
"""Parse a host's files on the controller, because the host's Python may have no TOML parser."""

from __future__ import annotations

from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.plugin_utils import installed_settings, private_results


class ActionModule(ActionBase):
    _supports_check_mode = True

    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        result = {**super().run(tmp, task_vars), **private_results.run_unprinted(self, task_vars)}
        if result.get("failed"):
            return result
        variables = task_vars or {}
        name, host = variables["inventory_hostname"], result.pop("host")
        # Unlike the task's variables, hostvars lack the roles' defaults.
        declared = {*variables["hostvars"][name], *self._task.args.get("ignore", ())}
        try:
            derived = installed_settings.derive(host, declared)
            return private_results.hide_if_secret({**result, **derived})
        except ValueError as error:
            raise AnsibleActionFail(
                f"the settings of {name} cannot be kept, so it is left unchanged: {error}. Correct that, "
                "or define the host's variables and set swarm_keep_settings to false"
            ) from None
