"""A Compose service's published ports, and the labels for their addresses, which Docker's spec lacks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from swarm_agent.core.objects.labels.port_addresses import (
    DEFAULT_LABEL,
    LABEL,
    PortSelector,
    build_table,
    format_table,
    parse_entries,
    parse_subnet,
)
from swarm_agent.core.objects.ports import map_addresses
from swarm_agent.core.objects.spec.driver_options import BINDING_OPTION
from swarm_agent.core.objects.spec.specs import PortConfig, ServiceSpec
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.names import DEFAULT_NETWORK, StackNames

_WILDCARDS = {"", "0.0.0.0/0", "::/0"}


class _Binding(NamedTuple):
    port: PortConfig
    address: str  # as written
    subnet: str


def read_ports(
    given: ComposeFields, names: StackNames, own_labels: Mapping[str, str], service: str
) -> tuple[tuple[PortConfig, ...], dict[str, str]]:
    """Return the ports, and labels that take precedence over the service's own."""
    default = _find_default_address(given, names)
    groups: dict[PortSelector, list[_Binding]] = {}
    for item in given.entries("ports").values():
        binding = _read_binding(item, default)
        groups.setdefault(PortSelector.of(binding.port), []).append(binding)
    ports = [port for selector, group in groups.items() for port in _merge(given, selector, group)]
    ports.sort(key=lambda p: (p.target_port or 0, p.published_port or 0, p.protocol, p.publish_mode))
    deployed = given.reading.sources.deployed.get(service)
    return tuple(ports), _build_labels(groups, own_labels, _list_openable(deployed, own_labels))


def _list_openable(deployed: ServiceSpec | None, own: Mapping[str, str]) -> set[PortSelector]:
    """Return the ports for which a stated 0.0.0.0 goes into the label, because the leader needs it there.

    Those are the ports that have an address now, and get none from the file's own labels.
    """
    if deployed is None or DEFAULT_LABEL in own:
        return set()
    try:
        labelled = build_table(parse_entries(own[LABEL])) if LABEL in own else {}
    except ValueError:  # validation reports it
        return set()
    return {port for port, subnets in map_addresses(deployed).items() if subnets and port not in labelled}


def _find_default_address(given: ComposeFields, names: StackNames) -> str:
    """Return the address that one of the service's networks sets for ports without their own."""
    for name in sorted(given.entries("networks")) or [DEFAULT_NETWORK]:
        declared = names.declared["networks"].get(name)
        if declared and (address := (declared.fields.labels("driver_opts") or {}).get(BINDING_OPTION)):
            return address
    return ""


def _read_binding(item: ComposeFields, default: str) -> _Binding:
    published = item.text("published")
    if published is not None and not (published.isdecimal() and len(published) <= 20):
        item.error(
            "published",
            f"{published!r} is not a valid port. A range of published ports must be as long as the "
            "range of target ports",
        )
        published = None
    port = PortConfig(
        name=item.text("name"),
        protocol=(item.text("protocol") or "tcp").lower(),
        target_port=item.whole("target"),
        published_port=int(published) if published else None,
        publish_mode=(item.text("mode") or "ingress").lower(),
    )
    address, subnet = item.text("host_ip") or default, ""
    try:
        subnet = address and parse_subnet(address)
    except ValueError as err:
        item.error("host_ip", str(err))
    _ = "app_protocol" in item  # a remark for other tools
    item.finish()
    return _Binding(port, address, subnet)


def _merge(given: ComposeFields, selector: PortSelector, group: list[_Binding]) -> list[PortConfig]:
    """Return one port for the entries that differ only in their addresses."""
    subnets = {one.subnet for one in group}
    specific = subnets - _WILDCARDS
    differ = len({(one.port.target_port, one.port.publish_mode) for one in group}) > 1
    if not specific and (differ or selector.is_automatic):
        return [one.port for one in group]  # validation rejects a repeated number
    if differ:
        given.error(
            "ports",
            f"{selector} is published at several addresses, which must all have the same target and mode",
        )
    elif any(subnets & {"", "::/0" if ":" in one else "0.0.0.0/0"} for one in specific):
        given.error(
            "ports",
            f"{selector} is published both at all addresses and at {min(specific)}: remove one entry, "
            "or replace the ports of an earlier file with `ports: !override`",
        )
    return [group[0].port]


def _build_labels(
    groups: Mapping[PortSelector, list[_Binding]], own: Mapping[str, str], openable: set[PortSelector]
) -> dict[str, str]:
    subnets = {selector: {one.subnet for one in group} for selector, group in groups.items()}
    private = {selector: found - {""} for selector, found in subnets.items() if found - _WILDCARDS}
    opened = {port: _WILDCARDS - {""} for port in openable - private.keys() if any(subnets.get(port, ()))}
    if not private and not opened:
        return {}
    # If all ports have the same IPv4 addresses, one label is enough.
    shared, *others = {", ".join(sorted(one.address for one in group)) for group in groups.values()}
    is_uniform = not others and not opened and ":" not in shared
    if is_uniform and LABEL not in own and own.get(DEFAULT_LABEL, shared) == shared:
        return {DEFAULT_LABEL: shared}
    return {LABEL: ", ".join(filter(None, (format_table(private | opened), own.get(LABEL))))}
