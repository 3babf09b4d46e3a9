"""The nftables rules that let the host's firewall decide who reaches a published port. Pure.

They are part of the host's tables ``swarm``, so that no port is ever translated without them. The first
packet of an outside connection is left untranslated, and passes the input hook like one for a program of the
host. If the firewall accepts it, a copy goes to ``lo``, and ``gate_filters`` moves it to the original's link.
There it is tracked, translated and forwarded. Later packets follow that conntrack entry.

The copy has these limits:

- If IPv6 is disabled on ``lo`` alone, outside IPv6 clients cannot connect.
- Prerouting rules see the first packet twice. The copy has lost the client's MAC address, so only input rules
  can match that.
- The copy's TTL is lower by one. In IPv4 it has the flag "don't fragment", so a flow's first datagram is lost
  if it arrives whole and exceeds the tunnel's MTU.
- On an uplink bridge that calls netfilter, a flow's first IPv6 datagram is lost if it exceeds the containers'
  MTU.
"""

from __future__ import annotations

from typing import Final, NamedTuple

CHAIN: Final = "gate_input"
COPY_CHAIN: Final = "gate_copy"
REFUSED_MARK: Final = 0x1353
"""The mark of a packet that ufw's saved rules refuse."""
SEAL_RULE: Final = (
    "-o lo -m mark --mark 0x52000000/0xff000000 -m conntrack --ctstate UNTRACKED "
    "-j MARK --set-xmark 0x1000000/0x1000000"
)
"""The iptables rule that completes the mark of a copy, if ``GateSettings.needs_seal``."""
_SEAL_BIT: Final = 0x1000000
# Identifies a copy once it has arrived. Its mark cannot, because the user's rules may set that.
_COPY_PRIORITY: Final = "1352:1352"
_FIELDS: Final = {"ip": ("127.0.0.1", "ip ttl"), "ip6": ("::1", "ip6 hoplimit")}


class GateSettings(NamedTuple):
    """``links`` and ``members`` (IPv4 addresses) bypass the firewall.

    Other clients get in only through the links whose indexes are in ``entrances``, and with ``needs_seal``
    only while iptables has ``SEAL_RULE``. ``proxy_ports`` are not translated, but obey ``REFUSED_MARK`` too.
    """

    links: tuple[str, ...]
    members: tuple[str, ...]
    entrances: tuple[int, ...] = ()
    needs_seal: bool = False
    proxy_ports: tuple[int, ...] = ()


def compute_mark(index: int) -> int:
    """Return the mark of a copy on its way to the link with this index."""
    return 0x53000000 ^ index


def build_chains(ip: str, gate: GateSettings) -> str:
    """Return the chains for a table of the family ``ip``, which must have the set ``served``."""
    links = ", ".join(f'"{link}"' for link in ("lo", *gate.links))
    outside = f"meta l4proto . th dport @served iifname != {{ {links} }} fib daddr type local"
    outside += f" meta priority != {_COPY_PRIORITY}"
    if ip == "ip6":
        outside += " ip6 saddr != fe80::/10"
    elif gate.members:
        outside += f" ip saddr != {{ {', '.join(gate.members)} }}"
    verdict = f"goto {COPY_CHAIN}" if gate.entrances else "drop"
    refused = f'meta mark {REFUSED_MARK:#x} ct state new iif != "lo"'
    proxy = "".join(f"{refused} tcp dport {port} drop; " for port in gate.proxy_ports)
    # Translating to the same address ends the hook's NAT, also the engine's. It does not set the status
    # `dnat`, which firewalld would accept. Only accepted packets reach the end of the input hook.
    return f"""chain gate_prerouting {{ type nat hook prerouting priority -106; policy accept;
    {outside} dnat to {ip} daddr
  }}
  chain {CHAIN} {{ type filter hook input priority 2147483646; policy accept;
    {proxy}ct status & (confirmed | dnat) == 0 {outside} {verdict}
  }}
  {_build_copying(ip, gate) if gate.entrances else ""}"""


def _build_copying(ip: str, gate: GateSettings) -> str:
    """Return the chains that send and receive copies.

    ``dup`` lowers the TTL without checking it, so the test of the TTL bounds any loop. It also disables
    tracking of the copy. Setting a zone undoes that, and must precede defragmentation.
    """
    loopback, ttl = _FIELDS[ip]
    final = {index: compute_mark(index) for index in gate.entrances}
    first = {index: mark & ~_SEAL_BIT if gate.needs_seal else mark for index, mark in final.items()}
    by_link = ", ".join(f"{index} : {mark:#x}" for index, mark in first.items())
    is_copy = f"meta mark {{ {', '.join(map(hex, sorted({*first.values(), *final.values()})))} }}"
    return f"""chain {COPY_CHAIN} {{
    meta mark {REFUSED_MARK:#x} drop
    {ttl} > 1 meta mark set iif map {{ {by_link} }} dup to {loopback} device "lo"
    drop
  }}
  chain gate_return {{ type filter hook prerouting priority -450; policy accept;
    iif "lo" {is_copy} drop comment "its filter or its seal is missing"
    {is_copy} ct zone set 0 meta mark set 0 meta priority set {_COPY_PRIORITY}
  }}"""


def build_closing(ip: str) -> str:
    """Return the commands after which the gate admits no outside client."""
    return f"flush chain {ip} swarm {COPY_CHAIN}\nadd rule {ip} swarm {COPY_CHAIN} drop\n"


def build_test(*, ipv6: bool) -> str:
    """Return tables that load only if the kernel can copy packets."""
    families = ("ip", "ip6") if ipv6 else ("ip",)
    gate = GateSettings((), (), (1,))
    return "".join(f"table {ip} swarm_test {{\n{_build_copying(ip, gate)}\n}}\n" for ip in families)
