# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: C(rolling_versions), with which each content is an object NAME_vN of its own.

The names and the label are those of community.docker, so that its objects are continued.
"""

from __future__ import annotations

import re
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client

Json = dict[str, Any]

LABEL = "ansible_version"


def list_numbered(client: Client, kind: str, name: str) -> dict[int, Json]:
    """Return the objects by their numbers, oldest first."""
    pattern = re.compile(re.escape(name) + r"_v([0-9]+)")
    matches = ((pattern.fullmatch(row["Spec"]["Name"]), row) for row in client.get(f"/{kind}s") or ())
    return dict(sorted(((int(match[1]), row) for match, row in matches if match), key=lambda one: one[0]))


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


def remove_surplus(client: Client, kind: str, older: list[Json], keep: int) -> list[str]:
    """Remove the oldest objects that are unused, and return their names. ``keep`` counts the current one."""
    removed = []
    for row in older[: max(0, len(older) + 1 - max(keep, 1))] if keep >= 0 else ():
        if list_needing_stacks(client, kind, row["ID"]):
            continue
        try:
            client.change("DELETE", f"/{kind}s/{row['ID']}")
        except ApiError as error:
            if error.cause != "in_use":
                raise
        else:
            removed.append(row["Spec"]["Name"])
    return removed
