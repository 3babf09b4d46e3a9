"""Orders findings, and links consequences to the host that causes them. Pure.

1. Findings with the same key count once.
2. A finding whose hosts are all lost or impaired is a consequence of the first such host's finding.
3. The worst come first: by severity, causes before consequences, then in the order of ``CODES``.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.core.objects.findings import SEVERITIES, Finding
from swarm_agent.status.findings import CODES

HOST_FAULTS = (
    "NODE_DOWN",
    "NODE_SHUTTING_DOWN",
    "ADDRESS_LOST",
    "NODE_FULL",
    "ENGINE_DISK_FULL",
    "ENGINE_AWAY",
    "ENGINE_FAILING",
    "NAMES_AWAY",
    "MANAGER_BROKEN",
    "MANAGER_UNREACHABLE",
)
"""Codes that can explain other findings. The first one that a host has explains the rest."""
_MANAGER_FAULTS = frozenset(("MANAGER_BROKEN", "MANAGER_UNREACHABLE"))
_CONSEQUENCES = frozenset(
    (
        "NO_SPARE_MANAGER",
        "SERVICE_SHORT",
        "ROUTE_UNAVAILABLE",
        "UPDATE_STUCK",
        "JOB_OVERDUE",
        "CONTAINER_STUCK",
        "NETWORK_BROKEN",
        "DISK_FILLING",
        "VOLUME_UNAVAILABLE",
        "VOLUME_REPLICATION_DEGRADED",
        "VOLUME_BACKUP_FAILED",
        "VOLUME_BACKUP_OVERDUE",
    )
)
"""What an impaired host can explain. A lost host explains every finding about it."""
_ORDER = {code: position for position, code in enumerate(CODES)}


def rank(found: Iterable[Finding]) -> tuple[Finding, ...]:
    unique: dict[str, Finding] = {}
    for one in found:
        unique.setdefault(one.key, one)
    faults: dict[str, Finding] = {}
    for one in sorted(
        (one for one in unique.values() if one.code in HOST_FAULTS), key=lambda f: HOST_FAULTS.index(f.code)
    ):
        faults.setdefault(one.node, one)
    return tuple(sorted((_link(one, faults) for one in unique.values()), key=_sort_key))


def _link(one: Finding, faults: dict[str, Finding]) -> Finding:
    causes = [faults[host] for host in one.hosts if host in faults and _can_cause(faults[host], one)]
    if not causes or len(causes) < len(one.hosts):
        return one
    return replace(one, caused_by=causes[0].key)


def _can_cause(fault: Finding, one: Finding) -> bool:
    if fault.key == one.key:
        return False
    if fault.code in _MANAGER_FAULTS:
        return one.code == "NO_SPARE_MANAGER"
    return fault.code == "NODE_DOWN" or one.code in HOST_FAULTS or one.code in _CONSEQUENCES


def _sort_key(one: Finding) -> tuple[int, bool, int, int, str]:
    position = _ORDER.get(one.code, len(_ORDER))
    return SEVERITIES.index(one.severity), bool(one.caused_by), position, -one.degree, one.key
