# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection and swarmctl: decide from the API's view of a volume whether its data is lost.

swarmctl uses this file too: ``swarm_agent/cli/volumes/lost_volumes.py`` is a link to it. So it must run on
Python 3.9 and import only the standard library.
"""

from __future__ import annotations

from typing import Any

Json = dict[str, Any]


def list_up(nodes: list[Json]) -> set[str]:
    """Return the ids of the nodes that are not down."""
    return {node["ID"] for node in nodes if node["Status"]["State"] != "down"}


def is_lost(volume: Json, up: set[str]) -> bool:
    """Return whether the data is missing or on a lost node, or the volume is new and may have backups."""
    if volume.get("Lookup") in ("found", "unmounted"):
        return True
    if volume["Epoch"]:
        return not volume["OwnerAvailable"]
    return not any(copy["NodeID"] in up for copy in volume["Copies"])


def describe_newer_copy(volume: Json, up: set[str]) -> str:
    """Name a reachable copy of a lost volume that may be newer than its backup; "" if there is none."""
    if volume.get("Lookup") in ("found", "unmounted") or not volume["Epoch"]:
        return ""
    kept = {copy["NodeID"] for copy in volume["Kept"] if copy["Name"] == volume["Name"]}
    others = [copy for copy in volume["Copies"] if copy["NodeID"] not in (volume["OwnerID"], *kept)]
    others += [standby for standby in volume["Standbys"] if standby["SnapshotAt"]]
    if hosts := ", ".join(sorted({other["Node"] for other in others if other["NodeID"] in up})):
        advice = "choose it with swarmctl volume failover or use"
        return f"the copy on {hosts} may be newer than the backup: {advice}"
    backed_up_at = (volume["LastBackup"] or {}).get("At", "")
    snapshots = [
        c for c in volume["Kept"] if (c.get("SnapshotAt") or "") > backed_up_at and c["NodeID"] in up
    ]
    if not snapshots:
        return ""
    newest = max(snapshots, key=lambda copy: copy["SnapshotAt"])
    return (
        f"the snapshot on {newest['Node']} may be newer than the backup: choose it with swarmctl volume "
        f"restore {volume['Name']} --copy {newest['ID']}"
    )
