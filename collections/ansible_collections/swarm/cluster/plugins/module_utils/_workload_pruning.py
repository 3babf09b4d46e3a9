# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: remove the objects that lists or tasks no longer declare."""

from __future__ import annotations

from collections.abc import Callable
from urllib.parse import quote

from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client
from ansible_collections.swarm.cluster.plugins.module_utils._workload_record import (
    Objects,
    Record,
    SwarmObject,
)
from ansible_collections.swarm.cluster.plugins.module_utils._workload_report import Report


def release_shared(undeclared: list[SwarmObject], record: Record, report: Report) -> list[SwarmObject]:
    """Give up the objects that another owner has adopted, and return the others."""
    for one in (one for one in undeclared if one.key in record.shared):
        report.add_undeclared(one, f"the config {record.shared[one.key]} records another owner")
        del record.owned[one.key]
    return [one for one in undeclared if one.key in record.owned]


def list_needing_stacks(client: Client, kind: str, id_: str, key: str = "Stacks") -> list[str]:
    """Return the stacks whose last good deployment uses a secret or config.

    With the ``key`` ``RollbackStacks``, it is the deployment that a rollback would choose.
    """
    try:
        versions = client.get(f"/swarm-agent/{kind}s/{id_}/versions") or ()
    except ApiError as error:
        if error.status != 404:  # another client has removed it just now
            raise
        return []
    return sorted({stack for version in versions for stack in version.get(key) or ()})


class Pruner:
    def __init__(self, client: Client, report: Report) -> None:
        self._client = client
        self._report = report

    def sweep(
        self,
        undeclared: list[SwarmObject],
        is_pruned: Callable[[SwarmObject], bool],
        find_deployment: Callable[[SwarmObject], str],
    ) -> None:
        """Prune or report each object, in this order. The leader refuses to remove one that is in use.

        ``find_deployment`` names a deployment that needs an object.
        """
        for one in undeclared:
            if not is_pruned(one):
                self._report.add_undeclared(one, "")
            elif reason := ((user := find_deployment(one)) and f"{user} uses it") or self.remove(one):
                self._report.add_undeclared(one, reason)
            else:
                self._report.add_removal(one)

    def find_needing_deployment(self, undeclared: SwarmObject) -> str:
        """Name a last good deployment that uses a secret or config; "" if none does."""
        if undeclared.kind not in ("secret", "config"):
            return ""
        stacks = list_needing_stacks(self._client, undeclared.kind, undeclared.id)
        return f"the last good deployment of stack {stacks[0]}" if stacks else ""

    def find_needing_rollback(self, undeclared: SwarmObject) -> str:
        """Name the rollback that would need a stack's own secret or config; "" if it would not."""
        if undeclared.kind not in ("secret", "config"):
            return ""
        stacks = list_needing_stacks(self._client, undeclared.kind, undeclared.id, "RollbackStacks")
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
