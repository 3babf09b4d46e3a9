"""What carries traffic between hosts: the node network, of which each host owns a part, and the port of the tunnels. Pure.

Both are chosen when the swarm is created and are the same on every host.
"""

from __future__ import annotations

import functools
import ipaddress
from collections.abc import Iterable

import msgspec

NODE_NETWORK = "10.240.0.0/12"
"""The default range of the node network."""
DEFAULT_ADDR_POOL = ("10.0.0.0/8",)
"""From which overlays take their subnets, as in Docker Swarm."""
NODE_VNI = 4095  # VXLAN id of the node network; automatic ones of overlays start at 2**23
VXLAN_PORT = 4789
"""The default UDP port of the tunnels, as in Docker Swarm."""
WIREGUARD_PORT = 7947
"""The default UDP port of encrypted networks."""
HOST_PREFIX = 22
MTU_OPTION = "com.docker.network.driver.mtu"
"""A network's own MTU."""
ENCRYPTED_OPTION = "encrypted"
"""``docker network create --opt encrypted``, which has no value there."""
MTUS = range(576, 65486)  # what every host must take, to what fits into a tunnel
LINK_MTU = 1500
SMALLEST_LINK_MTU = 1280  # as IPv6 demands; a node that claims less is not believed
VXLAN_OVERHEAD = 50
WIREGUARD_OVERHEAD = 60
"""What encryption adds to each packet between hosts: headers of IPv4 and UDP, and WireGuard's 32 bytes."""
WIDEST, NARROWEST = 8, 20
"""Limits of the node network's prefix length. /20 has room for three hosts."""
MAX_NODES = 1023
"""Hosts have addresses in the first /22 of the node network, which belongs to none of them."""


class Underlay(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """Hosts are numbered from 1; the number determines a host's part of the node network."""

    node_network: str = NODE_NETWORK
    vxlan_port: int = VXLAN_PORT

    @property
    def last_number(self) -> int:
        """The highest number of a host."""
        return int(min(MAX_NODES, (1 << (HOST_PREFIX - _parsed(self.node_network).prefixlen)) - 1))

    def subnet(self, number: int) -> ipaddress.IPv4Network:
        """The host's part: its tasks and their gateway. Host 1 has 10.240.4.0/22 by default. Raises ``ValueError`` for a number without one."""
        return _subnet(self.node_network, number, self.last_number)

    def gateway(self, number: int) -> str:
        """The default gateway and name server of the host's tasks: the first address."""
        return str(self.subnet(number).network_address + 1)

    def host_address(self, number: int) -> str:
        """The host's own address, 10.240.0.1 for host 1: the source of packets that localhost and the host's tasks send to published ports. Tasks reach
        it through their gateway, since it is outside their subnet."""
        self.subnet(number)
        return str(_parsed(self.node_network).network_address + number)


def tunnel_mtu(link_mtus: Iterable[int]) -> int:
    """The MTU of all networks in tunnels between hosts whose links have these MTUs (0: unknown).

    Links of more than 1500 bytes count as such, because what lies between two of them may not carry more; a network's own option can ask for it.
    """
    known = (max(mtu, SMALLEST_LINK_MTU) for mtu in link_mtus if mtu > 0)
    return min((LINK_MTU, *known)) - VXLAN_OVERHEAD


def encrypted_mtu(mtu: int) -> int:
    """The MTU of an encrypted network, from that of a plain one.

    Encryption never takes IPv6 away from a network. Its largest packets are then fragmented.
    """
    return max(mtu - WIREGUARD_OVERHEAD, SMALLEST_LINK_MTU if mtu >= SMALLEST_LINK_MTU else 0)


@functools.lru_cache(maxsize=16)
def _parsed(text: str) -> ipaddress.IPv4Network:
    return ipaddress.IPv4Network(text)


@functools.lru_cache(maxsize=2048)
def _subnet(node_network: str, number: int, last: int) -> ipaddress.IPv4Network:
    if not 1 <= number <= last:
        raise ValueError(f"node number {number} is out of range: {node_network} has room for {last} hosts")
    base = int(_parsed(node_network).network_address)
    return ipaddress.IPv4Network((base + (number << (32 - HOST_PREFIX)), HOST_PREFIX))
