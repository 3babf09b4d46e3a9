# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: a module's side of the record that the action plugins keep of a run."""

from __future__ import annotations

import json
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._client import Client
from ansible_collections.swarm.cluster.plugins.module_utils._community_options import CompatibleModule

Json = dict[str, Any]
# In the arguments and in the result. Only the action plugin sets and reads it, so it is no option.
KEY = "_swarm_run"


class DeclaringModule(CompatibleModule):
    """Reports which swarm it has reached, if its action plugin asks."""

    _run: Json | None = None
    _client: Client | None = None

    def _load_params(self) -> None:
        super()._load_params()
        self._run = self.params.pop(KEY, None)

    def make_client(self, path: str, timeout: int, check_mode: bool) -> Client:
        self._client = self._client or Client(path, timeout, check_mode=check_mode)
        return self._client

    def _build_report(self) -> Json:
        if self._run is None or self._client is None:
            return {}
        # As a key, because Ansible masks the parts of values that equal a secret.
        return {KEY: {json.dumps({"swarm": self._client.swarm_id}): ""}}

    def exit_json(self, **result: Any) -> None:
        super().exit_json(**result, **self._build_report())

    def fail_json(self, msg: str, **result: Any) -> None:
        super().fail_json(msg, **result, **self._build_report())
