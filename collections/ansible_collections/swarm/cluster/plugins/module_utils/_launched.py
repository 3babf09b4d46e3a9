# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: run modules through ``swarm_launcher``, one after the other.

The controller has validated their options, so they need nothing of Ansible's library, whose import is most
of a short module's time. ``LaunchedModule`` takes the place of ``PrivateOptionsModule``.
"""

from __future__ import annotations

import importlib
import os
import sys
from types import ModuleType
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._masking import expand_secrets, mask_secrets

Json = dict[str, Any]
PLUGINS = "ansible_collections.swarm.cluster.plugins"


class ModuleExit(SystemExit):
    def __init__(self, result: Json) -> None:
        super().__init__()
        self.result = result


class LaunchedModule:
    """The part of ``AnsibleModule`` that the launched modules use."""

    def __init__(self, params: Json, *, check_mode: bool) -> None:
        self.params, self.check_mode = params, check_mode
        self.warnings: list[str] = []

    def declare(self, argument_spec: Json, *, supports_check_mode: bool = False, **_rules: Any) -> Any:
        """Stand in for the constructor."""
        if self.check_mode and not supports_check_mode:
            self.exit_json(skipped=True, msg="the module does not support check mode")
        for name, option in argument_spec.items():
            if option.get("type") == "path" and self.params[name]:
                self.params[name] = os.path.expanduser(os.path.expandvars(self.params[name]))  # noqa: PTH111
        return self

    def warn(self, text: str) -> None:
        self.warnings.append(text)

    def exit_json(self, **result: Any) -> None:
        raise ModuleExit(result)

    def fail_json(self, msg: str, **result: Any) -> None:
        raise ModuleExit({**result, "failed": True, "msg": msg})


def run_step(step: Json, *, check_mode: bool) -> Json:
    module, result = LaunchedModule(step["params"], check_mode=check_mode), {}
    stand_in = ModuleType(f"{PLUGINS}.module_utils._private_options")
    vars(stand_in)["PrivateOptionsModule"] = module.declare
    sys.modules[stand_in.__name__] = stand_in
    name = f"{PLUGINS}.modules.{step['module']}"
    sys.modules.pop(name, None)  # an earlier step's import has that step's options
    try:
        importlib.import_module(name).main()
    except ModuleExit as ended:
        result = ended.result
    secrets = expand_secrets(step["secrets"])  # an error or a warning may quote a log
    result = mask_secrets(result, secrets) if result.get("failed") else result
    return {**result, "warnings": mask_secrets(module.warnings, secrets)}


def run(request: Json) -> Json:
    """Return the result of each step, up to the first that fails."""
    results = []
    for step in request["steps"]:
        results.append(run_step(step, check_mode=request["check_mode"]))
        if results[-1].get("failed"):
            break
    return {"steps": results}
