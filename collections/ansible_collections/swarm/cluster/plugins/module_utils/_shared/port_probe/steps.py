# SPDX-License-Identifier: Apache-2.0
"""One host's steps in a probe. As a program, it reads a job as JSON, and writes the result."""

from __future__ import annotations

import contextlib
import ipaddress
import json
import os
import re
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

from . import routes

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


def inspect_host(job: dict[str, Any]) -> dict[str, Any]:
    """``job`` has the inventory's addresses, unless the host is outside the play."""
    interfaces, stored, tables = routes.list_addresses(), read_membership(), list_tables()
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
        "address_lost": not all(map(routes.is_local, had)),
        # Stated addresses that the host lacks. They are outdated, mistyped, or behind NAT.
        "foreign": []
        if member
        else sorted({one for one in (address, data_address) if not routes.is_local(one)}),
        "interfaces": interfaces,
        "routes": routes.read_routes(),
        "guarded": "inet swarm_guard" in tables or "ip swarm" in tables,
        "firewall": identify_firewall(tables),
        "other_tables": list_other_tables(tables),
    }


def take_step(job: dict[str, Any]) -> dict[str, Any]:
    """Return the step's result, which has an ``error`` if the step was not possible."""
    os.environ["PATH"] = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    result: dict[str, Any] = {}
    try:
        if job["step"] == "observe":
            result["host"] = inspect_host(job)
            if not job["observe"] or not (job.get("new") or result["host"]["node_id"]):
                return result
        # A Python without ctypes cannot probe, which must not stop the installation.
        from . import packets  # noqa: PLC0415

        if job["step"] == "observe":
            packets.start_observer(job["token"], job["tcp_ports"], job["lifetime"])
            result["observing"] = True
        elif job["step"] == "send":
            result["probes"] = packets.send(job["token"], job["sender"], job["source"], job["probes"])
        else:
            result["seen"] = packets.collect(job["token"])
    except (OSError, ValueError, ImportError) as error:
        result["error"] = str(error)
    return result


if __name__ == "__main__":
    json.dump(take_step(json.load(sys.stdin)), sys.stdout)
