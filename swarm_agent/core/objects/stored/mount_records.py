"""The stored classification of a revision's mounts."""

from __future__ import annotations

from typing import Literal

from swarm_agent.core.objects.base import Part

DataKind = Literal["local", "shared", "per-node"]
"""Where the spec puts a mount's data. A node's report can turn local into shared, and the reverse."""


class DataMount(Part, frozen=True, kw_only=True):
    """A mount with data: the slot's next task expects to find there what this one has written."""

    target: str
    source: str  # the name of a volume or a normalised host path; either may be a template
    kind: DataKind = "local"
    is_kept: bool = False  # the node adds it for an anonymous volume, or for one of the image
