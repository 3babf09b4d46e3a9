"""The label that records whether a service's file has the meaning of Docker Compose or of Docker Swarm."""

from __future__ import annotations

from swarm_agent.core.objects.labels.options import (
    DEFAULTS,
    NAMES,
    PID,
    PRIVILEGED,
    PROJECT_FILES,
)
from swarm_agent.core.objects.spec.specs import ServiceSpec

RECOMMENDED, DOCKER = "recommended", "docker"
LABELS = (DEFAULTS, NAMES)
"""The labels that switching the meaning may change."""
UNCHANGED = frozenset({(PRIVILEGED, "false"), (PID, "private"), (PROJECT_FILES, "read-only")})
"""The labels and values with which a switch records that a service goes on as before."""


def is_recommended(spec: ServiceSpec) -> bool:
    return spec.labels.get(DEFAULTS) == RECOMMENDED
