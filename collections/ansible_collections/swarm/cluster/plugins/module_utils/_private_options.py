# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: keep options that may contain secrets out of the journal and the result."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils._masking import expand_secrets, mask_secrets
from ansible_collections.swarm.cluster.plugins.module_utils._shared.hidden_values import HIDDEN

# The options that only name or address an object.
NAMES = frozenset(
    ("name", "image", "node", "nodes", "stack", "service", "services", "task", "owner", "socket", "context")
)
_PLAIN_TYPES = ("bool", "int", "float", "path")


def _is_shown(name: str, option: Mapping[str, Any], value: Any) -> bool:
    if isinstance(value, str) and re.search(r"[\ud800-\udfff]", value):
        return False  # Ansible would fail to log it, before the module can name the remedy
    if value is None or isinstance(value, bool) or value in ("", [], {}):
        return True
    is_plain = name in NAMES or option.get("type") in _PLAIN_TYPES or "choices" in option
    return bool(option) and is_plain and not option.get("no_log")


class PrivateOptionsModule(AnsibleModule):
    """Hides all options but names, paths, numbers, switches and choices. Every module uses this class.

    Ansible logs a module's options on the host, and returns them as ``invocation``. ``no_log`` suits only
    true secrets, because it would mask values such as "1" in the whole result.
    """

    params: dict[str, Any]
    no_log_values: set[str]

    def _hide_options(self) -> dict[str, Any]:
        return {
            name: value if _is_shown(name, self.argument_spec.get(name, {}), value) else HIDDEN
            for name, value in self.params.items()
        }

    def _log_invocation(self) -> None:
        given, self.params = self.params, self._hide_options()
        try:
            super()._log_invocation()
        finally:
            self.params = given

    def exit_json(self, **result: Any) -> None:
        super().exit_json(invocation={"module_args": self._hide_options()}, **result)

    def fail_json(self, msg: str, **result: Any) -> None:
        if hasattr(self, "params"):  # the constructor fails, too
            # An error may quote a log. Ansible masks only whole values, and from 2.22 on only long ones.
            secrets = expand_secrets(self.no_log_values)
            msg, result = mask_secrets([msg, result], secrets)
            result["invocation"] = {"module_args": self._hide_options()}
        super().fail_json(msg, **result)
