# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: a module's side of the record that the action plugins keep of a run."""

from __future__ import annotations

import json
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client, require_manager
from ansible_collections.swarm.cluster.plugins.module_utils._community_options import CompatibleModule
from ansible_collections.swarm.cluster.plugins.module_utils._preview import PreviewClient

Json = dict[str, Any]
# In the arguments and in the result. Only the action plugin sets and reads it, so it is no option.
KEY = "_swarm_run"


def build_report(client: Client) -> Json:
    """Return the result's key with the swarm's id and the client's predictions, for the action plugin."""
    predicted = client.predicted if isinstance(client, PreviewClient) else {}
    # As a key, because Ansible masks the parts of values that equal a secret.
    return {KEY: {json.dumps({"swarm": client.swarm_id, "predicted": predicted}): ""}}


class DeclaringModule(CompatibleModule):
    """Reports which swarm it has reached, and in check mode what it would change, if its action plugin asks.

    The plugin's request has ``earlier``, the predictions for this swarm, or ``identify`` to get only its id.
    """

    _run: Json | None = None
    _client: Client | None = None

    def __init__(self, *arguments: Any, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        if self._run and self._run.get("identify"):
            try:
                require_manager(Client.of(self))
            except ApiError as error:
                self.fail_json(f"cannot find out which swarm this is: {error}", status=error.status)
            self.exit_json(changed=False)

    def _load_params(self) -> None:
        super()._load_params()
        self._run = self.params.pop(KEY, None)

    def make_client(self, path: str, timeout: int, check_mode: bool) -> Client:
        if self._client is None and check_mode and self._run is not None:
            self._client = PreviewClient(path, timeout, self._run.get("earlier", {}))
        self._client = self._client or Client(path, timeout, check_mode=check_mode)
        return self._client

    def _build_report(self) -> Json:
        return {} if self._run is None or self._client is None else build_report(self._client)

    def exit_json(self, **result: Any) -> None:
        super().exit_json(**result, **self._build_report())

    def fail_json(self, msg: str, **result: Any) -> None:
        super().fail_json(msg, **result, **self._build_report())
