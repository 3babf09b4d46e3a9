# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the swarm's objects, and the record of those that the lists own.

The record is a config in the swarm. Unlike a label, it also covers logins and networks, and leaves
specifications as they were declared. It has each object's id, so an object that somebody else has created
under the same name is not owned. An empty id marks an object that a run is about to create. The id
``restorable`` marks a removed service that its stack's rollback may create again.
"""

from __future__ import annotations

import base64
import contextlib
import json
import re
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils._client import Client
from ansible_collections.swarm.cluster.plugins.module_utils._registry_login import list_logins
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid

Json = dict[str, Any]
Key = tuple[str, str]
STACK_LABEL = "com.docker.stack.namespace"
RECORD_PREFIX = "swarm-workloads-"
_RESTORABLE = "restorable"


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


def fetch_objects(client: Client, *, with_logins: bool = True) -> Objects:
    """Return the objects that the client may see. Only an admin may list the logins."""
    logins = list_logins(client) if with_logins else ()
    found = [SwarmObject("login", one["Server"], one["CreatedAt"], "", {}) for one in logins]
    networks = client.get("/networks", {"filters": {"scope": {"swarm": True}}})
    rows = [("network", one["Id"], one) for one in networks or ()]
    for kind in ("secret", "config", "service"):
        rows += [(kind, one["ID"], one["Spec"]) for one in client.get(f"/{kind}s") or ()]
    for kind, id_, spec in rows:
        found.append(
            SwarmObject(kind, spec["Name"], id_, (spec.get("Labels") or {}).get(STACK_LABEL, ""), spec)
        )
    return {one.key: one for one in found}


def _parse_rows(config: SwarmObject) -> list[list[str]]:
    try:
        rows = json.loads(base64.b64decode(config.spec.get("Data") or ""))["objects"]
        return [[str(kind), str(name), str(id_), str(source)] for kind, name, id_, source in rows]
    except (ValueError, KeyError, TypeError) as error:
        problem = f"{config.label} is not a record of workloads: remove it, or choose another owner"
        raise Invalid("owner", problem) from error


def _map_existing(rows: list[list[str]], objects: Objects) -> dict[Key, str]:
    return {
        (kind, name): source
        for kind, name, id_, source in rows
        if (one := objects.get((kind, name))) and (id_ == one.id or (id_ == _RESTORABLE and one.stack))
    }


def check_owner(owner: str) -> None:
    if not re.fullmatch(r"[a-z0-9]([a-z0-9_.-]{0,38}[a-z0-9])?", owner):
        raise Invalid("owner", "must be up to 40 lower-case letters and digits, with _ . or - between them")


class Record:
    """``owned`` has the existing objects that this owner's lists have made or adopted, and their list's kind.

    ``begun`` has those that an interrupted run was about to create. ``shared`` has those that another owner
    has recorded, and the name of that record.
    """

    def __init__(self, owner: str, objects: Objects) -> None:
        check_owner(owner)
        self.name = RECORD_PREFIX + owner
        stored = objects.get(("config", self.name))
        self._rows = _parse_rows(stored) if stored else []
        self.owned = _map_existing(self._rows, objects)
        self.begun = {(kind, name) for kind, name, id_, _source in self._rows if not id_}
        self.restorable = {(kind, name) for kind, name, id_, _source in self._rows if id_ == _RESTORABLE}
        self.shared: dict[Key, str] = {}
        for one in objects.values():
            if one.kind == "config" and one.name.startswith(RECORD_PREFIX) and one is not stored:
                with contextlib.suppress(Invalid):
                    self.shared.update(dict.fromkeys(_map_existing(_parse_rows(one), objects), one.name))

    def store(
        self, client: Client, objects: Objects, added: Mapping[Key, str], begun: Iterable[Key] = ()
    ) -> None:
        """Add objects, and drop those that no longer exist. Writes nothing if the record stays the same."""
        restored = {key: "stack" for key in self.restorable & objects.keys() if objects[key].stack}
        self.owned = {
            key: source for key, source in {**restored, **self.owned, **added}.items() if key in objects
        }
        rows = [[*key, objects[key].id, source] for key, source in sorted(self.owned.items())]
        rows += [[kind, name, "", kind] for kind, name in sorted(begun)]
        rows += [[*key, _RESTORABLE, "stack"] for key in sorted(self.restorable.difference(objects))]
        if rows == self._rows:
            return
        data = base64.b64encode(json.dumps({"objects": rows}).encode()).decode()
        if self._rows or ("config", self.name) in objects:
            client.call("POST", f"/swarm-agent/configs/{self.name}/versions", body={"Data": data})
        else:
            client.call("POST", "/configs/create", body={"Name": self.name, "Data": data})
        self._rows = rows
