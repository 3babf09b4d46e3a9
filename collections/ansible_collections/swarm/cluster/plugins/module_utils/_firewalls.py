# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: find out whether a firewall that ``swarm_firewall`` manages is active."""

from __future__ import annotations

import os
import shutil

from ansible_collections.swarm.cluster.plugins.module_utils import _commands


def is_any_active() -> bool:
    """Return whether ufw or firewalld is active. A failing ufw counts, so that its error is reported."""
    path = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    if ufw := shutil.which("ufw", path=path):
        status = _commands.run([ufw, "status"])
        if status.returncode or "Status: active" in status.stdout:
            return True
    firewalld = shutil.which("firewall-cmd", path=path)
    return firewalld is not None and _commands.run([firewalld, "--state"]).stdout.strip() == "running"
