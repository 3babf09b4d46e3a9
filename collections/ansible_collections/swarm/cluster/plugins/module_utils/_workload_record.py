# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the swarm's objects, and the record of those that the lists own.

The record is a config in the swarm. Unlike a label, it also covers logins and networks, and leaves
specifications as they were declared. It has each object's id, so an object that somebody else has created
under the same name is not owned.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable
from typing import Any, NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils._client import Client
from ansible_collections.swarm.cluster.plugins.module_utils._registry_login import list_logins
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid

Json = dict[str, Any]
Key = tuple[str, str]
STACK_LABEL = "com.docker.stack.namespace"
RECORD_PREFIX = "swarm-workloads-"


class SwarmObject(NamedTuple):
    kind: str
    name: str
    id: str
    stack: str
    spec: Json

    @property
    def key(self) -> Key:
        return self.kind, self.name.lower()

    @property
    def label(self) -> str:
        return f"{self.kind} {self.name}"


Objects = dict[Key, SwarmObject]


def fetch_objects(client: Client) -> Objects:
    found = [SwarmObject("login", one["Server"], one["CreatedAt"], "", {}) for one in list_logins(client)]
    networks = client.get("/networks", {"filters": {"scope": {"swarm": True}}})
    rows = [("network", one["Id"], one) for one in networks or ()]
    for kind in ("secret", "config", "service"):
        rows += [(kind, one["ID"], one["Spec"]) for one in client.get(f"/{kind}s") or ()]
    for kind, id_, spec in rows:
        found.append(
            SwarmObject(kind, spec["Name"], id_, (spec.get("Labels") or {}).get(STACK_LABEL, ""), spec)
        )
    return {one.key: one for one in found}


class Record:
    """``owned`` has the keys of the objects that exist and that this owner's lists have made or adopted."""

    def __init__(self, owner: str, objects: Objects) -> None:
        if not re.fullmatch(r"[a-z0-9]([a-z0-9_.-]{0,38}[a-z0-9])?", owner):
            raise Invalid(
                "owner", "must be up to 40 lower-case letters and digits, with _ . or - between them"
            )
        self.name = RECORD_PREFIX + owner
        stored = objects.get(("config", self.name))
        self._rows = self._parse(stored.spec.get("Data") or "") if stored else []
        self.owned = {
            (kind, name)
            for kind, name, id_ in self._rows
            if (kind, name) in objects and objects[kind, name].id == id_
        }

    def _parse(self, data: str) -> list[list[str]]:
        try:
            rows = json.loads(base64.b64decode(data))["objects"]
            return [[str(kind), str(name), str(id_)] for kind, name, id_ in rows]
        except (ValueError, KeyError, TypeError) as error:
            problem = f"config {self.name} is not a record of workloads: remove it, or choose another owner"
            raise Invalid("owner", problem) from error

    def store(self, client: Client, objects: Objects, added: Iterable[Key] = ()) -> None:
        """Add objects, and drop those that no longer exist. Writes nothing if the record stays the same."""
        self.owned = self.owned.union(added).intersection(objects)
        rows = [[*key, objects[key].id] for key in sorted(self.owned)]
        if rows == self._rows:
            return
        data = base64.b64encode(json.dumps({"objects": rows}).encode()).decode()
        stored = objects.get(("config", self.name))
        if stored is None:
            client.call("POST", "/configs/create", body={"Name": self.name, "Data": data})
        else:
            client.call("POST", f"/swarm-agent/configs/{stored.id}/versions", body={"Data": data})
        self._rows = rows
