# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the modules that have the option ``owner`` and run with Ansible's library."""

from __future__ import annotations

from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _claims, _client
from ansible_collections.swarm.cluster.plugins.module_utils._declaration import DeclaringModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid

Json = dict[str, Any]


class PlaybookModule(DeclaringModule):
    """Has the name of the run's playbook, if the task has an owner."""

    def _load_params(self) -> None:
        super()._load_params()
        self.playbook: str = self.params.pop(_claims.PLAYBOOK_KEY, "")


class OwningModule(PlaybookModule):
    """Adds the option ``owner``, which the entries of the lists do not have."""

    _claim: _claims.Claim | None = None

    def __init__(self, kind: str, foreign: Json, argument_spec: Json, **settings: Any) -> None:
        super().__init__(foreign, argument_spec={**argument_spec, **_claims.ARGUMENTS}, **settings)
        self._label = f"swarm_{kind} {self.params['name']}"
        try:
            self._claim = _claims.begin(_client.Client.of(self), kind, self.params, self.playbook)
        except Invalid as error:
            self.fail_json(f"{self._label}: {error}", path=error.path)
        except _client.ApiError as error:
            self.fail_json(f"{self._label}: {error}", status=error.status, cause=error.cause)

    def _finish_claim(self, *, has_failed: bool) -> str:
        claim, self._claim = self._claim, None
        return claim.finish(self.warn, has_failed=has_failed) if claim else ""

    def exit_json(self, **result: Any) -> None:
        if problem := self._finish_claim(has_failed=False):
            self.fail_json(f"{self._label}: {problem}", **result)
        super().exit_json(**result)

    def fail_json(self, msg: str, **result: Any) -> None:
        self._finish_claim(has_failed=True)
        super().fail_json(msg, **result)
