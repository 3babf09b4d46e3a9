# SPDX-License-Identifier: Apache-2.0
"""Refuse an agent or a swarm that is too old for the clients.

1. An agent whose responses have ``HEADER`` with a sufficient level is accepted.
2. Otherwise a manager is judged by the swarm's feature level, which its own release must know.
3. Any other agent is judged by its release.
"""

from __future__ import annotations

import re

PREVIOUS = 15  # as in the daemon's features.py
OLDEST_RELEASE = (0, 13)
HEADER = "Swarm-Min-Level"  # the lowest feature level at which the agent serves a swarm
RELEASE_PATH = "/swarm-agent/openapi.json"  # the only response with the release that every node gives


def is_accepted(header: str | None) -> bool:
    return (header or "").isdecimal() and int(header or 0) >= PREVIOUS


def judge_level(level: int) -> str:
    """Return the refusal of a swarm at this feature level, or ""."""
    if level >= PREVIOUS:
        return ""
    return (
        f"the swarm is at feature level {level}, and this client needs level {PREVIOUS}: "
        "run the playbook swarm.cluster.upgrade, without swarm_agent_feature_level"
    )


def judge_release(version: str) -> str:
    """Return the refusal of an agent with this version, or ""."""
    if tuple(map(int, re.findall(r"\d+", version)[:2])) >= OLDEST_RELEASE:
        return ""
    return (
        f"the host runs swarm-agent {version}, and this client needs {'.'.join(map(str, OLDEST_RELEASE))} "
        "or later: run the playbook swarm.cluster.upgrade"
    )
