"""What was lost with a node. See ``data.departures.losses``."""

from __future__ import annotations

from swarm_agent.core.objects.base import Part


class VolumeLoss(Part, frozen=True, kw_only=True):
    """The volume lacks the writes from ``saved_at`` to ``until``."""

    volume: str
    method: str  # "failover", "restore", "empty" or "project-files"
    target: str  # a host name
    backup: str = ""
    saved_at: int = 0
    until: int = 0
    may_lose_more: bool = False  # of a failover, as in ``VolumeOperation``


class LostNode(Part, frozen=True, kw_only=True):
    """Outlives the node's record, so that a client that was interrupted can still report it."""

    id: str
    hostname: str
    volumes: tuple[VolumeLoss, ...] = ()
    removed_at: int = 0
