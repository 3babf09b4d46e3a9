# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the label that carries C(publish[].host_ip), which Docker's spec lacks."""

from __future__ import annotations

import ipaddress
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._compare import Assignment
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid

LABEL = "swarm-agent.publish.port-addresses"


def merge_ports(publish: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return one port for the entries that differ only in their addresses."""
    seen: dict[str, dict[str, Any]] = {}
    merged = []
    for index, port in enumerate(publish):
        first = seen.setdefault(_format_port(port), port)
        has_address = [bool(one.get("host_ip")) for one in (first, port)]
        if first is port or not any(has_address):
            merged.append(port)
        elif not all(has_address) or any(first[key] != port[key] for key in ("target_port", "mode")):
            raise Invalid(
                f"publish[{index}]",
                "several entries for one port must each have a host_ip, and must have the same target "
                "and mode",
            )
    return merged


def assign_label(
    found: list[Assignment], publish: list[dict[str, Any]] | None, before: dict[str, Any]
) -> list[Assignment]:
    """Add the label to the assignments. Without ``publish``, the ports keep their addresses."""
    labels = next((one for one in found if one.path == ("Labels",)), None)
    stated = labels.value.get(LABEL) if labels else None
    if publish is None:
        value = stated or (before.get("Labels") or {}).get(LABEL)
    else:
        entries = {_format_entry(one, i) for i, one in enumerate(publish) if one.get("host_ip") is not None}
        value = ", ".join(filter(None, (*sorted(entries), stated))) or None
    if labels and value:
        return [Assignment(one.path, {**one.value, LABEL: value}) if one is labels else one for one in found]
    own = Assignment(("Labels", LABEL), value)
    return found if labels or own.holds(before) else [*found, own]


def _format_port(port: dict[str, Any]) -> str:
    number = port["published_port"] or f":{port['target_port']}"
    return f"{number}/{port['protocol']}"


def _format_entry(port: dict[str, Any], index: int) -> str:
    address = port["host_ip"].strip("[]")
    try:
        ipaddress.ip_network(address)
    except ValueError:
        raise Invalid(f"publish[{index}].host_ip", f"{address!r} is not an IP address or subnet") from None
    return f"[{address}]:{_format_port(port)}" if ":" in address else f"{address}:{_format_port(port)}"
