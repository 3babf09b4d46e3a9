"""The label that gives single published ports their own host addresses.

Its entries follow Compose: ``127.0.0.1:8081``, ``[::1]:5000-5009/udp``, and ``127.0.0.1::80`` for the port
that has the target 80 and no published number.
"""

from __future__ import annotations

import ipaddress
import itertools
import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import PortConfig

LABEL = "swarm-agent.publish.port-addresses"
DEFAULT_LABEL = "swarm-agent.publish.addresses"  # for the ports that LABEL does not name
ALLOW_LABEL = "swarm-agent.publish.allow"  # the clients of all ports
MAX_BINDINGS = 50_000  # pairs of an address and a port
_ENTRY = re.compile(
    r"(?P<address>\[[^\]]+\]|[^:]+):(?P<automatic>:?)(?P<first>[0-9]{1,5})(?:-(?P<last>[0-9]{1,5}))?"
    r"(?:/(?P<protocol>tcp|udp|sctp))?"
)


class PortSelector(NamedTuple):
    """A port of a spec. ``number`` is the published one, or the target if that is chosen automatically."""

    protocol: str
    is_automatic: bool
    number: int

    @classmethod
    def of(cls, port: PortConfig) -> PortSelector:
        number = port.published_port or port.target_port or 0
        return cls(defaults.protocol(port), not port.published_port, number)

    def __str__(self) -> str:
        return f"{'the automatic port for' if self.is_automatic else 'port'} {self.number}/{self.protocol}"


class AddressEntry(NamedTuple):
    subnet: str
    protocol: str
    is_automatic: bool
    numbers: range


AddressTable = dict[PortSelector, tuple[str, ...]]
"""The subnets of each port. A port without any is served at all addresses."""


def parse_subnet(text: str) -> str:
    """Return an address or subnet with its prefix length. 0.0.0.0 and :: stand for their whole family."""
    try:
        subnet = ipaddress.ip_network(text.removeprefix("[").removesuffix("]"))
    except ValueError as err:
        raise ValueError(f"{text[:60]!r} is not an IP address or subnet, such as 127.0.0.1") from err
    first = subnet.network_address
    if isinstance(first, ipaddress.IPv6Address) and ("%" in text or first.is_link_local or first.ipv4_mapped):
        raise ValueError(f"ports cannot be served at {text[:60]!r}, which is link-local or IPv4-mapped")
    return f"{first}/0" if subnet.is_unspecified else str(subnet)


def parse_entries(value: str) -> tuple[AddressEntry, ...]:
    entries = tuple(_parse_entry(part.strip()) for part in value.split(","))
    if sum(len(entry.numbers) for entry in entries) > MAX_BINDINGS:
        raise ValueError(f"the label lists more than {MAX_BINDINGS} combinations of address and port")
    return entries


def _parse_entry(text: str) -> AddressEntry:
    match = _ENTRY.fullmatch(text)
    if match is None:
        raise ValueError(f"{text[:80]!r} is not an address with a port: write 127.0.0.1:8081 or [::1]:53/udp")
    first, last = int(match["first"]), int(match["last"] or match["first"])
    if not 1 <= first <= last <= 65535:
        raise ValueError(f"{text[:80]!r} needs a port or an ascending range between 1 and 65535")
    subnet, protocol = parse_subnet(match["address"]), match["protocol"] or "tcp"
    return AddressEntry(subnet, protocol, bool(match["automatic"]), range(first, last + 1))


def build_table(entries: Iterable[AddressEntry]) -> AddressTable:
    found: dict[PortSelector, list[str]] = {}
    for entry in entries:
        for number in entry.numbers:
            selector = PortSelector(entry.protocol, entry.is_automatic, number)
            found.setdefault(selector, []).append(entry.subnet)
    collapsed = {subnets: collapse_subnets(subnets) for subnets in set(map(tuple, found.values()))}
    return {selector: collapsed[tuple(subnets)] for selector, subnets in found.items()}


def collapse_subnets(subnets: tuple[str, ...]) -> tuple[str, ...]:
    """Merge overlapping subnets, which nftables rejects in a set."""
    ipv4 = ipaddress.collapse_addresses(ipaddress.IPv4Network(one) for one in subnets if ":" not in one)
    ipv6 = ipaddress.collapse_addresses(ipaddress.IPv6Network(one) for one in subnets if ":" in one)
    return (*map(str, ipv4), *map(str, ipv6))


def format_table(table: Mapping[PortSelector, Iterable[str]]) -> str:
    """Return the label's value, with consecutive ports as ranges."""
    numbers: dict[tuple[str, str], set[int]] = {}
    for port, subnets in table.items():
        for subnet in subnets:
            address = f"[{subnet.removesuffix('/128')}]" if ":" in subnet else subnet.removesuffix("/32")
            prefix = f"{address}::" if port.is_automatic else f"{address}:"
            numbers.setdefault((prefix, port.protocol), set()).add(port.number)
    entries = []
    for (prefix, protocol), found in sorted(numbers.items()):
        for _, run in itertools.groupby(enumerate(sorted(found)), lambda pair: pair[1] - pair[0]):
            first, *rest = (number for _, number in run)
            span = f"{first}-{rest[-1]}" if rest else str(first)
            entries.append(f"{prefix}{span}/{protocol}")
    return ", ".join(entries)


def format_ports(ports: Iterable[PortConfig], labels: Mapping[str, str]) -> list[str]:
    """Return each port of a valid service in Compose's short syntax, such as ``127.0.0.1:8080:80``."""
    table = build_table(parse_entries(labels[LABEL])) if labels.get(LABEL) else {}
    usual, texts = labels.get(DEFAULT_LABEL, "").replace(",", " ").split(), []
    for port in ports:
        own = PortSelector.of(port)
        subnets = (
            table.get(own) or table.get(PortSelector(own.protocol, True, port.target_port or 0)) or usual
        )
        hosts = [
            f"[{one.removesuffix('/128').strip('[]')}]" if ":" in one else one.removesuffix("/32")
            for one in subnets
        ]
        text = f"{','.join(hosts)}:{port.published_port or ''}:{port.target_port}".lstrip(":")
        text += "" if own.protocol == "tcp" else f"/{own.protocol}"
        texts.append(f"{text} (host)" if port.publish_mode == "host" else text)
    return texts
