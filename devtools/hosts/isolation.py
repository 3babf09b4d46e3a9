"""Keeps the packets of test hosts inside their network, so that no test can reach another machine.

Docker's internal networks do not fit: newer engines give their containers no default route.
"""

import ipaddress
from pathlib import Path

from devtools.hosts.shell import run


def _name_table(subnet: ipaddress.IPv4Network) -> str:
    return f"inet swarm_test_{str(subnet.network_address).replace('.', '_')}"


def _build_removal(subnet: ipaddress.IPv4Network) -> str:
    table = _name_table(subnet)
    return f"add table {table}; delete table {table}"  # deleting a missing table would fail


def isolate(subnet: ipaddress.IPv4Network, bridge: str = "") -> None:
    """Reject whatever this machine would route out of the bridge or, without one, out of the subnet."""
    table = _name_table(subnet)
    by_address = f"ip saddr {subnet} ip daddr != {subnet}"
    leaving = f'iifname "{bridge}" oifname != "{bridge}"' if bridge else by_address
    commands = [
        _build_removal(subnet),
        f"add table {table}",
        f"add chain {table} forward {{ type filter hook forward priority -10; }}",
        f"add rule {table} forward {leaving} meta l4proto tcp counter reject with tcp reset",
        f"add rule {table} forward {leaving} counter reject",
    ]
    run(["nft", "; ".join(commands)], timeout=30)


def remove_isolation(subnet: ipaddress.IPv4Network) -> None:
    run(["nft", _build_removal(subnet)], timeout=30)


def write_resolv_conf(directory: Path, host: str) -> Path:
    """Write a resolv.conf with which lookups fail at once. The engine's resolver would let them time out."""
    path = directory / "resolvers" / host
    if not path.exists():
        path.parent.mkdir(exist_ok=True)
        path.write_text("nameserver 127.0.0.1\noptions ndots:0\n")
    return path
