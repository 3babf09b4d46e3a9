# SPDX-License-Identifier: Apache-2.0
"""Build a stack's images on the controller, deploy it, and say while it converges what is still awaited."""

from __future__ import annotations

import json

from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible_collections.swarm.cluster.plugins.module_utils._masking import expand_secrets, mask_secrets
from ansible_collections.swarm.cluster.plugins.module_utils._community_options import translate
from ansible_collections.swarm.cluster.plugins.module_utils._claims import ARGUMENTS
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid
from ansible_collections.swarm.cluster.plugins.module_utils._stack_module import build_argument_spec
from ansible_collections.swarm.cluster.plugins.plugin_utils.declaring import DeclaringAction
from ansible_collections.swarm.cluster.plugins.plugin_utils.stepwise import Stepwise, switch


class ActionModule(Stepwise, DeclaringAction):
    """Runs the module of the same name."""

    kind = "stack"
    wait_s = 600
    has_jobs = True
    reads_environment = True

    def _execute_module(self, module_args=None, task_vars=None, **more):
        arguments = self._task.args if module_args is None else module_args
        translated, errors = translate(arguments, {})
        if not errors and arguments.get("project_dir") and arguments.get("compose") and not arguments.get("resume"):
            # Only here, because it needs the agent's sources.
            from ansible_collections.swarm.cluster.plugins.plugin_utils._builds import prepare_project

            checked = ArgumentSpecValidator(build_argument_spec() | ARGUMENTS).validate(json.loads(json.dumps(translated, default=str)))
            params = checked.validated_parameters
            if not checked.error_messages and params["state"] == "present":  # else the module reports or handles it
                try:
                    arguments = dict(arguments, prepared=prepare_project(self, params, task_vars))
                except Invalid as error:
                    text = "swarm_stack %s: %s" % (params["name"], error)
                    return {"failed": True, "msg": mask_secrets(text, expand_secrets(checked._no_log_values)), "path": error.path}
        return super()._execute_module(module_args=arguments, task_vars=task_vars, **more)

    def waits(self, arguments):
        return super().waits(arguments) and arguments.get("state", "present") == "present" and not switch(arguments, "detach", False)
