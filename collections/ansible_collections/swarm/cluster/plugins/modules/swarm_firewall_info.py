#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""List the published ports that would close if they obeyed the host's firewall."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_firewall_info
short_description: (Internal) List the published ports that the host's firewall would close
version_added: 0.13.0
description:
  - With O(sockets), it lists the published ports of swarms, and must run on a manager.
  - With O(published), it compares those ports with the rules of this host's ufw or firewalld.
  - Internal to this collection's roles and playbooks.
extends_documentation_fragment:
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: none
  idempotent:
    support: full
  action_group:
    support: none
    membership: []
options:
  sockets:
    description: The API sockets of the swarms. That of the engine stands for Docker Swarm.
    type: list
    elements: path
  published:
    description: The result RV(published) of a manager.
    type: list
    elements: dict
  node_ids:
    description: The host's ids in those swarms.
    type: list
    elements: str
    default: []
  accepted:
    description: Ports that may close, such as V(5432), V(53/udp) or V(8000-8010/tcp).
    type: list
    elements: str
    default: []
  ipv6:
    description: Whether the host serves published ports at its IPv6 addresses.
    type: bool
    default: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: List the published ports
  swarm.cluster.swarm_firewall_info:
    sockets: [/run/swarm-agent/docker.sock]
  register: listed

- name: Find those that would close
  swarm.cluster.swarm_firewall_info:
    published: "{{ listed.published }}"
"""

RETURN = r"""
published:
  description: The ports that other hosts can reach, each with its service, and with its node in host mode.
  returned: with O(sockets)
  type: list
  elements: dict
ports:
  description: The ports that would close for some or all clients, except the accepted ones.
  returned: with O(published)
  type: list
  elements: str
lines:
  description: The same as text, with the commands that open them.
  returned: with O(published)
  type: list
  elements: str
"""

import functools
import ipaddress
import os
import re
from collections.abc import Iterator
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import (
    _client,
    _commands,
    _firewalls,
)
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared import firewall_rules

Json = dict[str, Any]
_PORTS = re.compile(r"(\d{1,5})(?:-(\d{1,5}))?(?:/(tcp|udp|sctp))?")


def list_published(client: _client.Client) -> Iterator[Json]:
    services = {service["ID"]: service for service in client.get("/services")}
    found = [
        (service, port, "")
        for service in services.values()
        for port in (service.get("Endpoint") or {}).get("Ports") or ()
        if port.get("PublishMode") != "host"
    ]
    found += (
        (services[task["ServiceID"]], port, task["NodeID"])
        for task in client.get("/tasks", {"filters": {"desired-state": {"running": True}}})
        for port in (task["Status"].get("PortStatus") or {}).get("Ports") or ()
        if task.get("ServiceID") in services
    )
    for service, port, node_id in found:
        protocol, number = port.get("Protocol") or "tcp", port.get("PublishedPort")
        if number and not is_local(service["Spec"].get("Labels") or {}, protocol, port):
            yield {"service": service["Spec"]["Name"], "protocol": protocol, "port": number, "node": node_id}


def is_local(labels: dict[str, str], protocol: str, port: Json) -> bool:
    """Whether the service's labels publish the port on loopback addresses only."""
    own = []
    for entry in labels.get("swarm-agent.publish.port-addresses", "").split(","):
        address, _colon, ports = entry.strip().rpartition(":")
        is_automatic = address.endswith(":")
        if address and (protocol, port.get("TargetPort" if is_automatic else "PublishedPort")) in parse(
            ports
        ):
            own.append(address.rstrip(":").strip("[]"))
    subnets = own or labels.get("swarm-agent.publish.addresses", "").replace(",", " ").split()
    return bool(subnets) and all(ipaddress.ip_network(one.strip("[]")).is_loopback for one in subnets)


def parse(text: str) -> set[tuple[str, int]]:
    match = _PORTS.fullmatch(text)
    if not match or not 0 < int(match[1]) <= int(match[2] or match[1]) <= firewall_rules.LAST_PORT:
        raise ValueError(f"{text!r} is not a port such as 5432, 53/udp or 8000-8010/tcp")
    return {(match[3] or "tcp", number) for number in range(int(match[1]), int(match[2] or match[1]) + 1)}


def run(line: str) -> str:
    done = _commands.run(line.split())
    if done.returncode:
        raise OSError(f"{line} failed: {(done.stderr or done.stdout).strip()[-200:]}")
    return str(done.stdout)


def find_closing(params: Json, firewalls: list[firewall_rules.Firewall]) -> Json:
    accepted = {port for text in params["accepted"] for port in parse(text)}
    by_service: dict[str, set[tuple[str, int]]] = {}
    for one in params["published"]:
        if one["node"] in ("", *params["node_ids"]):
            by_service.setdefault(one["service"], set()).add((one["protocol"], int(one["port"])))
    ports, lines = [], []
    for listed in firewalls:
        firewall = listed._replace(has_ipv6=listed.has_ipv6 and params["ipv6"])
        for service, keys in sorted(by_service.items()):
            for closed in firewall_rules.find_closed(firewall, keys - accepted):
                ports.append(closed.ports)
                lines.append(f"service {service}: {firewall_rules.describe(firewall, closed)}")
                lines.append(f"  to open it to one address or subnet: {closed.narrow_command}")
                lines += [f"  to open it to everyone: {closed.command}"] if closed.command else []
    return {"ports": ports, "lines": lines}


def main() -> None:
    module = PrivateOptionsModule(
        argument_spec={
            "sockets": {"type": "list", "elements": "path"},
            "published": {"type": "list", "elements": "dict"},
            "node_ids": {"type": "list", "elements": "str", "default": []},
            "accepted": {"type": "list", "elements": "str", "default": []},
            "ipv6": {"type": "bool", "default": True},
        },
        mutually_exclusive=[("sockets", "published")],
        required_one_of=[("sockets", "published")],
        supports_check_mode=True,
    )
    os.environ["PATH"] = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    try:
        if module.params["sockets"] is not None:
            clients = (_client.Client(path) for path in module.params["sockets"])
            result = {"published": [port for client in clients for port in list_published(client)]}
        else:
            cached = functools.cache(run)
            firewalls = [firewall_rules.read_firewall(name, cached) for name in _firewalls.list_active()]
            result = find_closing(module.params, firewalls)
    except (ApiError, OSError, ValueError) as error:
        module.fail_json(msg=f"cannot check the published ports: {error}")
    module.exit_json(changed=False, **result)


if __name__ == "__main__":
    main()
