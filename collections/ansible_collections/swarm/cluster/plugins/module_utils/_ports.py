# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: decide whether the agent's ports are free and open."""

from __future__ import annotations

import ipaddress
import re
import struct
from typing import Any

DEFAULT_METRICS_ADDR = "127.0.0.1:9323"
FALLBACK_METRICS_ADDR = "127.0.0.1:9324"
_WILDCARDS = {"", "0.0.0.0", "::"}


def decode_address(text: str) -> str:
    """``HOST:PORT`` for an address in /proc/net/tcp, which has 32-bit words in the host's byte order."""
    host, port = text.split(":")
    packed = b"".join(struct.pack("=I", int(word, 16)) for word in re.findall(".{8}", host))
    address = ipaddress.ip_address(packed)
    return f"{getattr(address, 'ipv4_mapped', None) or address}:{int(port, 16)}"


def parse_port(address: str) -> int:
    """The port of ``HOST:PORT``; 0 if there is none."""
    port = address.rpartition(":")[2]
    return int(port) if port.isdecimal() else 0


def overlap(first: str, second: str) -> bool:
    """Whether a listener at one address keeps a listener at the other from starting."""
    hosts = {one.rpartition(":")[0].strip("[]").replace("localhost", "127.0.0.1") for one in (first, second)}
    return parse_port(first) == parse_port(second) != 0 and (len(hosts) == 1 or bool(hosts & _WILDCARDS))


def plan_metrics(desired: str, engine: str, listeners: list[dict[str, Any]]) -> dict[str, Any]:
    """Choose the agent's metrics address. ``engine``: the engine's, or "". Only the default yields to it."""
    yields = desired == DEFAULT_METRICS_ADDR and overlap(desired, engine)
    address = FALLBACK_METRICS_ADDR if yields else desired
    return {
        "address": address,
        "conflicts_with_engine": overlap(address, engine),
        "blocks_engine": any(one["own"] and overlap(one["address"], engine) for one in listeners),
        "users": [one for one in listeners if not one["own"] and overlap(one["address"], address)],
    }


def find_closed_ports(ufw_status: str, ports: list[str]) -> list[str]:
    """Those of ``ports`` (``2377/tcp``) that no rule in ``ufw status verbose`` opens to any source."""
    if not re.search(r"(deny|reject) \(incoming\)", ufw_status):
        return []
    targets = re.findall(r"^(.*?) +(?:ALLOW|LIMIT) IN", ufw_status, re.MULTILINE)
    return [port for port in ports if not any(_covers(target, port) for target in targets)]


def _covers(target: str, port: str) -> bool:
    number, protocol = port.split("/")
    if re.search("/(tcp|udp)", target) and f"/{protocol}" not in target:
        return False
    listed = re.search(r"(?:^| )(\d+(?:[,:]\d+)*)(?:/tcp|/udp| |$)", target)
    if listed is None:
        return True
    ranges = [part.split(":") for part in listed[1].split(",")]
    return any(int(ends[0]) <= int(number) <= int(ends[-1]) for ends in ranges)
