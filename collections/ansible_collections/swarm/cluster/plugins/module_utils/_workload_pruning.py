# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: remove the objects that lists or tasks no longer declare."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from urllib.parse import quote

from ansible_collections.swarm.cluster.plugins.module_utils import _workload_rules as rules
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client
from ansible_collections.swarm.cluster.plugins.module_utils._numbered_contents import list_needing_stacks
from ansible_collections.swarm.cluster.plugins.module_utils._workload_record import (
    Key,
    Objects,
    Record,
    SwarmObject,
)
from ansible_collections.swarm.cluster.plugins.module_utils._workload_report import Report

Json = dict[str, Any]


def release_shared(undeclared: list[SwarmObject], record: Record, report: Report) -> list[SwarmObject]:
    """Give up the objects that another owner has adopted, and return the others."""
    for one in (one for one in undeclared if one.key in record.shared):
        report.add_undeclared(one, f"the config {record.shared[one.key]} records another owner")
        del record.owned[one.key]
    return [one for one in undeclared if one.key in record.owned]


class Pruner:
    """``is_check``: the client writes to a simulated draft, in which no deployment gets a result."""

    def __init__(self, client: Client, report: Report, *, is_check: bool = False) -> None:
        self._is_check = is_check
        self._client = client
        self._report = report
        self._containers: dict[str, list[Json]] = {}

    def sweep(
        self,
        undeclared: list[SwarmObject],
        objects: Objects,
        is_pruned: Callable[[SwarmObject], bool],
        find_deployment: Callable[[SwarmObject], str],
    ) -> dict[Key, str]:
        """Prune or report each object, and return a user of each object that remains in use.

        ``find_deployment`` names a deployment that needs an object.
        """
        services = [one.spec for one in objects.values() if one.kind == "service"]
        for one in (one for one in undeclared if one.kind == "service"):
            if not is_pruned(one):
                self._report.add_undeclared(one, "")
            elif self.prune(one, unless=self.find_data_problem(one)):
                services = [spec for spec in services if spec["Name"] != one.name]
        users = rules.map_users(services, self._client.get("/swarm")["Spec"].get("Labels") or {}, objects)
        for one in (one for one in undeclared if one.kind != "service"):
            if is_pruned(one):
                user = users.get(one.key) or find_deployment(one)
                self.prune(one, unless=user and f"{user} uses it")
            else:
                self._report.add_undeclared(one, "")
        return users

    def prune(self, one: SwarmObject, unless: str = "") -> bool:
        """Remove an object, and return whether it is gone. ``unless``: a reason to keep it."""
        if reason := unless or self.remove(one):
            self._report.add_undeclared(one, reason)
            return False
        self._report.add_removal(one)
        return True

    def find_data_problem(self, service: SwarmObject) -> str:
        """Return why removing a service could delete data, or "". Its anonymous volumes go with it."""
        tasks = self._client.get("/tasks", {"filters": {"service": {service.id: True}}}) or ()
        started = [task for task in tasks if (task["Status"].get("ContainerStatus") or {}).get("ContainerID")]
        nodes = {node["ID"]: node["Description"]["Hostname"] for node in self._client.get("/nodes")}
        advice = f"To remove it anyway, declare {'its stack' if service.stack else 'it'} with state: absent"
        for node in sorted({task["NodeID"] for task in started}.intersection(nodes)):
            try:
                containers = self._list_containers(node)
            except ApiError as error:
                return f"its volumes on {nodes[node]} cannot be checked ({error}). {advice}"
            if paths := rules.list_anonymous_volumes(
                containers, service.spec, {one["ID"] for one in started}
            ):
                return (
                    f"its anonymous volume at {', '.join(paths)} on {nodes[node]} would be deleted. {advice}"
                )
        return ""

    def _list_containers(self, node: str) -> list[Json]:
        if node not in self._containers:
            found = self._client.get(f"/swarm-agent/nodes/{node}/engine/containers", {"all": "1"})
            self._containers[node] = found or []
        return self._containers[node]

    def find_needing_deployment(self, undeclared: SwarmObject) -> str:
        """Name a last good deployment that uses a secret or config; "" if none does.

        In check mode, that is still the deployment which the run would replace, so it does not count.
        """
        if self._is_check or undeclared.kind not in ("secret", "config"):
            return ""
        stacks = list_needing_stacks(self._client, undeclared.kind, undeclared.id)
        return f"the last good deployment of stack {stacks[0]}" if stacks else ""

    def find_needing_rollback(self, undeclared: SwarmObject, is_replaced: bool) -> str:
        """Name the rollback that would need a stack's own secret or config; "" if it would not.

        ``is_replaced``: check mode predicts a deployment, after which a rollback chooses the last good one.
        """
        if undeclared.kind not in ("secret", "config"):
            return ""
        key = "Stacks" if is_replaced else "RollbackStacks"
        stacks = list_needing_stacks(self._client, undeclared.kind, undeclared.id, key)
        return f"a rollback of stack {undeclared.stack}" if undeclared.stack in stacks else ""

    def remove(self, undeclared: SwarmObject) -> str:
        """Return why the swarm refuses to remove an object, or "" on success."""
        path = f"/{undeclared.kind}s/{undeclared.id}"
        if undeclared.kind == "service":
            path += "?keepVolumes=1"
        if undeclared.kind == "login":
            path = "/swarm-agent/logins/" + quote(undeclared.name, safe="")
        try:
            answer = self._client.call("DELETE", path)
            self._report.warn((answer or {}).get("Warnings", []))
        except ApiError as error:
            if error.status in (400, 403, 409):
                return str(error)
            if error.status != 404:
                raise
        return ""

    def forget_empty_stacks(self, stacks: set[str], objects: Objects) -> None:
        """Remove the history of those ``stacks`` that have no object left."""
        for name in sorted(stacks - {one.stack for one in objects.values()}):
            try:
                self._client.call("DELETE", "/swarm-agent/stacks/" + quote(name, safe=""))
            except ApiError as error:
                if error.status != 404:
                    raise
