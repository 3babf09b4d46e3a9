# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: find out whether ufw or firewalld is active, and whether the agent obeys it."""

from __future__ import annotations

import os
import re
import shutil
import sys
from pathlib import Path

from ansible_collections.swarm.cluster.plugins.module_utils import _commands

_FILTER_MODULES = ["sch_ingress", "cls_bpf", "act_mirred"]
# Adds a filter like those of the agent's gate to lo, and prints the kernel's error number. It uses netlink,
# because not every host has the program tc.
_FILTER_TEST = """
import socket, struct
def attribute(kind, value):
    return struct.pack("HH", 4 + len(value), kind) + value + bytes(-len(value) % 4)
def create(kind, handle, parent, info, body):
    body = struct.pack("4xiIII", 1, handle, parent, info) + body
    kernel.send(struct.pack("IHH8x", 16 + len(body), kind, 0x605) + body)
    return -struct.unpack_from("i", kernel.recv(4096), 16)[0]
kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW)
action = attribute(1, b"mirred\\0") + attribute(2, attribute(2, struct.pack("8xi8xiI", 4, 3, 1)))
program = attribute(4, struct.pack("H", 1)) + attribute(5, struct.pack("H6x", 6))
options = attribute(1, b"bpf\\0") + attribute(2, program + attribute(1, attribute(1, action)))
error = create(36, 0xFFFF0000, 0xFFFFFFF1, 0, attribute(1, b"clsact\\0"))
print(error or create(44, 1, 0xFFFFFFF2, 1 << 16 | socket.htons(3), options))
"""
_COPY_TESTS = {
    "nft_dup_ipv4": 'table ip probe { chain c { dup to 127.0.0.1 device "lo"; }; }',
    "nft_dup_ipv6": 'table ip6 probe { chain c { dup to ::1 device "lo"; }; }',
}
_FIREWALLD_STATES = (0, 251)  # the exit codes of --state for "running" and "failed"


def list_active() -> list[str]:
    """Return the active ones of ufw and firewalld. A failing ufw counts, so that its error is reported."""
    active = []
    if ufw := _find_program("ufw"):
        status = _commands.run([ufw, "status"])
        if status.returncode or "Status: active" in status.stdout:
            active.append("ufw")
    firewalld = _find_program("firewall-cmd")
    if firewalld is not None and _commands.run([firewalld, "--state"]).stdout.strip() == "running":
        active.append("firewalld")
    return active


def find_obstacles(ufw_config: str, firewalld_config: str) -> dict[str, bool]:
    """Return the states in which published ports would close, from the texts of the firewalls' settings."""
    is_enabled = _read_setting(ufw_config, "ENABLED") == "yes" and _find_program("ufw") is not None
    is_strict = _read_setting(firewalld_config, "StrictForwardPorts") not in ("", "no", "false")
    active = list_active() if is_enabled or is_strict else []
    return {
        "is_ufw_unloaded": is_enabled and "ufw" not in active,
        "is_firewalld_strict": is_strict and "firewalld" in active,
        "is_firewalld_unloaded": _is_firewalld_unloaded(),
    }


def _is_firewalld_unloaded() -> bool:
    """Whether firewalld runs, but neither of its backends has its rules."""
    firewalld, nft, iptables = map(_find_program, ("firewall-cmd", "nft", "iptables"))
    if firewalld is None or nft is None:
        return False
    listings = [[nft, "list chain inet firewalld filter_INPUT"]]
    listings += [[iptables, "-w", "-S", "INPUT_direct"]] if iptables else []

    def has_rules() -> bool:
        return any(_commands.run(listing).returncode == 0 for listing in listings)

    if os.geteuid() or has_rules():
        return False
    # firewalld responds only after a reload, so the rules are listed again.
    return _commands.run([firewalld, "--state"]).returncode in _FIREWALLD_STATES and not has_rules()


def list_missing_modules() -> list[str]:
    """Return the kernel modules without which an active firewall closes all published ports. Raises OSError.

    Their features are tried in temporary network namespaces. Other checks report a host that has none.
    """
    unshare, nft = _find_program("unshare"), _find_program("nft")
    if unshare is None or not (_find_program("ufw") or _find_program("firewall-cmd")):
        return []
    if _commands.run([unshare, "--net", "true"]).returncode:
        return []
    tried = _commands.run(
        [unshare, "--net", sys.executable, "-Ic", _FILTER_TEST], name="unshare --net python"
    )
    if tried.returncode:
        raise OSError(f"the test of the kernel's traffic control failed: {tried.stderr.strip()[-200:]}")
    missing = list(_FILTER_MODULES) if int(tried.stdout) else []
    for module, rules in _COPY_TESTS.items():
        is_used = module == "nft_dup_ipv4" or Path("/proc/net/if_inet6").exists()
        if nft and is_used and _commands.run([unshare, "--net", nft, rules]).returncode:
            missing.append(module)
    return missing if missing and list_active() else []


def _read_setting(text: str, name: str) -> str:
    values = re.findall(rf"""(?m)^\s*{name}\s*=\s*["']?(\w+)""", text)
    return str(values[-1]).lower() if values else ""


def _find_program(name: str) -> str | None:
    return shutil.which(name, path=os.environ.get("PATH", "") + ":/usr/sbin:/sbin")


def is_bypassed(config: str, unit: str, membership: str) -> bool:
    """Return whether a member's published ports bypass firewalls, from the texts of the agent's files."""
    stated = re.search(r"(?m)^\s*obey_firewall\s*=\s*(\w+)", config) or re.search(
        r"(?m)^Environment=SWARM_AGENT_OBEY_FIREWALL=(\w+)", unit
    )
    obeys = stated[1] == "true" if stated else re.search(r'"obeys_firewall": ?true', membership)
    return bool(membership) and not obeys
