"""The text of ``table bridge swarm``, which lets a container send from its own addresses only. Pure.

A locked bridge port accepts only its container's MAC, and all other addresses derive from that MAC. So the
rules compare a frame with itself and need no entry for each container: they also hold for containers that
start or stop while the agent is down. A frame from a container passes if it is:

1. IPv4 from the address in the MAC;
2. ARP whose sender has that address and that MAC;
3. IPv6 from the address that derives from it, or from the MAC's link-local address. A neighbour
   advertisement must be for one of these two. Router advertisements and redirects never pass.

Ports in the link group ``EXEMPT_GROUP`` are neither locked nor filtered.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable

from swarm_agent.core.network.kernel.veth import EXEMPT_GROUP

TABLE = "bridge swarm"
NO_TABLE = f"add table {TABLE}\ndelete table {TABLE}\n"

# Offsets in bytes from the start of the network header.
_IPV4_SOURCE, _ARP_MAC, _ARP_SOURCE, _IPV6_SOURCE, _ADVERTISED = 12, 8, 14, 8, 48
_SAME = ", ".join(f"{byte} . {byte}" for byte in range(256))


def _match_mac(*offsets: int) -> str:
    """Match if these four bytes are the source MAC's last four. nftables can compare fields only by a set."""
    return " ".join(f"@ll,{64 + 8 * n},8 . @nh,{8 * offset},8 @same" for n, offset in enumerate(offsets))


def _match_ipv4(at: int) -> str:
    return _match_mac(*range(at, at + 4))


def _list_ipv6_matches(at: int, subnets6: Iterable[str]) -> list[str]:
    """One match for each kind of address that the container has."""
    link_local = f"@nh,{8 * at},80 0xfe800000000000000042 @nh,{8 * (at + 11)},16 0xfffe"
    matches = [f"{link_local} {_match_mac(at + 10, at + 13, at + 14, at + 15)}"]
    for subnet in sorted(set(subnets6)):
        prefix = int(ipaddress.IPv6Network(subnet).network_address) >> 32
        matches.append(f"@nh,{8 * at},96 {prefix:#x} {_match_ipv4(at + 12)}")
    return matches


def build_table(subnets6: Iterable[str]) -> str:
    """``subnets6``: the network's IPv6 subnets."""
    subnets6 = tuple(subnets6)
    sources = "; ".join(f"{match} goto icmp6" for match in _list_ipv6_matches(_IPV6_SOURCE, subnets6))
    targets = "; ".join(f"{match} accept" for match in _list_ipv6_matches(_ADVERTISED, subnets6))
    # Neighbour discovery needs hop limit 255, and extension headers would hide its type and target.
    return f"""{NO_TABLE}table {TABLE} {{
  set same {{ typeof @ll,64,8 . @nh,96,8; elements = {{ {_SAME} }}; }}
  chain advertised {{ {targets}; drop; }}
  chain icmp6 {{
    ip6 hoplimit != 255 accept
    ip6 nexthdr {{ tcp, udp, sctp }} accept
    ip6 nexthdr != icmpv6 drop
    @nh,320,8 {{ 134, 137 }} drop comment "router advertisement, redirect"
    @nh,320,8 136 goto advertised
    accept
  }}
  chain source6 {{ {sources}; drop; }}
  chain prerouting {{ type filter hook prerouting priority -200; policy accept;
    iifname != "vp*" accept
    iifgroup {EXEMPT_GROUP} accept
    ether type ip {_match_ipv4(_IPV4_SOURCE)} accept
    ether type ip6 goto source6
    ether type arp @nh,16,32 0x08000604 @nh,{8 * _ARP_MAC},16 0x0242 {_match_ipv4(_ARP_MAC + 2)} \
{_match_ipv4(_ARP_SOURCE)} accept
    drop
  }}
  chain input {{ type filter hook input priority -200; policy accept;
    ether daddr 01:80:c2:00:00:00-01:80:c2:00:00:0f drop comment "these bypass prerouting and the lock"
  }}
}}
"""
