"""Finds the objects that a user names. Docker's routes would take any word for the prefix of an id."""

from __future__ import annotations

import json
from http import HTTPStatus
from urllib.parse import quote, urlencode

from swarm_agent.cli.client import Failed, call
from swarm_agent.core.objects.ids import MIN_PREFIX
from swarm_agent.core.objects.json_types import Json


def fetch_object(path: str, kind: str, wanted: str) -> Json:
    """Return a service, node or task by its name, its id or a long prefix of that. Raises Failed."""
    found: Json = call(path, "GET", f"/{kind}s/{quote(wanted, safe='')}")
    if len(wanted) >= MIN_PREFIX or wanted == found["ID"]:
        return found
    if wanted == (found["Description"].get("Hostname") if kind == "node" else found["Spec"].get("Name")):
        return found
    failure = Failed(f"{kind} {wanted} not found")
    failure.status = HTTPStatus.NOT_FOUND
    raise failure


def find_tasks(path: str, wanted: str) -> list[Json]:
    """Return the tasks that a name means, newest first. Raises Failed.

    ``wanted``: "web" for all tasks of a service, "web.2" for those of a slot (for a global service, a
    node's id), or a task's id.
    """
    service, _, slot = wanted.rpartition(".")
    for name, only in ((wanted, ""), (service, slot)):
        if not name:
            continue
        # A task's name begins with its service's, which rules out a service that only matches by its id.
        filters = {"service": [name]} | ({"name": [f"{name}."]} if len(name) < MIN_PREFIX else {})
        try:
            found = call(path, "GET", f"/tasks?{urlencode({'filters': json.dumps(filters)})}")
        except Failed as err:
            if not err.status:
                raise
            continue  # no such service
        found = [t for t in found if only in ("", str(t.get("Slot", "")), t.get("NodeID"), t["ID"])]
        if found:
            return sorted(found, key=lambda task: str(task["CreatedAt"]), reverse=True)
    try:
        return [fetch_object(path, "task", wanted)]
    except Failed as err:
        is_short_of_many = err.status == HTTPStatus.BAD_REQUEST and len(wanted) < MIN_PREFIX
        if not service and (err.status == HTTPStatus.NOT_FOUND or is_short_of_many):
            err.args, err.status = (f"service or task {wanted} not found",), HTTPStatus.NOT_FOUND
        raise
