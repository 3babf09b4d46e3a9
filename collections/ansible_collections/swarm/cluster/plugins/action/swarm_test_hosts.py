# SPDX-License-Identifier: Apache-2.0
"""Create or remove container hosts on the controller, whichever host the task is for."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.plugin_utils import container_hosts, local_engine

_HOST = {
    "name": {"type": "str", "required": True},
    "groups": {"type": "list", "elements": "str", "required": True},
    "vars": {"type": "dict", "default": {}},
}
ARGUMENTS = {
    "name": {"type": "str", "required": True},
    "directory": {"type": "path", "required": True},
    "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    "hosts": {"type": "list", "elements": "dict", "options": _HOST},
    "base_image": {"type": "str", "default": "docker.io/library/debian:12"},
    "subnet": {"type": "str"},
    "network": {"type": "str"},
    "build_options": {"type": "list", "elements": "str", "default": []},
    "run_options": {"type": "list", "elements": "str", "default": []},
    "build_timeout": {"type": "int", "default": 1800},
    "boot_timeout": {"type": "int", "default": 180},
}


class ActionModule(ActionBase):
    _requires_connection = False
    _supports_check_mode = False

    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, Any]:
        result = super().run(tmp, task_vars)
        params = self.validate_argument_spec(ARGUMENTS, mutually_exclusive=[("subnet", "network")])[1]
        if problems := container_hosts.list_problems(params):
            raise AnsibleActionFail("; ".join(problems))
        hosts = container_hosts.ContainerHosts(params["name"], Path(params["directory"]).resolve())
        try:
            local_engine.check_engine()
            outcome = hosts.create(params) if params["state"] == "present" else {"changed": hosts.remove()}
        except OSError as error:
            raise AnsibleActionFail(str(error)) from None
        return {**result, **outcome}
