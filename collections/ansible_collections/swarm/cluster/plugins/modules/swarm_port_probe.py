#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""One host's steps in the probe of the ports between hosts."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_port_probe
short_description: (Internal) Run one step of the probe of the ports between hosts
version_added: 0.5.0
description:
  - Finds out whether the swarm's ports are open between new hosts and their peers, or whether all members
    can encrypt. It binds no port and writes no file, so it also runs in check mode.
  - Internal to this collection's roles and playbooks.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  step:
    description:
      - V(plan), on the controller, selects the hosts. V(observe) reports a host's addresses, and starts to
        observe probes.
      - V(assign), on the controller, lists each host's probes and firewall rules. V(send) sends the probes.
      - V(collect) ends the observation. V(judge), on the controller, reports what is blocked.
    type: str
    choices: [plan, observe, assign, send, collect, judge]
    required: true
  job:
    description: The step's input, from earlier steps.
    type: dict
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Collect the probes that have arrived
  swarm.cluster.swarm_port_probe:
    step: collect
    job: "{{ swarm_agent_probe_plan.job }}"
"""

RETURN = r"""
error:
  description: Why the host could not take the step. Its ports then count as not tested.
  returned: if the step was not possible
  type: str
"""

import contextlib
import ipaddress
import json
import os
import re
import socket
import subprocess
from pathlib import Path
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _encryption, _routes
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

MEMBERSHIP = Path("/var/lib/swarm-agent/membership.json")
UFW_CONFIGURATION = Path("/etc/ufw/ufw.conf")


def resolve(text: str, interfaces: dict[str, str]) -> str:
    """Return the IPv4 address for an address, interface or host name, with or without a port; else ""."""
    name = str(text).partition(":")[0]
    with contextlib.suppress(OSError, ValueError):
        address = ipaddress.IPv4Address(interfaces.get(name) or socket.gethostbyname(name))
        return "" if address.is_unspecified or address.is_loopback else str(address)
    return ""


def read_membership() -> dict[str, Any]:
    try:
        return dict(json.loads(MEMBERSHIP.read_bytes()))
    except (OSError, ValueError, TypeError):
        return {}


def query_swarm(module: AnsibleModule) -> dict[str, Any]:
    """Return what only a manager knows."""
    client = _client.Client(_client.Client.of(module).path, timeout=10, patience=0)
    try:
        nodes = client.get("/nodes")
        return {
            "vxlan_port": client.get("/swarm").get("DataPathPort"),
            "nodes": {node["ID"]: node["Status"].get("Addr") or "" for node in nodes},
            "node_states": {
                node["ID"]: [node["Description"].get("Hostname") or node["ID"], node["Status"]["State"]]
                for node in nodes
            },
        }
    except _client.ApiError:
        return {}


def list_tables() -> list[str]:
    # `nft list tables` reads all sets, and an old nft crashes on those of a newer one.
    try:
        done = subprocess.run(  # pylint: disable=ansible-bad-function
            ["nft", "list", "chains"], capture_output=True, text=True, timeout=20, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return []
    return [" ".join(line.split()[1:3]) for line in done.stdout.splitlines() if line.startswith("table ")]


def identify_firewall(tables: list[str]) -> str:
    with contextlib.suppress(OSError):
        if b"ENABLED=yes" in UFW_CONFIGURATION.read_bytes():
            return "ufw"
    if "inet firewalld" in tables or Path("/run/firewalld.pid").exists():
        return "firewalld"
    return "nftables" if "inet filter" in tables else "iptables"


def list_other_tables(tables: list[str]) -> list[str]:
    """The tables that neither iptables, Docker, we nor the identified firewall manage."""
    known = re.compile(
        r"ip6? (filter|nat|mangle|raw|security|docker-\S+)|inet (filter|firewalld)|\S+ swarm\w*"
    )
    return [table for table in tables if not known.fullmatch(table)]


def inspect_host(module: AnsibleModule, job: dict[str, Any]) -> dict[str, Any]:
    """``job`` has the inventory's addresses, unless the host is outside the play."""
    interfaces, stored, tables = _routes.list_addresses(), read_membership(), list_tables()
    desired, desired_data = (resolve(job.get(key) or "", interfaces) for key in ("address", "data_address"))
    member = bool(stored) and not job.get("new")
    address = stored.get("advertise_host", "") if member else desired
    data_address = stored.get("data_addr", "") if member else desired_data or desired
    had = {address, data_address} & set(stored.get("address_devices") or ()) if member else set()
    return {
        "node_id": stored.get("node_id", "") if member else "",
        "address": address,
        "data_address": data_address,
        "sources": sorted({address, data_address, desired, desired_data} - {""}),
        "address_lost": not all(map(_routes.is_local, had)),
        # Stated addresses that the host lacks. They are outdated, mistyped, or behind NAT.
        "foreign": []
        if member
        else sorted({one for one in (address, data_address) if not _routes.is_local(one)}),
        "interfaces": interfaces,
        "routes": _routes.read_routes(),
        "guarded": "inet swarm_guard" in tables or "ip swarm" in tables,
        "firewall": identify_firewall(tables),
        "other_tables": list_other_tables(tables),
        **(query_swarm(module) if member and stored.get("role") == "manager" else {}),
    }


def take_step(module: AnsibleModule, result: dict[str, Any]) -> None:
    step, job = module.params["step"], module.params["job"]
    if step == "observe":
        result["host"] = inspect_host(module, job)
        if job.get("tunnel_port") and result["host"]["node_id"]:
            result["obstacle"] = _encryption.find_obstacle(job["tunnel_port"])
        if not job["observe"] or not (job.get("new") or result["host"]["node_id"]):
            return
    # A Python without ctypes cannot probe, which must not stop the installation.
    from ansible_collections.swarm.cluster.plugins.module_utils import _probe  # noqa: PLC0415

    if step == "observe":
        _probe.start_observer(job["token"], job["tcp_ports"], job["lifetime"])
        result["observing"] = True
    elif step == "send":
        result["probes"] = _probe.send(job["token"], job["sender"], job["source"], job["probes"])
    else:
        result["seen"] = _probe.collect(job["token"])


def main() -> None:
    module = PrivateOptionsModule(
        argument_spec={
            **_client.ARGUMENTS,
            "step": {"required": True, "choices": ["plan", "observe", "assign", "send", "collect", "judge"]},
            "job": {"type": "dict", "required": True},
        },
        supports_check_mode=True,
    )
    os.environ["PATH"] = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    result: dict[str, Any] = {}
    try:
        take_step(module, result)
    except (OSError, ValueError, ImportError) as error:
        result["error"] = str(error)
    module.exit_json(changed=False, **result)


if __name__ == "__main__":
    main()
