# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: identify the processes that have passed the smoke test."""

from __future__ import annotations

import hashlib
import json
from typing import Any

PATH = "/run/swarm-agent/smoke-test"
UNITS = ("swarm-agent.service", "swarm-agent-net.service", "docker.service")


def compute_fingerprint(components: dict[str, str] | None, units: dict[str, Any]) -> str:
    """New programs and settings take effect through a restart. ``components``: the engine's, by name."""
    processes = [units[name]["process"] or {} for name in UNITS]
    state = [components, [(one.get("pid"), one.get("started")) for one in processes]]
    return hashlib.sha256(json.dumps(state, sort_keys=True).encode()).hexdigest()
