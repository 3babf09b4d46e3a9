"""What a node reports about its pool for replicated volumes (feature level 13)."""

from __future__ import annotations

from typing import Final

from swarm_agent.objects.base import Part

# Each fault completes the sentence "the pool is ...".
MISSING: Final = "not mounted"
FULL: Final = "full"
READ_ONLY: Final = "read-only"
UNREADABLE: Final = "unreadable"

NO_DATA: Final = -1  # in place of a snapshot's number: the pool lacks the volume itself


class PoolState(Part, frozen=True, kw_only=True):
    fault: str = ""
    # The node's own volumes that are older than a standby's snapshot, with their newest snapshot or 0.
    older: dict[str, int] = {}
    is_unchecked: bool = False  # the agent has started, and has not compared the snapshots yet
