# SPDX-License-Identifier: Apache-2.0
"""Run a module whose options must not stay on the host."""

from __future__ import annotations

import shlex
from typing import Any

from ansible.plugins.action import ActionBase

Json = dict[str, Any]
LIFETIME_S = 120  # enough to upload and start a module


def run_with_secrets(action: ActionBase, arguments: Json, task_vars: Json | None) -> Json:
    """Without pipelining, Ansible writes the options to a file, which an interrupted run would leave.

    A detached process on the host therefore removes that file, whatever happens to the connection.
    """
    if not action._is_pipelining_enabled("new"):
        folder = shlex.quote(action._connection._shell.tmpdir or action._make_tmp_path())
        script = (
            f"trap '' HUP INT; (sleep {LIFETIME_S}; rm -f {folder}/AnsiballZ_*) </dev/null >/dev/null 2>&1 &"
        )
        action._low_level_execute_command(f"sh -c {shlex.quote(script)}", sudoable=False)
    result: Json = action._execute_module(module_args=arguments, task_vars=task_vars)
    return result
