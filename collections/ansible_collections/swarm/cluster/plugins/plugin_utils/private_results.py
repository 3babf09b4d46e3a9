# SPDX-License-Identifier: Apache-2.0
"""Keep results with the engine's settings, which may have a proxy's password, out of verbose output."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator
from typing import Any

from ansible.errors import AnsibleConnectionFailure
from ansible.plugins.action import ActionBase
from ansible.utils.display import Display
from ansible_collections.swarm.cluster.plugins.module_utils._shared.hidden_values import hide_credentials

Json = dict[str, Any]
_RAW_OUTPUT = 3  # the verbosity
_SECRET_SETTING = re.compile(r'(?:token|password|secret|key)": "[^"]', re.IGNORECASE)


@contextlib.contextmanager
def hide_raw_output(action: ActionBase) -> Iterator[None]:
    """With -vvv, the connection would print the raw output of a module."""
    context = action._connection._play_context
    before, context.no_log = context.no_log, context.no_log or Display().verbosity >= _RAW_OUTPUT
    try:
        yield
    except AnsibleConnectionFailure:
        if context.no_log != before:  # the cause is censored, too
            context.no_log = before
            action._low_level_execute_command("true")
        raise
    finally:
        context.no_log = before


def run_unprinted(action: ActionBase, task_vars: Json | None) -> Json:
    """Run the task's module without printing its raw output."""
    with hide_raw_output(action):
        result: Json = action._execute_module(task_vars=task_vars)
    return result


def hide_if_secret(result: Json) -> Json:
    """Return the result, with the effect of ``no_log`` if it has credentials. An error stays visible."""
    text = json.dumps(result, default=str)
    has_secret = hide_credentials(text) != text or bool(_SECRET_SETTING.search(text))
    return {**result, "_ansible_no_log": True} if has_secret and not result.get("failed") else result
