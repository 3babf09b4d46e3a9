# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: whether a host can run the reverse proxy."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _programs
from ansible_collections.swarm.cluster.plugins.module_utils._packages import call

PORTS = [80, 443]
PROGRAM = Path("/usr/sbin/haproxy")
UNIT_FILE = Path("/etc/systemd/system/swarm-agent-proxy.service")
# Where an HAProxy that was built from source may have its unit. The package would overwrite the last one.
CUSTOM_UNITS = [Path(prefix, "systemd/system/haproxy.service") for prefix in ("/etc", "/usr/local/lib")]
PACKAGE_UNIT = Path("/lib/systemd/system/haproxy.service")
# These read the host's package lists as they are, and do not wait for a mirror.
_CANDIDATE_COMMANDS = {
    "apt": "apt-cache policy",
    "dnf": "dnf --cacheonly repoquery --latest-limit=1 --queryformat=Candidate:%{version}",
}


def parse_version(text: str) -> list[int]:
    """Return the release in the output of ``haproxy -v`` or a package manager; empty if there is none."""
    found = re.search(r"(?:HA-?Proxy version |Candidate: ?(?:\d+:)?)(\d+)\.(\d+)", text)
    return [int(part) for part in found.groups()] if found else []


def read_state() -> dict[str, Any]:
    """A mask does not count as a custom unit: an interrupted run may have left it."""
    return {
        "installed": UNIT_FILE.exists(),
        "present": PROGRAM.exists(),
        "configured": all(
            Path("/run/swarm-agent-proxy", name).exists() for name in ("certificates", "haproxy.cfg")
        ),
        "custom_unit": any(path.is_file() for path in CUSTOM_UNITS),
        "conflicting_unit": PACKAGE_UNIT.is_file() and not PROGRAM.exists(),
    }


def inspect(platform: Any, listeners: list[dict[str, Any]]) -> dict[str, Any]:
    """Return the release that the host has or would install, and who else listens on the ports."""
    output = ""
    if PROGRAM.exists():
        output = call(str(PROGRAM), "-v")[1]
    elif command := _CANDIDATE_COMMANDS.get(platform.package_manager):
        output = call(*command.split(), *platform.proxy[str(PROGRAM)])[1]
    return {
        **read_state(),
        "version": parse_version(output),
        "users": [one for one in listeners if "/run/swarm-agent-proxy/" not in one["command"]],
    }


def list_problems(proxy: dict[str, Any]) -> list[str]:
    problems = _programs.list_problems({"haproxy": ".".join(map(str, proxy["version"]))})
    if not proxy["present"]:
        problems = [f"its mirrors' {problem}" for problem in problems]
    if proxy.get("conflicting_unit"):
        problems.append(
            f"installing the package haproxy would overwrite {PACKAGE_UNIT}, which runs another HAProxy. "
            "Move that unit to /etc/systemd/system, and run systemctl reenable haproxy"
        )
    for port, user in sorted({one["port"]: one for one in proxy["users"]}.items()):
        cause = (
            "a service publishes it: remove the port from that service"
            if user["own"]
            else f"process {user['pid']} ({user['command'][:60]}) uses it: stop that process"
        )
        problems.append(f"a proxy host needs port {port}/tcp, but {cause}, or choose other hosts")
    return problems
