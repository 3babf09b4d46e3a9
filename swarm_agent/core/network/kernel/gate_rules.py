"""The nftables rules that let the host's firewall decide who reaches a published port. Pure.

They are part of the host's tables ``swarm``, so that no port is ever translated without them. The first
packet of an outside connection is left untranslated, and passes the input hook like one for a program of the
host. If the firewall accepts it, a copy enters the host again through ``lo``, and is tracked and translated.
Later packets follow that conntrack entry.
"""

from __future__ import annotations

from typing import Final, NamedTuple

CHAIN: Final = "gate_input"
COPY_CHAIN: Final = "gate_copy"
# The mark of a copy, until it has arrived on lo. It avoids the bits of kube-proxy, Calico and Tailscale.
_COPY: Final = 0x1352
_LOOPBACK: Final = {"ip": "127.0.0.1", "ip6": "::1"}


class GateSettings(NamedTuple):
    """``links`` and ``members`` (IPv4 addresses) bypass the firewall.

    If the kernel cannot copy packets, no other client gets in.
    """

    links: tuple[str, ...]
    members: tuple[str, ...]
    can_copy: bool = True


def build_chains(ip: str, gate: GateSettings) -> str:
    """Return the chains for a table of the family ``ip``, which must have the set ``served``."""
    links = ", ".join(f'"{link}"' for link in ("lo", *gate.links))
    outside = f"meta l4proto . th dport @served iifname != {{ {links} }} fib daddr type local"
    if ip == "ip6":
        outside += " ip6 saddr != fe80::/10"
    elif gate.members:
        outside += f" ip saddr != {{ {', '.join(gate.members)} }}"
    verdict = f"goto {COPY_CHAIN}" if gate.can_copy else "drop"
    # Translating to the same address ends the hook's NAT, also the engine's. It does not set the status
    # `dnat`, which firewalld would accept. Only accepted packets reach the end of the input hook.
    return f"""chain gate_prerouting {{ type nat hook prerouting priority -106; policy accept;
    {outside} dnat to {ip} daddr
  }}
  chain {CHAIN} {{ type filter hook input priority 2147483646; policy accept;
    ct status & (confirmed | dnat) == 0 {outside} {verdict}
  }}
  {_build_copying(ip) if gate.can_copy else ""}"""


def _build_copying(ip: str) -> str:
    """``dup`` disables tracking of the copy. Setting a zone undoes that, and must precede defragmentation."""
    return f"""chain {COPY_CHAIN} {{
    meta mark set {_COPY:#x} dup to {_LOOPBACK[ip]} device "lo"
    drop
  }}
  chain gate_return {{ type filter hook prerouting priority -450; policy accept;
    iif "lo" meta mark {_COPY:#x} ct zone set 0 meta mark set 0
  }}"""


def build_closing(ip: str) -> str:
    """Return the commands after which the gate admits no outside client."""
    return f"flush chain {ip} swarm {COPY_CHAIN}\nadd rule {ip} swarm {COPY_CHAIN} drop\n"


def build_test(*, ipv6: bool) -> str:
    """Return tables that load only if the kernel can copy packets."""
    return "".join(
        f"table {ip} swarm_test {{\n{_build_copying(ip)}\n}}\n" for ip in (("ip", "ip6") if ipv6 else ("ip",))
    )
