"""Replaces what differs between two runs on Docker itself: ids, times, allocated addresses, the machine."""

import ipaddress
import re

SUBNETS = {
    "front": "10.20.0.0/16",
    "back": "10.21.0.0/16",
    "local": "10.22.0.0/16",
    "bridge": "172.30.0.0/24",
    "ingress": "10.0.0.0/24",
    "pool": "10.0.0.0/16",
}
_RANGES = [(name, ipaddress.ip_network(subnet)) for name, subnet in SUBNETS.items()]
# docker_gwbridge, and our node network
_GATEWAY_RANGES = [ipaddress.ip_network(subnet) for subnet in ("172.16.0.0/14", "10.240.0.0/12")]
_VOLATILE_KEYS = {
    "Index",
    "LocalLBIndex",
    "PID",
    "Pid",
    "Created",
    "time",
    "timeNano",
    "execDuration",
    "TrustRoot",
    "CertIssuerSubject",
    "CertIssuerPublicKey",
    "EngineVersion",
    "com.docker.network.driver.overlay.vxlanid_list",
}
_PATTERNS = (
    (r"2\d{3}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)", "<time>"),
    (r"SWMTKN-1-\w+-\w+", "<token>"),
    (r"\b([0-9a-f]{2}:){5}[0-9a-f]{2}\b", "<mac>"),
    (r"/[\w/.-]+/host\d/", "<host>/"),
)
_ID = re.compile(r"\b([0-9a-f]{64}|[0-9a-z]{25}|[0-9a-f]{12})\b")
_ADDRESS = re.compile(r"\b(\d+\.\d+\.\d+\.\d+)(/\d+)?")


def normalise(value, names):
    """``names``: what each known id or address belongs to, so that a wrong one remains a difference."""
    if isinstance(value, dict):
        return {
            normalise(key, names): f"<{type(item).__name__}>"
            if key in _VOLATILE_KEYS and item
            else normalise(item, names)
            for key, item in value.items()
        }
    if isinstance(value, list | tuple):
        items = [normalise(item, names) for item in value]
        return sorted(items, key=str) if isinstance(value, Unordered) else items
    if not isinstance(value, str):
        return value
    for pattern, replacement in _PATTERNS:
        value = re.sub(pattern, replacement, value)
    value = _ID.sub(lambda match: f"<{names.get(match[0], 'id')}>", value)
    return _ADDRESS.sub(lambda match: _name_address(match, names), value)


class Unordered(list):
    """A list whose order Docker does not keep."""


def _name_address(match, names):
    try:
        address = ipaddress.ip_address(match[1])
    except ValueError:
        return match[0]
    if any(address in subnet for subnet in _GATEWAY_RANGES):
        return "<gwbridge>"
    for network, subnet in _RANGES:
        if address in subnet:
            owner = names.get(match[1]) or {0: "subnet", 1: "gateway"}.get(address.packed[3], "other")
            return f"<{owner}@{network}>{match[2] or ''}"
    return match[0]
