# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: find the processes that listen on a host's ports."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._ports import decode_address

_LISTENING = "0A"


def list_listeners(tcp: Collection[int], udp: Collection[int]) -> list[dict[str, Any]]:
    """Return the processes that use the ports. The kernel's own sockets do not count."""
    wanted = dict([*_list_sockets("tcp", tcp), *_list_sockets("udp", udp)])
    found = []
    processes = [one for one in Path("/proc").iterdir() if one.name.isdecimal()] if wanted else []
    for process in processes:
        try:
            held = [wanted[target] for target in _read_links(process / "fd") if target in wanted]
            arguments = (process / "cmdline").read_bytes() if held else b""
        except OSError:
            continue
        command = arguments.replace(b"\0", b" ").decode("utf-8", "replace").strip()
        own = any(name in command for name in ("swarm-agent", "swarm-wg"))
        found += [dict(one, pid=int(process.name), command=command, own=own) for one in held]
    return found


def _list_sockets(kind: str, ports: Collection[int]) -> Iterator[tuple[str, dict[str, Any]]]:
    for suffix in ("", "6"):
        try:
            lines = Path(f"/proc/net/{kind}{suffix}").read_text().splitlines()[1:]
        except OSError:
            continue
        for fields in map(str.split, lines):
            port, state, inode = int(fields[1].rpartition(":")[2], 16), fields[3], fields[9]
            if port in ports and inode != "0" and (kind == "udp" or state == _LISTENING):
                yield (
                    f"socket:[{inode}]",
                    {"protocol": kind, "port": port, "address": decode_address(fields[1])},
                )


def _read_links(folder: Path) -> Iterator[str]:
    for link in folder.iterdir():
        try:
            yield str(link.readlink())
        except OSError:  # closed meanwhile
            continue
