# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: find the address families in which a host forwards only for containers.

The role swarm_engine drops other forwarded packets in those. The first rule that applies decides:

1. The role's rules cover the family already.
2. The role has turned its forwarding on without such rules, so the host may have become a router.
3. The kernel forwards none of its packets, or only because the agent has turned that on.
"""

from __future__ import annotations

from pathlib import Path

RULES = "etc/swarm-agent/forwarding.nft"
DROP_IN = "etc/systemd/system/docker.service.d/swarm-agent.conf"
_FOR_THE_SWARM = "2"  # the agent's value for IPv6


def list_unrouted(root: Path = Path("/")) -> list[str]:
    rules, drop_in = _read(root / RULES), _read(root / DROP_IN)
    return [
        family
        for family in ("ipv4", "ipv6")
        if f"nfproto {family} " in rules
        or not (f"/proc/sys/net/{family}/" in drop_in or _is_forwarding(root, family))
    ]


def _is_forwarding(root: Path, family: str) -> bool:
    """Single links can forward too."""
    links = root / "proc/sys/net" / family / "conf"
    if family == "ipv4":
        return any(_read(path) not in ("", "0") for path in links.glob("*/forwarding"))
    is_forced = any(_read(path) == "1" for path in links.glob("*/force_forwarding"))
    return is_forced or _read(links / "all/forwarding") not in ("", "0", _FOR_THE_SWARM)


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace").strip()
    except OSError:
        return ""
