# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: predict changes that need what an earlier task only creates in a real run."""

from __future__ import annotations

import base64
from collections.abc import Callable
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._conflicts import Missing, list_missing
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid

Json = dict[str, Any]

_BACKUP = "swarm-agent.volume.backup."
_TARGET = f"{_BACKUP}target"
# Valid as the password file of a route, too.
_STAND_IN = base64.b64encode(b"nobody:$2y$05$" + b"." * 53).decode()


class MissingFile(Invalid):
    """A file that an option names does not exist on this host."""


def tolerate_missing_file(module: Any, run: Callable[[], Json], empty: Json) -> Json:
    """Return the result of ``run``. In check mode, a missing file gives a warning and ``empty``."""
    try:
        return run()
    except MissingFile as error:
        if not module.check_mode:
            raise
        module.warn(f"{module.params['name']} needs a file that an earlier task has to create: {error}")
        return {"changed": True, "changes": [], **empty}


def plan_stack(name: str, spec: Json, plan: Callable[[Json], Json]) -> tuple[Json, list[Missing]]:
    """Return the swarm's plan for a stack, with stand-ins for the missing objects, and those objects."""
    missing: list[Missing] = []
    declared = spec
    while True:
        try:
            answer = plan(spec)
        except ApiError as error:
            found = list_missing(error)
            if not found or set(found) <= set(missing):
                raise
            missing += found
            for kind, absent in found:
                spec = _add_stand_in(spec, name, kind, absent)
        else:
            changes = [one for one in answer["Changes"] if (one["Kind"], one["Name"]) not in missing]
            return {**answer, "Changes": _add_targets(changes, declared, missing)}, missing


def _add_stand_in(spec: Json, stack: str, kind: str, name: str) -> Json:
    if kind == "backup target":
        return {**spec, "Services": [_remove_target(service, name) for service in spec["Services"]]}
    details = {"Driver": "overlay"} if kind == "network" else {"Data": _STAND_IN}
    # A policy reserves the stack's label to names with its prefix, and must list all others.
    labels = {"com.docker.stack.namespace": stack} if name.startswith(f"{stack}_") else {}
    added = {"Name": name, "Labels": labels, **details}
    key = f"{kind.title()}s"
    return {**spec, key: [*(spec.get(key) or ()), added]}


def _remove_target(service: Json, name: str) -> Json:
    """Return the service without its backup labels, because a stack cannot contain a target."""
    labels = service.get("Labels") or {}
    if labels.get(_TARGET) != name:
        return service
    return {**service, "Labels": {key: value for key, value in labels.items() if not key.startswith(_BACKUP)}}


def _add_targets(changes: list[Json], spec: Json, missing: list[Missing]) -> list[Json]:
    """Add the labels that name a missing target to a plan that was made without them."""
    if all(kind != "backup target" for kind, _name in missing):
        return changes
    found = {(change["Kind"], change["Name"]): change for change in changes}
    for service in spec.get("Services") or ():
        target, key = (service.get("Labels") or {}).get(_TARGET), ("service", service["Name"])
        change = found.get(key) or {"Action": "update", "Kind": "service", "Name": service["Name"]}
        if ("backup target", target) in missing and change["Action"] == "update":
            path = f"Labels.{_TARGET}"
            fields = {field["Path"]: field for field in change.get("Changes") or ()}
            fields[path] = {"Path": path, "Before": None, **fields.get(path, {}), "After": target}
            found[key] = {**change, "Changes": list(fields.values())}
    return list(found.values())
