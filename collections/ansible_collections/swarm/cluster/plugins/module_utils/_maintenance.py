# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the labels of a node's maintenance, and readers of the API's JSON. Pure."""

from __future__ import annotations

import copy
from typing import Any

Json = dict[str, Any]

# A stored spec has this label, and a constraint to that node id, if a maintenance before 0.2 was interrupted.
PIN_LABEL = "swarm-agent-maintenance-pin"
DRAIN_PLAN = "/swarm-agent/drain-plan"
MAINTENANCE_LABEL = "swarm-agent.maintenance"
AVAILABILITY_LABEL = "swarm-agent.before-maintenance"  # so that an interrupted run can continue


def count_replicas(spec: Json) -> int:
    """The desired replicas; 0 for global services and jobs."""
    return int((spec["Mode"].get("Replicated") or {}).get("Replicas") or 0)


def is_updating(service: Json) -> bool:
    state = (service.get("UpdateStatus") or {}).get("State") or "completed"
    return not state.endswith("completed")


def remove_pin(spec: Json) -> Json:
    """Return a copy of the spec without its pin and that constraint, which restarts no task."""
    spec = copy.deepcopy(spec)
    if node_id := (spec.get("Labels") or {}).pop(PIN_LABEL, None):
        placement = spec["TaskTemplate"].setdefault("Placement", {})
        placement["Constraints"] = [
            c for c in placement.get("Constraints") or () if c != f"node.id=={node_id}"
        ]
    return spec


def moves_on_drain(volume: Json, owner: Json) -> bool:
    """Whether to wait for the volume's move. An upgrade also drains nodes through agents of 0.13."""
    maintenance = (owner["Spec"].get("Labels") or {}).get(MAINTENANCE_LABEL) == "true"
    return volume.get("OnDrain") == "move" and volume["OwnerAvailable"] and not maintenance


def list_proxies(nodes: list[Json]) -> list[Json]:
    """Return the proxy hosts that are not down."""
    proxies = (one for one in nodes if (one["Spec"].get("Labels") or {}).get("swarm-agent.proxy") == "true")
    return [one for one in proxies if one["Status"]["State"] != "down"]
