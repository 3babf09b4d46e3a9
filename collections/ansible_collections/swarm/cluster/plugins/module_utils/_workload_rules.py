# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: what the lists of workloads may adopt and prune. Pure.

1. An owned object is undeclared if the list that had it last is defined and no list has it. One that another
   owner has adopted is left to that owner.
2. An undeclared service goes last, when nothing calls it any more, unless it is in a change's way.
3. An existing service is adopted if that resets nothing, and a stack if none of its services changes.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._workload_record import (
    Key,
    Objects,
    SwarmObject,
)

Json = dict[str, Any]
_REMOVAL_ORDER = ("service", "config", "secret", "network", "login")
_BUILT_IN_NETWORKS = ("host", "bridge", "none")
# The options of the fields whose names do not suggest them.
_OPTIONS = {
    "Mode.Replicated": "replicas",
    "EndpointSpec.Ports": "publish",
    "TaskTemplate.Resources": "limits or reservations",
    "TaskTemplate.RestartPolicy": "restart_config",
    "TaskTemplate.LogDriver": "logging",
    "ContainerSpec.Labels": "container_labels",
}


def list_members(stack: Json) -> set[Key]:
    """Return the objects of a stack's specification."""
    kinds = ("service", "network", "secret", "config")
    return {(kind, one["Name"].lower()) for kind in kinds for one in stack.get(f"{kind.title()}s") or ()}


def list_undeclared(
    objects: Objects, owned: Mapping[Key, str], declared: Collection[Key], kinds: Collection[str]
) -> list[SwarmObject]:
    """Return them in the order of removal. ``kinds`` are those whose list is defined."""
    found = [objects[key] for key in owned if key in objects and key not in declared]
    listed = [one for one in found if owned[one.key] in kinds]
    return sorted(listed, key=lambda one: (_REMOVAL_ORDER.index(one.kind), one.name))


def _get_container(service: Json) -> Json:
    return (service.get("TaskTemplate") or {}).get("ContainerSpec") or {}


def list_references(service: Json, objects: Objects) -> set[Key]:
    """Return the networks that a service joins, and the secrets and configs that it mounts."""
    names = {one.id: one.name for one in objects.values() if one.kind == "network"}
    attached = [
        *((service.get("TaskTemplate") or {}).get("Networks") or ()),
        *(service.get("Networks") or ()),
    ]
    networks = (names.get(one["Target"], one["Target"]) for one in attached)
    found = {("network", name.lower()) for name in networks if name not in _BUILT_IN_NETWORKS}
    for kind in ("Secret", "Config"):
        found |= {
            (kind.lower(), one[f"{kind}Name"].lower())
            for one in _get_container(service).get(f"{kind}s") or ()
        }
    return found


def _name_option(path: str) -> str:
    option = next((option for start, option in _OPTIONS.items() if start in path), "")
    return f"{option} ({path})" if option else path


def find_adoption_problem(kind: str, plan: Json, foreign: Collection[str]) -> str:
    """Return why the existing services ``foreign`` cannot be adopted, given their entry's result; or ""."""
    if kind == "service" and plan.get("reset"):
        return (
            f"exists, but was not created from this list. "
            f"The entry would reset {', '.join(map(_name_option, plan['reset']))}: "
            "add these settings to the entry, or set adopt: true to reset them"
        )
    changes = {change.lower() for change in plan.get("changes", ())}
    updated = [name for name in sorted(foreign) if f"update service {name}" in changes]
    if kind == "stack" and updated:
        return (
            f"exists, but was not deployed from this list. The entry would change {', '.join(updated)}: "
            "set adopt: true to deploy it"
        )
    return ""
