# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: which services depend on a node's data, from the API's JSON. Pure."""

from __future__ import annotations

import copy
from typing import Any

Json = dict[str, Any]

# A stored spec has this label, and a constraint to that node id, if a maintenance before 0.2 was interrupted.
PIN_LABEL = "swarm-agent-maintenance-pin"
MAINTENANCE_LABEL = "swarm-agent.maintenance"
AVAILABILITY_LABEL = "swarm-agent.before-maintenance"  # so that an interrupted run can continue
AFFINITY_LABEL = "swarm-agent.volume-affinity"
_SHARED_TYPES = ("nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "tmpfs")


def _list_mounts(spec: Json) -> list[Json]:
    return spec["TaskTemplate"].get("ContainerSpec", {}).get("Mounts") or []


def list_local_volumes(spec: Json) -> list[str]:
    """The named volumes of a service whose data is on the task's node."""
    names = []
    for mount in _list_mounts(spec):
        driver = (mount.get("VolumeOptions") or {}).get("DriverConfig") or {}
        shared = (driver.get("Options") or {}).get("type") in _SHARED_TYPES
        local = (driver.get("Name") or "local") == "local" and not shared
        if mount.get("Type") == "volume" and mount.get("Source") and local:
            names.append(mount["Source"])
    return names


def only_reads(spec: Json, volume: str) -> bool:
    mounts = [mount for mount in _list_mounts(spec) if mount.get("Source") == volume]
    return bool(mounts) and all(mount.get("ReadOnly") for mount in mounts)


def list_writable_binds(spec: Json) -> list[str]:
    binds = [m for m in _list_mounts(spec) if (m.get("Type") or "bind") == "bind" and not m.get("ReadOnly")]
    return [mount["Source"] for mount in binds if not mount["Source"].endswith(".sock")]


def count_replicas(spec: Json) -> int:
    """The desired replicas; 0 for global services and jobs."""
    return int((spec["Mode"].get("Replicated") or {}).get("Replicas") or 0)


def is_updating(service: Json) -> bool:
    state = (service.get("UpdateStatus") or {}).get("State") or "completed"
    return not state.endswith("completed")


def is_stateful(spec: Json) -> bool:
    return bool(list_local_volumes(spec)) and (spec.get("Labels") or {}).get(AFFINITY_LABEL) != "ignore"


def can_rebalance(service: Json) -> bool:
    """Whether a service has several replicas, and mounts no data that a move would leave or delete."""
    spec = service["Spec"]
    has_anonymous = any(m.get("Type") == "volume" and not m.get("Source") for m in _list_mounts(spec))
    has_data = is_stateful(spec) or has_anonymous or list_writable_binds(spec)
    return count_replicas(spec) > 1 and not has_data and not is_updating(service)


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
    maintenance = (owner["Spec"].get("Labels") or {}).get(MAINTENANCE_LABEL) == "true"
    return volume.get("OnDrain") == "move" and volume["OwnerAvailable"] and not maintenance
