# SPDX-License-Identifier: Apache-2.0
"""Add the version that the controller would install to the arguments of the module of the same name."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from ansible import constants
from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.action.swarm_program import compute_version
from ansible_collections.swarm.cluster.plugins.plugin_utils._portable_python import describe_lock, find_lock


class ActionModule(ActionBase):
    _supports_check_mode = True

    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        result = super().run(tmp, task_vars)
        arguments = dict(self._task.args)
        if not arguments.get("source"):
            raise AnsibleActionFail("missing required arguments: source")
        # Ansible creates this directory for each run, and removes it afterwards.
        version = compute_version(arguments["source"], Path(constants.DEFAULT_LOCAL_TMP))
        arguments |= {"wanted": version, **describe_lock(find_lock(arguments["source"]))}
        return {**result, **self._execute_module(module_args=arguments, task_vars=task_vars)}
