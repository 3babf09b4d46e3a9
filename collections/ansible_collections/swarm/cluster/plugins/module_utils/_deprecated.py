# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: former option names of C(swarm_service).

Ansible's own deprecations announce a removal and do not give the new name, so these are plain warnings.
"""

from __future__ import annotations

from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid

# Options whose value has another place or shape now. The others are aliases in the argument spec.
SERVICE_SPEC = {
    "constraints": {"type": "list", "elements": "str"},
    "preferences": {"type": "list", "elements": "str"},
    "max_replicas_per_node": {"type": "int"},
}
_PLACEMENT = {
    "constraints": "constraints",
    "preferences": "preferences",
    "max_replicas_per_node": "replicas_max_per_node",
}
_ALIASES = {"restart_policy": "restart_config", "log_driver": "logging"}
_NESTED_ALIASES = (
    ("publish", "published", "published_port"),
    ("publish", "target", "target_port"),
    ("mounts", "read_only", "readonly"),
    ("logging", "name", "driver"),
)


def migrate_service_options(params: dict[str, Any]) -> list[str]:
    """Move deprecated options to their current place in ``params``, and return a warning for each."""
    renamed = {old: new for old, new in _ALIASES.items() if params.pop(old, None) is not None}
    for option, old, new in _NESTED_ALIASES:
        value = params[option] or []
        if any(old in entry for entry in (value if isinstance(value, list) else [value])):
            renamed[f"{option}.{old}"] = f"{option}.{new}"
    for old, new in _PLACEMENT.items():
        value = params.pop(old)
        if value is None:
            continue
        placement = params["placement"] = params["placement"] or {}
        if placement.get(new) is not None:
            raise Invalid(old, f"is the deprecated name of placement.{new}; set only one of them")
        placement[new] = [{"spread": key} for key in value] if old == "preferences" else value
        renamed[old] = f"placement.{new}"
    return [f"swarm_service: option {old} is deprecated; use {new}" for old, new in renamed.items()]
