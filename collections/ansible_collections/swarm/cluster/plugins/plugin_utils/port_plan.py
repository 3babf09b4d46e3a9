# SPDX-License-Identifier: Apache-2.0
"""Decide which hosts probe each other's ports, and which firewall rules they get. Pure.

1. A new host is paired with every manager and with the next three workers of the inventory, so the number of
   pairs grows with the number of hosts, not with its square.
2. Hosts that have turned the probe off, or have failed in this run, are in no pair.
3. A host outside the play takes part only if it is a member. A host of the play runs its steps.
4. Firewalls are opened to every host of the inventory and every node of the swarm. Outside the play they
   change only if a host is new or has moved. Rules are removed only if the address of every host and node
   is known.
5. Before a swarm begins to encrypt, its members probe only WireGuard's port, but each with every other.
6. Otherwise, and unless a firewall changes, one manager passes the steps to the running members' agents.
"""

from __future__ import annotations

import bisect
import itertools
from typing import Any

Json = dict[str, Any]
PROBE = "swarm_agent_probe_ports"
OPEN = "swarm_agent_open_ports"
VXLAN = "swarm_data_path_port"
WIREGUARD = "swarm_agent_wireguard_port"
WORKERS_PER_HOST = 3


def is_new(facts: Json) -> bool:
    """Whether a host is about to join. A stopped member is recognised by its stored state."""
    state = facts["swarm"]["state"]
    return bool(state == "inactive" or (state == "absent" and not facts["stored"]["node_id"]))


def choose_pairs(new: list[str], managers: list[str], workers: list[str]) -> list[tuple[str, str]]:
    position = {host: index for index, host in enumerate(workers)}
    pairs = set()
    for number, host in enumerate(new):
        first = position.get(host, number * WORKERS_PER_HOST) + 1
        following = [workers[(first + step) % len(workers)] for step in range(WORKERS_PER_HOST) if workers]
        pairs |= {(min(host, peer), max(host, peer)) for peer in managers + following if peer != host}
    return sorted(pairs)


def plan(
    groups: Json,
    playing: list[str],
    new: list[str],
    enabled: Json,
    ports: list[Json],
    *,
    moved: bool = False,
    tunnels: bool = False,
    relay: Json | None = None,
) -> Json:
    """Select the hosts to visit. ``groups`` lack failed hosts; ``enabled`` lists hosts by variable.

    ``relay``: a ``manager`` that can pass steps on, and the IDs of the ready ``nodes`` by host.
    """
    probing = set(enabled[PROBE])
    managers, workers = (
        [host for host in groups[name] if host in probing] for name in ("managers", "workers")
    )
    pairs = choose_pairs([host for host in new if host in probing], managers, workers)
    if tunnels:
        pairs = list(itertools.combinations(sorted({*managers, *workers}), 2))
    paired = {host for pair in pairs for host in pair}
    opening = set(enabled[OPEN]) if new or moved or tunnels else set(enabled[OPEN]).intersection(playing)
    visited = {*groups["managers"], *groups["workers"]} if opening or tunnels else paired
    relayed = {}
    if relay and relay["manager"] in (*groups["managers"], *groups["workers"]) and not (opening or tunnels):
        relayed = {
            host: node for host, node in relay["nodes"].items() if host in paired - {relay["manager"], *new}
        }
        visited = paired.difference(relayed).union([relay["manager"]] if relayed else [])
    delegates = {host: [host] for host in playing if host in visited}
    runners = list(delegates)
    for number, host in enumerate(sorted(visited.difference(playing))):
        delegates[runners[number % len(runners)]].append(host)
    return {
        "delegates": delegates,
        "relay": {"manager": relay["manager"], "nodes": relayed} if relay and relayed else {},
        "new": new,
        "tunnels": tunnels,
        "managers": managers,
        "pairs": [list(pair) for pair in pairs],
        "paired": dict.fromkeys(paired, True),
        "opening": sorted(opening),
        "enabled": enabled,
        "ports": [{**port, "number": int(port["number"])} for port in ports if "to" in port],
    }


def assign(planned: Json, observed: Json, *, complete: bool) -> Json:
    """List each host's probes and rules. ``observed``: results by host. ``complete``: no host has failed."""
    hosts = {name: result["host"] for name, result in observed.items() if "host" in result}
    running = next((host["vxlan_port"] for host in hosts.values() if host.get("vxlan_port")), None)
    ports = [
        {**port, "number": running} if running and port["variable"] == VXLAN else port
        for port in planned["ports"]
    ]
    enabled = {name: set(names) for name, names in planned["enabled"].items()}
    usable = {
        name
        for name, host in hosts.items()
        if observed[name].get("observing") and host["address"] and not host["address_lost"]
    }
    names = sorted(usable)
    probed = [port for port in ports if not planned["tunnels"] or port["variable"] == WIREGUARD]
    sends: Json = {}
    for pair in planned["pairs"]:
        for source, target in (pair, pair[::-1]) if usable.issuperset(pair) else ():
            job = {"sender": bisect.bisect_left(names, source), "source": hosts[source]["data_address"]}
            sends.setdefault(source, {**job, "probes": []})["probes"] += [
                _build_probe(port, hosts[source], target, hosts[target])
                for port in probed
                if _applies(port, source, target, planned["managers"], enabled)
            ]
    opening = hosts.keys() & set(planned["opening"])
    return {
        "sends": sends,
        "observers": {name: True for name, result in observed.items() if result.get("observing")},
        "openings": {
            name: [f"{port['number']}/{port['protocol']}" for port in ports if _is_used(port, name, enabled)]
            for name in opening
            if hosts[name]["node_id"] or name in planned["delegates"]
        },
        **_list_sources(hosts, complete=complete and len(hosts) == len(observed)),
    }


def relax_wireguard(ports: list[Json]) -> list[Json]:
    """Return the ports of a swarm that has opted out of encryption."""
    optional = {"optional_for": "encrypted networks"}
    return [{**port, **optional} if port["variable"] == WIREGUARD else port for port in ports]


def _is_used(port: Json, host: str, enabled: dict[str, set[str]]) -> bool:
    return "only_with" not in port or host in enabled[port["only_with"]]


def _applies(port: Json, source: str, target: str, managers: list[str], enabled: dict[str, set[str]]) -> bool:
    ends = ((source, port["from"]), (target, port["to"]))
    return all(_is_used(port, host, enabled) and (role == "nodes" or host in managers) for host, role in ends)


def _build_probe(port: Json, source: Json, name: str, target: Json) -> Json:
    vxlan = port["variable"] == VXLAN
    return {
        "target": name,
        "address": target["data_address" if port.get("data_path") else "address"],
        "protocol": port["protocol"],
        "port": port["number"],
        "optional": port.get("optional_for", ""),
        "encrypted": port["variable"] == WIREGUARD,
        # A member's own rules let only the kernel send to this port, and drop packets of non-members.
        "tunnel": vxlan and source["guarded"],
        "point": "arrived" if vxlan and target["guarded"] else "accepted",
    }


def _list_sources(hosts: Json, *, complete: bool) -> Json:
    nodes = {node: address for host in hosts.values() for node, address in host.get("nodes", {}).items()}
    known = {host["node_id"] for host in hosts.values()}
    strangers = [address for node, address in nodes.items() if node not in known]
    sources = {address for host in hosts.values() for address in host["sources"]}
    return {
        "sources": sorted(sources.union(strangers) - {"", "0.0.0.0"}),
        "exclusive": complete and bool(nodes) and not strangers,
    }
