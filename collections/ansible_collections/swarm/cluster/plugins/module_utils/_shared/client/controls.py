# SPDX-License-Identifier: Apache-2.0
"""Stop, start, restart and scale services."""

from __future__ import annotations

from .requests import AgentClient, Json

_PATH = "/swarm-agent/services/control"


def qualify(stack: str, name: str) -> str:
    """Return a service's full name. A short name must not reach a service outside the stack."""
    return name if name.startswith(f"{stack}_") else f"{stack}_{name}"


class ControlRequests:
    """Sends requests that are awaited together. ``awaited`` has the names of their services."""

    def __init__(self, client: AgentClient, *, is_dry_run: bool, force: bool) -> None:
        self._client, self._options = client, {"DryRun": is_dry_run, "Force": force}
        self._change = ""
        self.awaited: list[str] = []

    def send(self, request: Json) -> Json:
        response: Json = self._client.call("POST", _PATH, body={**request, **self._options})
        self._change = self._change or response["Change"]
        # A repeated request waits for what an earlier one has begun.
        repeats = request["Action"] in ("stop", "scale")
        names = (one["Name"] for one in response["Services"] if repeats or one["Effect"] != "none")
        self.awaited = list(dict.fromkeys((*self.awaited, *names)))
        return response

    def fetch_progress(self, query: Json) -> Json:
        """Return ``Services`` and ``Outcome``."""
        body = {"Change": self._change, "Services": self.awaited}
        return dict(self._client.call("POST", f"{_PATH}/progress", query, body))
