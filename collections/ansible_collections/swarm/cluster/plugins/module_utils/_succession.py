# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: ask the leader which services have to make room, and describe its conflicts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._client import Client

Json = dict[str, Any]


def fetch_plan(client: Client, request: Json) -> Json:
    """Return the ``Stops``, ``Steps`` and ``Conflicts``."""
    return dict(client.call("POST", "/swarm-agent/services/plan", body=request))


def build_query(params: Json, *more: str) -> Json:
    """Return the query with which a request removes services. Only an entry of the lists has ``replace``."""
    ids = [*params.get("replace", ()), *more]
    return build_force_query(params) | ({"replace": ",".join(ids)} if ids else {})


def build_force_query(params: Json) -> Json:
    """Return the query with which a request may interrupt a migration or an upgrade of data."""
    return {"force": "1"} if params.get("force") else {}


def describe_conflicts(conflicts: Iterable[Json]) -> Iterator[tuple[str, str]]:
    """Yield the name of each refused service with a reason, in the terms of the modules' options."""
    groups: dict[tuple[str, str, str], list[Json]] = {}
    for one in conflicts:
        groups.setdefault((one["Service"], one["Reason"], one["Holder"]), []).append(one)
    for (service, reason, holder), group in groups.items():
        names = ", ".join(one["Name"] for one in group)
        if reason == "empty_start":
            mounts = ", ".join(f"source: {_quote(one['Volume'])} at {one['Name']}" for one in group)
            text = (
                f"would start without the data that service {holder} has in {names}. "
                f"To keep the data, mount the volume with {mounts}. To start empty, mount a new named volume "
                f"there, or remove service {holder} in an earlier run"
            )
        elif reason == "second_writer":
            text = (
                f"would write to {names} at the same time as service {holder}, which is no longer declared. "
                "First remove that service, by pruning or with state: absent, or declare it again"
            )
        elif reason == "exchange":
            text = (
                f"needs a port or route that service {holder} still has, and no order of the entries frees "
                "it. Swap them in two runs: first remove it from one entry, and then add it to the other"
            )
        else:
            text = f"service {holder} also {' and '.join(map(_describe_use, group))}"
        yield service, text


def _quote(volume: str) -> str:
    """Ansible would evaluate a template in the name."""
    return f'!unsafe "{volume}"' if "{{" in volume else f'"{volume}"'


def _describe_use(conflict: Json) -> str:
    verbs = {"port": "publishes port", "route": "has the route", "certificate": "has a certificate for"}
    return f"{verbs[conflict['Kind']]} {conflict['Name']}"
