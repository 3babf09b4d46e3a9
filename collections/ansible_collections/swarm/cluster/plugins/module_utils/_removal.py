# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the volumes that prevent a node's removal, and how to move them.

A move is only suggested after the swarm has accepted it in a dry run.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.requests import build_path

Json = dict[str, Any]
MAX_TARGETS = 10  # that are tried for each volume


def is_owned(volume: Json, node_id: str) -> bool:
    """Whether labels, the pool or an operation tie a volume with data to the node."""
    return bool(volume.get("OwnerID") == node_id and volume["OnDrain"] and volume["Epoch"])


def list_waiting_claims(volume: Json, node_id: str) -> list[Json]:
    """Return the claims whose next task would wait for the node, even if none is wanted now."""
    if volume.get("OnDrain"):  # the owner decides
        return []
    return [
        one for one in volume["Claims"] if one["NodeID"] == node_id and one["Awaited"] and not one["Deleted"]
    ]


def name_data(volumes: list[Json]) -> str:
    """A host directory is listed like a volume, with its path as its name."""
    paths = [volume["Name"] for volume in volumes if volume["Name"].startswith("/")]
    names = [volume["Name"] for volume in volumes if volume["Name"] not in paths]
    kinds = (("volume", names), ("host path", paths))
    return " and ".join(f"{kind} {', '.join(found)}" for kind, found in kinds if found)


def list_diverged(volumes: list[Json], node_id: str) -> list[str]:
    """Return the names of the node's kept copies that may have data which the current ones lack."""
    return [
        copy["Name"] or f"a snapshot of {volume['Name']}"
        for volume in volumes
        for copy in volume.get("Kept") or ()
        if (copy["NodeID"], copy["Reason"]) == (node_id, "diverged")
    ]


def format_override(node: Json) -> str:
    demotion = f"docker node demote {node['ID']} && " if node["Spec"]["Role"] == "manager" else ""
    return f"{demotion}docker node rm --force {node['ID']}"


class MoveAdvisor:
    """``leaving``: the IDs of the other nodes that are being removed."""

    def __init__(self, client: Client, node: Json, leaving: Collection[str]) -> None:
        self._client = client
        self._node = node
        self._nodes = sorted(client.get("/nodes"), key=lambda one: one["Description"]["Hostname"])
        self._targets = [
            one
            for one in self._nodes
            if one["ID"] not in (node["ID"], *leaving)
            and (one["Status"]["State"], one["Spec"]["Availability"]) == ("ready", "active")
        ]
        self._moving: set[str] = set()

    def advise(self, volumes: list[Json]) -> list[str]:
        """Return a line for each volume, except for those that move with another one."""
        if not self._targets:
            return ["No other node is active: add or activate one, and run the playbook again."]
        return [self._advise_move(volume) for volume in volumes if volume["Name"] not in self._moving]

    def _advise_move(self, volume: Json) -> str:
        name, errors = volume["Name"], []
        if name.startswith("/"):
            return (
                f"To keep the data, stop its services, copy {name} to a NODE that stays, and run: "
                f"swarmctl volume use {shlex.quote(name)} NODE{self._format_scope(volume)} --allow-empty"
            )
        standbys = {standby["NodeID"] for standby in volume.get("Standbys") or ()}
        for target in sorted(self._targets, key=lambda one: one["ID"] not in standbys)[:MAX_TARGETS]:
            body = {"Node": target["ID"], "From": self._node["ID"], "DryRun": True}
            try:
                planned = self._client.call("POST", build_path("volumes", name, "move"), body=body)
            except ApiError as error:
                errors.append(str(error).rpartition("desc = ")[2])
                continue
            self._moving.update(planned["Volumes"])
            is_elsewhere = any(claim["NodeID"] != self._node["ID"] for claim in volume["Claims"])
            options = f" --from {shlex.quote(self._name(self._node))}" if is_elsewhere else ""
            command = f"swarmctl volume move {shlex.quote(name)} {shlex.quote(self._name(target))}{options}"
            return f"To keep the data, run: {command}"
        return self._describe_obstacle(volume, errors[0])

    def _describe_obstacle(self, volume: Json, error: str) -> str:
        text = f"Volume {volume['Name']} cannot move yet: {error}."
        if "swarm_agent_volumes" in error:
            return (
                f"{text} Keep this host in the inventory for that run. Afterwards, this playbook prints the "
                "command that moves the volume."
            )
        own = [claim for claim in volume["Claims"] if claim["NodeID"] == self._node["ID"]]
        if volume.get("OnDrain") or not own:
            return text
        scope = self._format_scope(volume)
        return (
            f"{text} If that cannot be changed, stop its services, copy its files into a volume of that name "
            f"on a NODE that has none, and run: swarmctl volume use {shlex.quote(volume['Name'])} NODE{scope}"
        )

    def _format_scope(self, volume: Json) -> str:
        own = [claim for claim in volume["Claims"] if claim["NodeID"] == self._node["ID"]]
        is_shared = len(own) < len(volume["Claims"])
        return f" --service {own[0]['Service']} --slot {own[0]['Slot']}" if is_shared else ""

    def _name(self, node: Json) -> str:
        """A host that has joined again shares its name with its former node."""
        hostname: str = node["Description"]["Hostname"]
        is_unique = sum(one["Description"]["Hostname"] == hostname for one in self._nodes) == 1
        return hostname if is_unique else str(node["ID"])
