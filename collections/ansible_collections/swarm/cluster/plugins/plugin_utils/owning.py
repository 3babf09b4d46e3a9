# SPDX-License-Identifier: Apache-2.0
"""The base of the actions whose module has the option ``owner``."""

from __future__ import annotations

from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._claims import PLAYBOOK_KEY
from ansible_collections.swarm.cluster.plugins.plugin_utils.completeness import format_playbook
from ansible_collections.swarm.cluster.plugins.plugin_utils.spellings import SpellingAction

Json = dict[str, Any]


class OwningAction(SpellingAction):
    """Passes the playbook's name, so that another playbook with the same owner does not prune the object."""

    def _execute_module(self, module_args: Json | None = None, **more: Any) -> Json:
        arguments = self._task.args if module_args is None else module_args
        if arguments.get("owner") and not more.get("module_name"):
            arguments = {**arguments, PLAYBOOK_KEY: format_playbook()}
        result: Json = super()._execute_module(module_args=arguments, **more)
        return result
