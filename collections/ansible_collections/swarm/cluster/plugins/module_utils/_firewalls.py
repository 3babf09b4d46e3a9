# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: find out whether ufw or firewalld is active, and whether the agent obeys it."""

from __future__ import annotations

import os
import re
import shutil

from ansible_collections.swarm.cluster.plugins.module_utils import _commands


def list_active() -> list[str]:
    """Return the active ones of ufw and firewalld. A failing ufw counts, so that its error is reported."""
    path, active = os.environ.get("PATH", "") + ":/usr/sbin:/sbin", []
    if ufw := shutil.which("ufw", path=path):
        status = _commands.run([ufw, "status"])
        if status.returncode or "Status: active" in status.stdout:
            active.append("ufw")
    firewalld = shutil.which("firewall-cmd", path=path)
    if firewalld is not None and _commands.run([firewalld, "--state"]).stdout.strip() == "running":
        active.append("firewalld")
    return active


def is_any_active() -> bool:
    return bool(list_active())


def is_bypassed(config: str, unit: str, membership: str) -> bool:
    """Return whether a member's published ports bypass firewalls, from the texts of the agent's files."""
    stated = re.search(r"(?m)^\s*obey_firewall\s*=\s*(\w+)", config) or re.search(
        r"(?m)^Environment=SWARM_AGENT_OBEY_FIREWALL=(\w+)", unit
    )
    obeys = stated[1] == "true" if stated else re.search(r'"obeys_firewall": ?true', membership)
    return bool(membership) and not obeys
