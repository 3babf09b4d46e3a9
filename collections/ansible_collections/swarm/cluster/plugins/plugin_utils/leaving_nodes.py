# SPDX-License-Identifier: Apache-2.0
"""Find the nodes of the hosts that leave the swarm. Pure.

1. A host that has reported a node ID owns that node.
2. Any other node belongs to the host that it resembles most. An address counts more than a name.
3. A present host wins a tie, because a replacement may have the name and address of a lost host. One that
   has been inspected does not compete, because rule 1 has found its node.
4. A leaving host without a node has already left. If a node that is down belongs to no host, it may instead
   be that of a lost host under another name, which is an error.
5. A node that is down and belongs to no host is unlisted. None is while a present host that could not be
   inspected has no node, because any may be that host's under another name.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from ansible_collections.swarm.cluster.plugins.plugin_utils.node_states import ABSENT, LOST, PRESENT

Json = dict[str, Any]
_ALREADY_REMOVED = "If its node was already removed, delete the host from the inventory"


class InventoryHost(NamedTuple):
    """``node_id`` is None unless the host was inspected. ``error``: why its inspection failed."""

    name: str
    state: str
    names: frozenset[str] = frozenset()
    addresses: frozenset[str] = frozenset()
    node_id: str | None = None
    error: str = ""


def assign_nodes(nodes: Sequence[Json], hosts: Sequence[InventoryHost]) -> dict[str, InventoryHost]:
    """Return the host of each node that has one, by node ID."""
    ordered = sorted(hosts, key=lambda host: host.state != PRESENT)
    rivals = [host for host in ordered if host.state != PRESENT or host.node_id is None]
    found = {}
    for node in nodes:
        if owner := next((host for host in ordered if host.node_id == node["ID"]), None):
            found[node["ID"]] = owner
        elif rated := [(rating, host) for host in rivals if (rating := _rate(node, host))]:
            found[node["ID"]] = max(rated, key=lambda pair: pair[0])[1]
    return found


def list_unlisted(nodes: Sequence[Json], hosts: Sequence[InventoryHost]) -> list[str]:
    """Return the IDs of the nodes that meet rule 5."""
    owners = assign_nodes(nodes, hosts)
    if any(host.state == PRESENT and host.node_id is None and host not in owners.values() for host in hosts):
        return []
    return [node["ID"] for node in nodes if node["ID"] not in owners and _is_down(node)]


def _rate(node: Json, host: InventoryHost) -> int:
    if host.node_id is not None and not _is_down(node):
        return 0  # an inspected host would have reported this node
    name = node["Description"]["Hostname"]
    has_address = node["Status"].get("Addr") in host.addresses
    short_names = {one.partition(".")[0] for one in host.names}
    return 4 * has_address + 2 * (name in host.names) + (name.partition(".")[0] in short_names)


def list_problems(
    nodes: Sequence[Json], hosts: Sequence[InventoryHost], selected: Sequence[str]
) -> list[str]:
    """``selected``: the leaving hosts of this run."""
    owners = assign_nodes(nodes, hosts)
    unowned = [node for node in nodes if node["ID"] not in owners and _is_down(node)]
    found = []
    for host in (one for one in hosts if one.name in selected):
        own = [node for node in nodes if owners.get(node["ID"]) == host]
        if host.node_id and owners.get(host.node_id, host) != host:
            found.append(f"{host.name} is the same host as {owners[host.node_id].name}: correct its address")
        elif len({node["Status"].get("Addr") for node in own}) > 1 and host.node_id is None:
            found.append(f"{host.name} matches several nodes: {_describe(own)}. {_advise_address(host)}")
        elif host.state == ABSENT and host.error and (own or unowned):
            found.append(
                (
                    f"cannot remove {host.name}: it is unreachable ({host.error}), so its volumes cannot be "
                    "moved. Start it. If it is off for good, set its swarm_node_state to lost"
                )
                + ("" if own else f". {_ALREADY_REMOVED}")
            )
        elif host.state == LOST and not own and unowned:
            found.append(
                f"no node has the name or address of {host.name}, but these are down and not in the "
                f"inventory: {_describe(unowned)}. {_advise_address(host)}. {_ALREADY_REMOVED}"
            )
    return found


def _advise_address(host: InventoryHost) -> str:
    return f"Set swarm_advertise_addr on {host.name} to the address of its node"


def _describe(nodes: Sequence[Json]) -> str:
    return ", ".join(f"{node['Description']['Hostname']} ({node['Status'].get('Addr')})" for node in nodes)


def _is_down(node: Json) -> bool:
    return bool(node["Status"]["State"] != "ready")
