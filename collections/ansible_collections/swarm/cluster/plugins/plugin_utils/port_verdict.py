# SPDX-License-Identifier: Apache-2.0
"""Judge the probes of the ports between hosts, and name the rules to add. Pure.

1. A probe that could not be sent or observed proves nothing, and causes a warning.
2. A probe passes if it was connected or observed behind the target's firewall.
3. In check mode, it also passes if it arrived at a firewall that the run would open.
4. Otherwise the new hosts of the pair are refused, or only warned about if the port is optional.
5. The check before a swarm begins to encrypt needs evidence for every node, and otherwise refuses the run.

If the packets do not arrive at an address that the target lacks, the message names that address first. It is
no reason to refuse a host, because 1:1 NAT may lead it there.

A member drops VXLAN packets of non-members before its firewall sees them, so these pass once they arrive. If
that firewall blocks another port, the rules to add include the VXLAN port.
"""

from __future__ import annotations

import ipaddress
import shlex
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils._encryption import OPT_OUT
from ansible_collections.swarm.cluster.plugins.module_utils._shared.port_probe.routes import find_route

Json = dict[str, Any]
MAX_LISTED = 3
CONTAINER_LINKS = ("docker", "br-", "swarm", "veth", "virbr", "lxcbr", "lxdbr", "cni", "podman")
RULES = {
    "ufw": "ufw allow from {source} to any port {ports} proto {protocol}",
    "firewalld": (
        "firewall-cmd --permanent --add-rich-rule='rule family=ipv4 source address={source} "
        "port port={ports} protocol={protocol} accept'"
    ),
    "iptables": "iptables -I INPUT -s {source} -p {protocol} -m multiport --dports {ports} -j ACCEPT",
    "nftables": "nft insert rule inet filter input ip saddr {source} {protocol} dport '{{ {ports} }}' accept",
}


class BlockedProbe(NamedTuple):
    source: str
    source_address: str
    target: str
    target_address: str
    protocol: str
    port: int
    arrived: bool
    optional: str
    unverified_port: int  # the VXLAN port if the target is a member, else 0
    encrypted: bool = False


def judge(planned: Json, observed: Json, sent: Json, collected: Json, *, pending: set[str]) -> Json:
    """Return ``problems`` by new host, and ``warnings``. ``pending``: hosts that check mode would open."""
    hosts = {name: result["host"] for name, result in observed.items() if "host" in result}
    seen = {name: _index(result["seen"]) for name, result in collected.items() if "seen" in result}
    untested = _find_untested(planned, observed, sent, collected)
    blocked, silent = [], set()
    for source, result in sorted(sent.items()):
        probes = result.get("probes", ())
        unverified = {probe["target"]: probe["port"] for probe in probes if probe["point"] == "arrived"}
        for probe in probes:
            target = probe["target"]
            if "error" in probe or target not in seen or probe.get("response") == "connected":
                continue
            accepted, arrived = (
                _find_source(seen[target], point, probe, result["sender"])
                for point in (probe["point"], "arrived")
            )
            if accepted and probe.get("response") == "none":
                silent.add(f"{target} to {source}")
            if not accepted and not (arrived and target in pending):
                address = (
                    arrived or probe.get("source", "").replace("0.0.0.0", "") or hosts[source]["data_address"]
                )
                ends = (source, address, target, probe["address"], probe["protocol"], probe["port"])
                blocked.append(
                    BlockedProbe(
                        *ends, bool(arrived), probe["optional"], unverified.get(target, 0), probe["encrypted"]
                    )
                )
    if planned["tunnels"]:
        return _judge_tunnels(planned, observed, hosts, untested, blocked)
    warnings = [f"the ports of {name} were not fully probed: {why}" for name, why in sorted(untested.items())]
    if missed := [name for name in planned["opening"] if name not in hosts]:
        warnings.append(
            f"no ports were opened on {_shorten(missed)}: run the playbook swarm.cluster.site again when it "
            "is reachable"
        )
    if silent:
        warnings.append(
            f"TCP probes were accepted, but no response came back from {_shorten(sorted(silent))}"
        )
    for feature in sorted({probe.optional for probe in blocked} - {""}):
        text = _describe([probe for probe in blocked if probe.optional == feature], hosts)
        warnings.append(f"{feature} will not work between all hosts. {text}")
    involved: dict[str, list[BlockedProbe]] = {name: [] for name in planned["new"]}
    for one in blocked:
        for name in () if one.optional else involved.keys() & {one.source, one.target}:
            involved[name].append(one)
    return {
        "problems": {name: _describe_problem(probes, hosts) for name, probes in involved.items() if probes},
        "warnings": warnings + warn_of_public_addresses(planned, hosts),
    }


def _describe_problem(probes: list[BlockedProbe], hosts: Json) -> str:
    text = _describe(probes, hosts)
    return f"{text} {OPT_OUT}." if all(probe.encrypted for probe in probes) else text


def _judge_tunnels(
    planned: Json, observed: Json, hosts: Json, untested: dict[str, str], blocked: list[BlockedProbe]
) -> Json:
    """Return a ``refusal`` unless every node can run WireGuard and reach the others."""
    found = [
        f"{name} cannot run WireGuard: {result['obstacle']}."
        for name, result in sorted(observed.items())
        if result.get("obstacle")
    ]
    errors = {name: result["error"] for name, result in observed.items() if "error" in result}
    found += [
        f"{name} could not be checked ({why}). Correct that, or set swarm_agent_probe_ports to false for it."
        for name, why in sorted({**untested, **errors}.items())
        if name in hosts and hosts[name]["node_id"]
    ]
    missed = sorted({*planned["failed_hosts"], *errors}.difference(hosts))
    if unchecked := _describe_unchecked(planned, hosts, missed):
        found.append(unchecked)
    if blocked:
        found.append(_describe(blocked, hosts))
    if not found:
        return {"problems": {}}
    heading = "The swarm cannot encrypt the traffic between its nodes, so no host was upgraded or restarted."
    return {"problems": {}, "refusal": " ".join([heading, *found, OPT_OUT])}


def _describe_unchecked(planned: Json, hosts: Json, missed: list[str]) -> str:
    """Describe the nodes without a checked host. ``missed``: the failed and unreachable hosts."""
    nodes = {node: one for host in hosts.values() for node, one in host.get("node_states", {}).items()}
    exempt = {host["node_id"] for host in hosts.values()} | _list_former(planned, hosts, nodes)
    removing = set(planned["removing"])
    unchecked = [
        name
        for node, (name, _state) in nodes.items()
        if node not in exempt and removing.isdisjoint((node, name))
    ]
    if missed and (unchecked or not nodes):
        return (
            f"{_shorten(missed)} could not be checked. Make it reachable and correct any error above, or set "
            "its swarm_node_state to lost and run swarm.cluster.site."
        )
    if names := sorted(unchecked):
        return (
            f"The node {_shorten(names)} has no present host in the inventory. Add its host, or remove the "
            f"node: run swarm.cluster.scale with --extra-vars cluster_remove={shlex.quote(','.join(names))}."
        )
    return ""


def _list_former(planned: Json, hosts: Json, nodes: Json) -> set[str]:
    """Return the down nodes that come from a restored backup, or have a host's name and address."""
    addresses = {node: address for host in hosts.values() for node, address in host.get("nodes", {}).items()}
    identities = {
        (planned["hostnames"].get(name), address)
        for name, host in hosts.items()
        for address in (*host["interfaces"].values(), *host["sources"])
    }
    return {
        node
        for node, (name, state) in nodes.items()
        if state == "down" and (planned["is_restore"] or (name, addresses.get(node)) in identities)
    }


def _find_untested(planned: Json, observed: Json, sent: Json, collected: Json) -> dict[str, str]:
    untested = {}
    for name in planned["paired"]:
        results = [step[name] for step in (observed, sent, collected) if name in step]
        results += sent.get(name, {}).get("probes", ())
        host = observed.get(name, {}).get("host")
        if error := next((result["error"] for result in results if "error" in result), ""):
            untested[name] = error
        elif observed.get(name, {}).get("observing") and (host["address_lost"] or not host["address"]):
            untested[name] = "its address in the swarm is not a usable IPv4 address"
    return untested


def _index(seen: list[list[Any]]) -> dict[tuple[Any, ...], str]:
    """Map what identifies a probe to its source address. NAT may change either address or port."""
    return {
        (point, protocol, port, key): address
        for point, protocol, port, address, number in seen
        for key in (address, number)
    }


def _find_source(seen: dict[tuple[Any, ...], str], point: str, probe: Json, sender: int) -> str:
    keys = (probe["source"], probe["source_port"]) if probe["protocol"] == "tcp" else (sender,)
    found = (seen.get((point, probe["protocol"], probe["port"], key)) for key in keys)
    return next(filter(None, found), "")


def _describe(probes: list[BlockedProbe], hosts: Json) -> str:
    by_pair: dict[tuple[str, str, bool], list[BlockedProbe]] = {}
    for probe in probes:
        by_pair.setdefault((probe.target, probe.source, probe.arrived), []).append(probe)
    texts = [_describe_pair(group, hosts) for _pair, group in sorted(by_pair.items())[:MAX_LISTED]]
    if rest := [f"{source} to {target}" for target, source, _arrived in sorted(by_pair)[MAX_LISTED:]]:
        texts.append(f"Ports are also blocked from {_shorten(rest)}.")
    return " ".join(texts)


def _describe_pair(probes: list[BlockedProbe], hosts: Json) -> str:
    first = probes[0]
    ports = ", ".join(f"{probe.port}/{probe.protocol}" for probe in probes)
    sources = " and ".join(sorted({probe.source_address for probe in probes}))
    targets = " and ".join(sorted({probe.target_address for probe in probes}))
    pair = f"{first.source} ({sources}) cannot reach {first.target} ({targets}) on {ports}"
    target = hosts[first.target]
    foreign = sorted({probe.target_address for probe in probes}.intersection(target["foreign"]))
    if foreign and not first.arrived:
        own = [one for name, one in target["interfaces"].items() if not name.startswith(CONTAINER_LINKS)]
        return (
            f"{pair}: {first.target} does not have the address {' or '.join(foreign)} (it has "
            f"{_shorten([one for one in own if not one.startswith('127.')]) or 'none'}). Correct "
            "swarm_advertise_addr or swarm_data_path_addr, or add --flush-cache if the address comes from "
            "cached facts. If the provider forwards that address to the host (1:1 NAT), allow the ports in "
            "its firewall instead."
        )
    if not first.arrived:
        return (
            f"{pair}: the packets do not arrive. Allow them in the cloud firewall or security group, and "
            f"check the routes and outgoing rules of {first.source}."
        )
    firewall = target["firewall"]
    commands = "; ".join(_build_rules(firewall, probes))
    rest = {
        "ufw": "or set swarm_agent_open_ports to true",
        "firewalld": "with --zone unless the default zone applies, or set swarm_agent_open_ports to true",
    }.get(firewall, "and save the rules for the next boot")
    text = f"{pair}: the firewall of {first.target} blocks them. Run `{commands}` there, {rest}."
    if tables := target["other_tables"]:
        text += f" Each nftables table must accept them, so also check {_shorten(tables)} (nft list ruleset)."
    return text


def _build_rules(firewall: str, probes: list[BlockedProbe]) -> Iterator[str]:
    grouped: dict[tuple[str, str], list[str]] = {}
    for probe in probes:
        grouped.setdefault((probe.source_address, probe.protocol), []).append(str(probe.port))
    if last := next((probe for probe in reversed(probes) if probe.unverified_port), None):
        grouped.setdefault((last.source_address, "udp"), []).append(str(last.unverified_port))
    for (source, protocol), ports in grouped.items():
        for listed in ports if firewall == "firewalld" else [",".join(ports)]:
            yield RULES[firewall].format(source=source, protocol=protocol, ports=listed)
    if firewall == "firewalld":
        yield "firewall-cmd --reload"


def _shorten(items: list[str]) -> str:
    more = f" and {len(items) - MAX_LISTED} more" if len(items) > MAX_LISTED else ""
    return ", ".join(items[:MAX_LISTED]) + more


def warn_of_public_addresses(planned: Json, hosts: Json) -> list[str]:
    """Name the new hosts that would use a public address but share a private network with a peer."""
    new, found = set(planned["new"]), {}
    for pair in planned["pairs"]:
        for name, peer in (pair, pair[::-1]) if hosts.keys() >= set(pair) else ():
            host = hosts[name]
            public = [one for one in (host["address"], host["data_address"]) if one and _is_public(one)]
            shared = name in new and public and _find_private(hosts[peer], host)
            if shared and (private := _find_private(host, hosts[peer])):
                found[name] = f"{name} ({public[0]} instead of {private})"
    warning = (
        f"the swarm would use the public address of {_shorten(sorted(found.values()))}, although the hosts "
        "share a private network. To use that, set swarm_advertise_addr, and swarm_data_path_addr if it is "
        "set, to the private address or its interface. After a host has joined, that needs the playbook "
        "swarm.cluster.readdress"
    )
    return [warning] if found else []


def _is_public(address: str) -> bool:
    return ipaddress.IPv4Address(address).is_global


def _list_private(interfaces: dict[str, str]) -> Iterable[str]:
    for name, text in sorted(interfaces.items()):
        address = ipaddress.IPv4Address(text)
        special = address.is_loopback or address.is_link_local or name.startswith(CONTAINER_LINKS)
        if not (address.is_global or special):
            yield text


def _find_private(host: Json, peer: Json) -> str:
    """Return a private address of ``host`` to which ``peer`` has a route other than its default route."""
    for address in _list_private(host["interfaces"]):
        network, interface = find_route(peer["routes"], address)
        routed = network not in ("", "0.0.0.0/0") and not interface.startswith(CONTAINER_LINKS)
        if routed and address not in peer["interfaces"].values():
            return address
    return ""
