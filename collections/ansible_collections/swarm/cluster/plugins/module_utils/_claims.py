# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: record the objects of a task that has an ``owner``.

The record is that of the lists, so an owner changes no specification, and restarts nothing. Where a list's
object has the list's kind, a task's object has ``task`` and the playbook that declared it last.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _client
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid
from ansible_collections.swarm.cluster.plugins.module_utils._workload_record import (
    RECORD_PREFIX,
    Objects,
    Record,
    SwarmObject,
    fetch_objects,
)

Json = dict[str, Any]
ARGUMENTS = {"owner": {"type": "str"}}
PLAYBOOK_KEY = "_swarm_playbook"  # in the arguments, from the action plugin
SOURCE_PREFIX = "task "
_OWNER_OF_INVENTORY = "inventory"


def read_record(owner: str, objects: Objects) -> Record:
    """Return the record of an owner of tasks. Refuses an owner of lists."""
    record = Record(owner, objects)
    is_listed = any(not source.startswith(SOURCE_PREFIX) for source in record.owned.values())
    if is_listed or owner == _OWNER_OF_INVENTORY:
        raise Invalid("owner", f"{owner} is the owner of lists of workloads: choose another name")
    return record


def list_named(kind: str, name: str, objects: Objects, *, is_numbered: bool) -> list[SwarmObject]:
    """Return the objects that a task names. ``is_numbered``: also those of ``rolling_versions``."""
    if kind == "stack":
        return [one for one in objects.values() if one.stack.lower() == name.lower()]
    pattern = re.compile(re.escape(name.lower()) + ("(_v[0-9]+)?" if is_numbered else ""))
    return [one for key, one in objects.items() if key[0] == kind and pattern.fullmatch(key[1])]


def _describes_object(kind: str, given: Json) -> bool:
    """Return whether a task is more than a change of an object that somebody else may maintain."""
    if kind == "service":
        return given["image"] is not None and given["exclusive"] is not False
    if kind in ("secret", "config"):
        return given["data"] is not None or given["data_src"] is not None
    return True


class Claim:
    """Begins before a task's change, so that a wrong owner changes nothing."""

    def __init__(self, client: _client.Client, kind: str, params: Json, playbook: str) -> None:
        self._client, self._kind, self._source = client, kind, SOURCE_PREFIX + playbook
        self._params = dict(params)
        if kind == "config" and params["name"].lower().startswith(RECORD_PREFIX):
            raise Invalid("name", f"names that begin with {RECORD_PREFIX} are reserved")
        _client.require_manager(client)
        self._is_limited = False
        try:
            objects = fetch_objects(client)
        except _client.ApiError as error:
            if error.status != 403:
                raise
            self._is_limited, objects = True, fetch_objects(client, with_logins=False)
        read_record(params["owner"], objects)
        self._earlier = {one.id for one in objects.values()}

    def finish(self, warn: Callable[[str], None], *, has_failed: bool) -> str:
        """Record the owner. Return why that was impossible, if the task has to fail for it."""
        try:
            unrecorded = self._store(has_failed=has_failed)
        except (Invalid, _client.ApiError) as error:
            problem = f"could not record the owner: {error}"
            if has_failed:
                warn(problem)
            return "" if has_failed else problem
        if unrecorded:
            names = ", ".join(one.label for one in unrecorded)
            warn(f"the owner of {names} is not recorded until an admin runs this task")
        return ""

    def _store(self, *, has_failed: bool) -> list[SwarmObject]:
        """Record what the task has created, and after a success also what it has adopted.

        Only an admin has access to the record. For other identities, return the new objects that it lacks.
        """
        if self._is_limited:
            named = self._list_named(fetch_objects(self._client, with_logins=False))
            return [one for one in named if one.id not in self._earlier]
        adopts = not has_failed and _describes_object(self._kind, self._params)
        _client.undisturbed(lambda: self._add(adopts=adopts))
        return []

    def _list_named(self, objects: Objects) -> list[SwarmObject]:
        is_numbered = bool(self._params.get("rolling_versions"))
        return list_named(self._kind, self._params["name"], objects, is_numbered=is_numbered)

    def _add(self, *, adopts: bool) -> None:
        objects = fetch_objects(self._client)
        owned = {
            one.key: self._source
            for one in self._list_named(objects)
            if (adopts or one.id not in self._earlier) and not one.spec.get("Ingress")
        }
        if owned:
            read_record(self._params["owner"], objects).store(self._client, objects, owned)


def begin(client: _client.Client, kind: str, params: Json, playbook: str) -> Claim | None:
    """Return the claim of a task, or None if it has no owner to record."""
    if params["owner"] is None or params["state"] != "present" or params.get("request"):
        return None
    return Claim(client, kind, params, playbook)
