# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: keep options that may contain secrets out of the journal and the result."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils._hidden_values import HIDDEN
from ansible_collections.swarm.cluster.plugins.module_utils._masking import expand_secrets, find_cut_secrets


def _is_binary(value: Any) -> bool:
    """Ansible would fail to log such a text, before the module can name the remedy."""
    return isinstance(value, str) and bool(re.search(r"[\ud800-\udfff]", value))


class PrivateOptionsModule(AnsibleModule):
    """Ansible logs a module's options on the host, and returns them as ``invocation``.

    ``no_log`` does not suit the ``private`` ones: it would mask values such as "1" in the whole result.
    """

    params: dict[str, Any]
    no_log_values: set[str]

    def __init__(self, private: Iterable[str], **settings: Any) -> None:
        self._private = frozenset(private)
        super().__init__(**settings)

    def _hide_options(self) -> dict[str, Any]:
        return {
            name: HIDDEN if (value and name in self._private) or _is_binary(value) else value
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
            result["invocation"] = {"module_args": self._hide_options()}
            self.no_log_values.update(expand_secrets(self.no_log_values))  # an error may quote a log
            self.no_log_values.update(find_cut_secrets([msg, result], self.no_log_values))
        super().fail_json(msg, **result)
