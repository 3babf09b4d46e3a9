# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: what the modules do themselves because an older swarm does not do it."""

from __future__ import annotations

import re
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _client
from ansible_collections.swarm.cluster.plugins.module_utils._client import Client

Json = dict[str, Any]
CURRENT_LEVEL = 12


def is_current(client: Client) -> bool:
    """Return whether all managers plan, prune and retry for their clients."""
    return bool(_client.require_manager(client)["Swarm"].get("FeatureLevel", 1) >= CURRENT_LEVEL)


# --- conflicts, before 0.10.0 -----------------------------------------------------------------------------
_MISSING = (
    re.compile(r"(secret|config)s? not found: ([\w.-]+(?:, [\w.-]+)*)"),
    re.compile(r"(network) (\S+) not found"),
    re.compile(r"there is no (secret) (\S+) that the service may use"),
    re.compile(r"(backup target) (\S+) is not in swarm_backup_targets"),
    re.compile(r"(image) (\S+) was not found in the swarm"),
)
_MISSING_VOLUME = re.compile(r"no node has the external volume ([^\s:,]+)")
_TAKEN = (
    ("second_writer", "data", re.compile(r"would be a second writer: (.+?) is already in use by")),
    ("in_use", "port", re.compile(r"port '(\d+)' is already in use by")),
    ("in_use", "route", re.compile(r"route (\S+) is already in use by")),
    ("in_use", "certificate", re.compile(r" for (\S+), and a host name has one certificate")),
)
_HOLDER = re.compile(r"service '([^']+)'")


def parse_conflicts(message: str) -> list[tuple[str, str, str, str]]:
    """Return the reason, kind, name and holder of each conflict that a released agent's message names."""
    lines = message.splitlines()
    volumes = [found[1] for found in map(_MISSING_VOLUME.search, lines) if found]
    if volumes and len(volumes) == len(lines):
        return [("missing", "volume", name, "") for name in volumes]
    for reason, kind, pattern in _TAKEN:
        if found := pattern.search(message):
            holder = _HOLDER.search(message)
            return [(reason, kind, name, holder[1] if holder else "") for name in found[1].split(", ")]
    found = next(filter(None, (pattern.search(message) for pattern in _MISSING)), None)
    return [("missing", found[1], name, "") for name in found[2].split(", ")] if found else []
