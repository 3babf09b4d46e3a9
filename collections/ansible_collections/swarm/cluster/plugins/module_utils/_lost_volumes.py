# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection and swarmctl: decide from the API's view of a volume whether its data is lost.

swarmctl uses this file too: ``swarm_agent/cli/volumes/lost_volumes.py`` is a link to it. So it must run on
Python 3.9 and import only the standard library.
"""

from __future__ import annotations

from typing import Any

Json = dict[str, Any]
MAY_HAVE_BACKUPS = ("found", "unmounted", "unreadable")  # the states of a new volume that waits


def list_up(nodes: list[Json]) -> set[str]:
    """Return the ids of the nodes that are not down."""
    return {node["ID"] for node in nodes if node["Status"]["State"] != "down"}


def is_lost(volume: Json, up: set[str]) -> bool:
    """Return whether the data is missing or on a lost node, or the volume is new and may have backups."""
    if volume.get("Lookup") in MAY_HAVE_BACKUPS:
        return True
    if volume["Epoch"]:
        return not volume["OwnerAvailable"]
    return not any(copy["NodeID"] in up for copy in volume["Copies"])


def describe_newer_copy(volume: Json, up: set[str]) -> str:
    """Name a reachable copy of a lost volume that may be newer than its backup; "" if there is none."""
    if volume.get("Lookup") in MAY_HAVE_BACKUPS or not volume["Epoch"] or volume["OwnerAvailable"]:
        return ""
    if "NewerCopy" in volume:
        return volume["NewerCopy"]["Message"] if volume["NewerCopy"] else ""
    return guess_newer_copy(volume, up)


def guess_newer_copy(volume: Json, up: set[str]) -> str:
    """Apply the rule of 0.9.0, for agents that send no ``NewerCopy``. It overlooks kept volumes."""
    name, backed_up_at = volume["Name"], (volume["LastBackup"] or {}).get("At", "")
    kept = {copy["NodeID"] for copy in volume["Kept"] if copy["Name"] == name}
    snapshots = [copy for copy in volume["Kept"] if (copy.get("SnapshotAt") or "") > backed_up_at]
    choices = [(one, f"failover {name}") for one in volume["Standbys"] if one["SnapshotAt"]]
    choices += [
        (copy, f"restore {name} --copy {copy['ID']}")
        for copy in sorted(snapshots, key=lambda copy: copy["SnapshotAt"], reverse=True)
    ]
    choices += [
        (copy, f"use {name} {copy['Node']}")
        for copy in volume["Copies"]
        if copy["NodeID"] not in (volume["OwnerID"], *kept)
    ]
    backup = f"the last backup, of {backed_up_at[:19]}Z" if backed_up_at else "any backup"
    for copy, command in choices:
        if copy["NodeID"] in up:
            return (
                f"the copy on {copy['Node']} may be newer than {backup}: to continue from it, "
                f"make sure that {volume['Owner']} does not use the volume, and run swarmctl volume {command}"
            )
    return ""
