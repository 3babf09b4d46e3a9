# SPDX-License-Identifier: Apache-2.0
"""Run the roles' modules through ``swarm_launcher``, which also takes several of them in one call."""

from __future__ import annotations

import functools
import importlib
from collections.abc import Sequence
from typing import Any, NamedTuple, NoReturn

from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible.plugins.action import ActionBase, normal
from ansible_collections.swarm.cluster.plugins.module_utils._masking import expand_secrets, mask_secrets
from ansible_collections.swarm.cluster.plugins.module_utils._validation import keep_paths, list_secrets
from ansible_collections.swarm.cluster.plugins.plugin_utils import host_sources
from ansible_collections.swarm.cluster.plugins.plugin_utils.workload_variables import convert_like_ansible

Json = dict[str, Any]


class ModuleCall(NamedTuple):
    module: str  # its name within the collection
    arguments: Json


class _Declared(Exception):
    """Ends a module's ``main`` as soon as that has declared its options."""


@functools.cache
def load(name: str) -> ArgumentSpecValidator:
    """Read a module's options and sources. An action calls this at its import, which precedes the forks."""

    def declare(argument_spec: Json, supports_check_mode: bool = False, **rules: Any) -> NoReturn:  # noqa: ARG001
        raise _Declared(ArgumentSpecValidator(keep_paths(argument_spec), **rules))

    host_sources.collect("module_utils._launched", f"modules.{name}")
    module: Any = importlib.import_module(f"{host_sources.PACKAGE}.modules.{name}")
    original, module.PrivateOptionsModule = module.PrivateOptionsModule, declare
    try:
        module.main()
    except _Declared as declared:
        return declared.args[0]
    finally:
        module.PrivateOptionsModule = original
    raise AssertionError(f"{name} does not declare its options")


def launch(action: ActionBase, calls: Sequence[ModuleCall], *, check_mode: bool, **more: Any) -> Json:
    """Return ``steps``, the results up to the first failure, unless the call has failed as a whole."""
    steps = []
    for name, arguments in calls:
        validator = load(name)
        checked = validator.validate(convert_like_ansible(arguments))
        secrets = sorted(list_secrets(checked.validated_parameters, validator.argument_spec))
        if checked.error_messages:
            return {"failed": True, "msg": mask_secrets(checked.errors.msg, expand_secrets(secrets))}
        steps.append({"module": name, "params": checked.validated_parameters, "secrets": secrets})
    sources = host_sources.collect("module_utils._launched", *(f"modules.{call.module}" for call in calls))
    request = {"steps": steps, "check_mode": check_mode}
    arguments = {"sources": host_sources.pack(sources), "request": host_sources.pack(request)}
    result: Json = ActionBase._execute_module(action, host_sources.LAUNCHER, arguments, **more)
    return result


class LaunchingAction(normal.ActionModule):
    """Runs the module of the same name. An asynchronous task gets it in the usual way."""

    module = ""

    def __init_subclass__(cls) -> None:
        load(cls.module)

    def _execute_module(self, module_args: Json | None = None, **more: Any) -> Json:
        if self._task.async_val:
            return dict(super()._execute_module(module_args=module_args, **more))
        call = ModuleCall(self.module, self._task.args if module_args is None else module_args)
        result = launch(self, [call], check_mode=bool(self._task.check_mode), **more)
        (own,) = result.pop("steps", [{}])
        # The launcher's own facts have the interpreter that Ansible has discovered.
        facts = {**result.get("ansible_facts", {}), **own.get("ansible_facts", {})}
        warnings = [*result.get("warnings", ()), *own.get("warnings", ())]
        return {**result, **own, "warnings": warnings, **({"ansible_facts": facts} if facts else {})}
