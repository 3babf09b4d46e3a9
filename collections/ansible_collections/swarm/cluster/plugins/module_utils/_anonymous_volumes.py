# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: finds the anonymous volumes of running tasks, which end with their task."""

from __future__ import annotations

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _workload_rules
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._maintenance import Json

EPHEMERAL_LABEL = "swarm-agent.ephemeral-volumes"


class AnonymousVolumeFinder:
    """Asks each node's engine once, because only a container shows the volumes of its image."""

    def __init__(self, client: _client.Client) -> None:
        self._client = client
        self._listings: dict[str, list[Json] | ApiError] = {}

    def find_paths(self, service: Json, node_id: str | None = None) -> list[str]:
        """Return the paths that are not labelled ephemeral. Raise ``ApiError`` if a node cannot be asked."""
        label = (service["Spec"].get("Labels") or {}).get(EPHEMERAL_LABEL, "")
        ephemeral = {path.strip().rstrip("/") for path in label.split(",")}
        if "all" in ephemeral:
            return []
        tasks = [
            task
            for task in self._client.get("/tasks", {"filters": {"service": {service["ID"]: True}}})
            if task["DesiredState"] == task["Status"]["State"] == "running"
            and node_id in (None, task["NodeID"])
        ]
        nodes = sorted({task["NodeID"] for task in tasks})
        containers = [one for node in nodes for one in self._list_containers(node)]
        paths = _workload_rules.list_anonymous_volumes(containers, service["Spec"], {t["ID"] for t in tasks})
        return [path for path in paths if path not in ephemeral]

    def _list_containers(self, node_id: str) -> list[Json]:
        if node_id not in self._listings:
            try:
                found = self._client.get(f"/swarm-agent/nodes/{node_id}/engine/containers", {"all": "1"})
                self._listings[node_id] = found or []
            except ApiError as error:
                hostname = self._client.get(f"/nodes/{node_id}")["Description"]["Hostname"]
                self._listings[node_id] = ApiError(f"cannot list the containers on {hostname}: {error}")
        listing = self._listings[node_id]
        if isinstance(listing, ApiError):
            raise listing
        return listing
