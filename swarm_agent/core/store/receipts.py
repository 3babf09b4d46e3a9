"""Bounds the receipts of writes, and decides whether a missing one proves anything. Pure.

1. Each entry deletes the receipts that are older than ``LIFETIME``, and the oldest beyond ``MAX_RECEIPTS``.
2. The row ``HORIZON`` keeps the highest version that a deleted receipt had.
3. A receipt's version is above its key's index. So a key at or above the horizon has never had a receipt,
   unless it still has one.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.receipt_records import WriteReceipt
from swarm_agent.core.store.tables import Table

LIFETIME: Final = 3600 * SECOND
MAX_RECEIPTS = 1000
HORIZON: Final = "horizon"


def get_horizon(table: Table[WriteReceipt]) -> int:
    """Return the lowest index of a key whose receipt cannot have been deleted."""
    row = table.rows.get(HORIZON)
    return 0 if row is None else row.version


def trim(table: Table[WriteReceipt], now: int) -> Iterator[tuple[WriteReceipt | None, WriteReceipt | None]]:
    """Delete the expired receipts, and yield each changed row before and after."""
    while (oldest := _find_expired(table, now)) is not None:
        yield table.delete(oldest.id), None
        if oldest.version > get_horizon(table):
            horizon = WriteReceipt(id=HORIZON, version=oldest.version)
            yield table.put(horizon), horizon


def _find_expired(table: Table[WriteReceipt], now: int) -> WriteReceipt | None:
    rows = table.rows
    for row in rows.values():  # oldest first
        if row.id != HORIZON:
            is_full = len(rows) - (HORIZON in rows) > MAX_RECEIPTS
            return row if is_full or row.created_at + LIFETIME < now else None
    return None
