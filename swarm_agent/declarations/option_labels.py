"""The labels that carry ``publish[].host_ip`` and ``secret_env``, which Docker's spec lacks. Pure."""

from __future__ import annotations

import ipaddress
import re

from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels import port_addresses, secret_env
from swarm_agent.declarations.options import PortOption, ServiceSettings
from swarm_agent.shared.assignments import FieldAssignment, get_field
from swarm_agent.shared.option_values import Invalid, text_map

PORT_ADDRESSES = port_addresses.LABEL
SECRET_ENV = secret_env.LABEL
OPTION_LABELS = (PORT_ADDRESSES, SECRET_ENV)


def merge_ports(publish: list[PortOption]) -> list[PortOption]:
    """Return one port for the entries that differ only in their addresses."""
    seen: dict[str, PortOption] = {}
    merged = []
    for index, port in enumerate(publish):
        first = seen.setdefault(_format_port(port), port)
        if first is port or not (first.host_ip or port.host_ip):
            merged.append(port)
        elif not (first.host_ip and port.host_ip) or (first.target_port, first.mode) != (
            port.target_port,
            port.mode,
        ):
            raise Invalid(
                f"publish[{index}]",
                "several entries for one port must each have a host_ip, and must have the same target "
                "and mode",
            )
    return merged


def add_labels(found: list[FieldAssignment], options: ServiceSettings, before: Json) -> list[FieldAssignment]:
    """Add both labels to the assignments. Without its option, a label keeps its value."""
    stated: Json = next((one.value for one in found if one.path == ("Labels",)), {})
    if SECRET_ENV in stated:
        raise Invalid("labels", f"cannot have {SECRET_ENV}: use the option secret_env")
    stored = before.get("Labels") or {}
    addresses = _format_addresses(options.publish, stated.get(PORT_ADDRESSES), stored.get(PORT_ADDRESSES))
    found = _assign_label(found, PORT_ADDRESSES, addresses, before)
    variables = _format_variables(options.secret_env, stored.get(SECRET_ENV))
    return _assign_label(found, SECRET_ENV, variables, before)


def _assign_label(
    found: list[FieldAssignment], name: str, value: str | None, before: Json
) -> list[FieldAssignment]:
    labels = next((one for one in found if one.path == ("Labels",)), None)
    if labels and value:
        return [
            FieldAssignment(one.path, {**one.value, name: value}) if one is labels else one for one in found
        ]
    is_stored = (get_field(before, ("Labels", name)) or None) == (value or None)
    return found if labels or is_stored else [*found, FieldAssignment(("Labels", name), value)]


def _format_addresses(publish: list[PortOption] | None, stated: str | None, stored: str | None) -> str | None:
    if publish is None:
        return stated or stored
    entries = {_format_entry(one, index) for index, one in enumerate(publish) if one.host_ip is not None}
    return ", ".join(filter(None, (*sorted(entries), stated))) or None


def _format_port(port: PortOption) -> str:
    number = port.published_port or f":{port.target_port}"
    return f"{number}/{port.protocol}"


def _format_entry(port: PortOption, index: int) -> str:
    address = (port.host_ip or "").strip("[]")
    try:
        ipaddress.ip_network(address)
    except ValueError:
        problem = f"{address!r:.80} is not an IP address or subnet"
        raise Invalid(f"publish[{index}].host_ip", problem) from None
    return f"[{address}]:{_format_port(port)}" if ":" in address else f"{address}:{_format_port(port)}"


def _format_variables(variables: Json | None, stored: str | None) -> str | None:
    if variables is None:
        return stored
    entries = sorted(map("=".join, text_map(variables, "secret_env").items()))
    if any(re.search("[,\n]", entry) or entry.count("=") > 1 for entry in entries):
        raise Invalid("secret_env", "must map the names of variables to the names of secrets")
    # Another spelling is no change, which would run a job again.
    is_same = entries == sorted(filter(None, re.split("[,\n]", (stored or "").replace(" ", ""))))
    return stored if is_same else ", ".join(entries) or None
