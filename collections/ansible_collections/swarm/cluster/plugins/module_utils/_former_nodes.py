# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: remove the node records that rebuilt hosts have left behind.

1. A record is a host's former node if it has the host's name and one of its addresses, belongs to no host
   of the run, and is down. The host must have joined again, except in check mode.
2. A former manager is demoted, so that it no longer counts towards the quorum. The leader refuses a
   demotion that would cost the quorum.
3. The record stays while it holds data of a volume, because tasks may wait for that data.
4. Managers that are still down afterwards cause a warning with the number of failures that remain possible.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _client

Json = dict[str, Any]
POLL_S = 0.5


def is_down(node: Json) -> bool:
    return bool(node["Status"]["State"] == "down")


def is_manager(node: Json) -> bool:
    return "ManagerStatus" in node or node["Spec"]["Role"] == "manager"


def find_candidates(nodes: list[Json], hosts: list[Json], *, check_mode: bool) -> list[Json]:
    """Return the records that meet rule 1, except that they may not be down yet."""
    by_id = {node["ID"]: node for node in nodes}
    taken = {host["node_id"] for host in hosts}
    identities = set()
    for host in hosts:
        current = by_id.get(host["node_id"])
        if current or check_mode:
            addresses = [*host["addresses"], current["Status"].get("Addr") if current else ""]
            identities |= {(host["hostname"], address) for address in addresses if address}
    return [
        node
        for node in nodes
        if node["ID"] not in taken
        and (node["Description"]["Hostname"], node["Status"].get("Addr")) in identities
    ]


def describe_quorum(nodes: list[Json]) -> str:
    """Return the warning of rule 4, or "" if no manager is down."""
    voters = [node for node in nodes if "ManagerStatus" in node]
    lost = [node for node in voters if is_down(node)]
    if not lost:
        return ""
    spare = len(voters) - len(lost) - (len(voters) // 2 + 1)
    effect = "the swarm cannot be changed if one more manager fails"
    if spare > 0:
        effect = f"the swarm tolerates only {spare} more manager failure{'s' * (spare > 1)}"
    names = ", ".join(f"{node['Description']['Hostname']} ({node['ID']})" for node in lost)
    return (
        f"Only {len(voters) - len(lost)} of {len(voters)} managers are up, so {effect}. Down: {names}. "
        "Start each such host. If it was rebuilt or has left the inventory, run the playbook "
        f"swarm.cluster.scale with --extra-vars cluster_remove={','.join(node['ID'] for node in lost)}"
    )


class FormerNodeRemover:
    """``leaving``: the names and IDs of nodes that the caller removes itself."""

    def __init__(self, module: Any, leaving: list[str]) -> None:
        self._module = module
        self._client = _client.Client.of(module)
        _client.require_manager(self._client)
        self._leaving = leaving
        self._demoted: list[str] = []
        self._removed: list[str] = []

    def run(self) -> Json:
        self._wait(lambda: all(map(is_down, self._list_candidates())))
        former = self._list_candidates()
        for node in former:
            name = f"The former node {node['ID']} of {node['Description']['Hostname']}"
            try:
                self._module.warn(f"{name} {self._replace(node)}")
            except _client.ApiError as error:
                self._module.warn(
                    f"{name} was not removed: {error}. Run the playbook swarm.cluster.site again"
                )
        gone = {*self._demoted, *self._removed}
        if warning := describe_quorum([node for node in self._list_nodes() if node["ID"] not in gone]):
            self._module.warn(warning)
        return {"changed": bool(gone), "former": [node["ID"] for node in former]}

    def _list_nodes(self) -> list[Json]:
        return [
            node
            for node in self._client.get("/nodes")
            if node["ID"] not in self._leaving
            # A name selects the former node of a host that has joined again, and never its present one.
            and not (node["Description"]["Hostname"] in self._leaving and is_down(node))
        ]

    def _list_candidates(self) -> list[Json]:
        hosts = self._module.params["hosts"]
        return find_candidates(self._list_nodes(), hosts, check_mode=self._module.check_mode)

    def _replace(self, node: Json) -> str:
        """Demote and remove the node. Returns the end of a sentence about the outcome."""
        if not is_down(node) and not self._module.check_mode:  # a real run waits for that
            danger = ". Until then, it counts towards the quorum as a failed manager" * is_manager(node)
            return (
                f"is not down yet, so it was not removed. Run the playbook swarm.cluster.site again{danger}"
            )
        if is_manager(node):
            self._demote(f"/nodes/{node['ID']}")
            self._demoted.append(node["ID"])
        if held := self._client.get(f"/swarm-agent/nodes/{node['ID']}/data")["Held"]:
            return (
                "does not count towards the quorum, but stays listed because it had the data of volume "
                f"{', '.join(held)}. Restore, fail over or accept the volume with swarmctl volume or "
                "swarmctl stack restore STACK --lost, and run the playbook swarm.cluster.site again. To "
                f"give up the data, run docker node rm --force {node['ID']}"
            )
        if not self._module.check_mode:
            # Without force, the leader checks again that the node is down and owns no volume.
            self._client.call("DELETE", f"/nodes/{node['ID']}")
        self._removed.append(node["ID"])
        labels = sorted(key for key in node["Spec"].get("Labels") or () if not key.startswith("swarm-agent."))
        note = f". Its labels ({', '.join(labels)}) return only from swarm_node_labels" if labels else ""
        verb = "would be" if self._module.check_mode else "was"
        return f"{verb} removed, because its host no longer has that node's state{note}"

    def _demote(self, path: str) -> None:
        def update() -> None:
            node = self._client.get(path)
            if node["Spec"]["Role"] == "manager":
                query = {"version": node["Version"]["Index"]}
                self._client.call("POST", f"{path}/update", query, {**node["Spec"], "Role": "worker"})

        if self._module.check_mode:
            return
        _client.undisturbed(update)
        if not self._wait(lambda: not is_manager(self._client.get(path))):
            raise _client.ApiError("timed out waiting for its demotion")

    def _wait(self, condition: Callable[[], bool]) -> bool:
        deadline = time.monotonic() + self._module.params["wait_timeout"]
        while not self._module.check_mode and not condition():
            if time.monotonic() > deadline:
                return False
            time.sleep(POLL_S)
        return True
