# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the modules ``swarm_secret_info`` and ``swarm_config_info``."""

from __future__ import annotations

from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

Json = dict[str, Any]


def _list_contents(client: _client.Client, kind: str, name: str | None) -> list[Json]:
    """Return all secrets or configs, or the one with this name, each with its versions."""
    filters = {"filters": {"names": {name: True}}} if name else None
    rows: list[Json] = sorted(client.get(f"/{kind}s", filters) or (), key=lambda row: row["Spec"]["Name"])
    hidden = ("Digest", "Size") if kind == "secret" else ()  # which would help to guess it
    for row in rows:
        versions = client.get(f"/swarm-agent/{kind}s/{row['ID']}/versions")
        row["Versions"] = [{key: one for key, one in each.items() if key not in hidden} for each in versions]
    return rows


def main(kind: str) -> None:
    spec = dict(_client.ARGUMENTS, name={"type": "str"})
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)

    def run() -> Json:
        client = _client.Client.of(module)
        _client.require_manager(client)
        found = _list_contents(client, kind, module.params["name"])
        return {"changed": False, "exists": bool(found), f"{kind}s": found}

    _outcome.finish(module, f"swarm_{kind}_info", run)
