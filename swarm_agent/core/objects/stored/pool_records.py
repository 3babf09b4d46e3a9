"""What a node reports about its pool for replicated volumes."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from swarm_agent.core.objects.base import Part

# Each fault completes the sentence "the pool is ...".
MISSING: Final = "not mounted"
FULL: Final = "full"
READ_ONLY: Final = "read-only"
UNREADABLE: Final = "unreadable"

NO_DATA: Final = -1  # in place of a snapshot's number: the pool lacks the volume itself


class ExpectedSnapshots(Part, frozen=True, kw_only=True):
    """The leader's account of a volume's snapshots on a node that does not own it."""

    confirmed: int = 0  # the node must have this one
    until: int = 0  # it may have any up to this number
    others: tuple[int, ...] = ()  # and these

    def is_lacking(self, numbers: Collection[int]) -> bool:
        return bool(self.confirmed) and self.confirmed not in numbers

    def list_unknown(self, numbers: Collection[int]) -> list[int]:
        return [one for one in numbers if one > self.until and one not in (self.confirmed, *self.others)]

    def fits(self, numbers: Collection[int]) -> bool:
        return not self.is_lacking(numbers) and not self.list_unknown(numbers)


class FoundSnapshots(Part, frozen=True, kw_only=True):
    confirmed: int = 0  # of the account that they were compared with; it identifies an outdated report
    numbers: tuple[int, ...] = ()


class PoolState(Part, frozen=True, kw_only=True):
    fault: str = ""
    # The node's own volumes that are older than a standby's snapshot, with their newest snapshot or 0.
    older: dict[str, int] = {}
    unexpected: dict[str, FoundSnapshots] = {}  # other volumes, whose snapshots do not fit their account
    # What the pool lacks: kept snapshots by volume and number, and with 0 the data of a Docker volume.
    absent: tuple[tuple[str, int], ...] = ()
    is_unchecked: bool = False  # the agent has started, and has not compared the snapshots yet
