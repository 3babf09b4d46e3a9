"""This host's own part in IPv6: whether it has it, and whether it forwards packets, for the swarm or for others. Runs in the worker thread.

Owns the kernel's setting "forwarding" while nobody else wants it, and the settings by which links go on to take their addresses from router
advertisements meanwhile, which a host that forwards ignores otherwise.

While we have enabled forwarding, other forwarded traffic is dropped. A host without an IPv6 address rejects
egress, so clients fall back. A local route to ``::1`` on ``swarm0`` replaces ``route_localnet``.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Container
from pathlib import Path

from swarm_agent.core.network.kernel.namespaces import read_sysctl
from swarm_agent.core.network.kernel.netlink import Netlink
from swarm_agent.core.network.kernel.netlink_format import RT_SCOPE_UNIVERSE, RTM_GETADDR
from swarm_agent.core.network.model.contract import HOST_LINK
from swarm_agent.core.network.model.plan import HostIPv6

_CONF = Path("/proc/sys/net/ipv6/conf")
_FOR_THE_SWARM = "2"
"""The value of "forwarding" that we set. It means the same as 1, and shows that nobody else has asked for it."""


def exists() -> bool:
    """Whether the kernel has IPv6. A host that has only switched it off for its links does."""
    return _CONF.exists()


def read_links(route: Netlink, inner: Container[str]) -> tuple[bool, list[str]]:
    """Return whether the host has an address, and the links that may forward for others.

    ``inner``: bridges that only lead to containers.
    """
    links = route.links().values()
    outward = {link.index for link in links if link.name != HOST_LINK and link.name not in inner}
    return _has_address(route, outward), [link.name for link in links if link.kind != "veth"]


def look(links: list[str], *, address: bool, allowed: bool) -> HostIPv6:
    """Takes the result of ``read_links``. ``allowed``: whether this host may forward packets for the swarm."""
    return HostIPv6.of(
        address=address,
        # kernels from 6.17 can forward for single links
        router=_read("all/forwarding") not in {"", "0", _FOR_THE_SWARM}
        or any(_read(f"{link}/force_forwarding") == "1" for link in links),
        allowed=allowed,
        loopback=_read("lo/disable_ipv6") == "0",
    )


def forward(*, wanted: bool) -> bool:
    """Forward packets for the swarm, or no longer; what others have asked for stays. Returns whether that changed anything."""
    before = _read("all/forwarding")
    if before != ("0" if wanted else _FOR_THE_SWARM):
        return False
    if wanted:
        keep_addresses()
    (_CONF / "all/forwarding").write_text(_FOR_THE_SWARM if wanted else "0")
    return True


def keep_addresses() -> None:
    """Have links that take router advertisements do so even if this host forwards. It looks at every link of the host."""
    for link in _CONF.iterdir():
        accept = link / "accept_ra"
        if accept.exists() and accept.read_text().strip() == "1":
            accept.write_text("2")


def _read(name: str) -> str:
    try:
        return read_sysctl(f"net/ipv6/conf/{name}")
    except FileNotFoundError:
        return ""


def _has_address(route: Netlink, outward: Container[int]) -> bool:
    """Whether others may reach the host by IPv6: one of these links has an address of wider than link scope."""
    for data in route.dump(RTM_GETADDR, struct.pack("=BBBBI", socket.AF_INET6, 0, 0, 0, 0)):
        family, _, _, scope, owner = struct.unpack_from("=BBBBI", data)
        if (family, scope) == (socket.AF_INET6, RT_SCOPE_UNIVERSE) and owner in outward:
            return True
    return False
