"""A private copy of a store, which takes writes of its own and follows the original in all other rows. Pure.

Both share their rows, which are frozen. If both have changed a row, the copy keeps its own version, unless a
client has changed the original: that change is the newer one. A new object of a client also replaces one of
the copy that has the same name.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.stored.receipt_records import WriteReceipt
from swarm_agent.core.objects.stored.records import GroupPart
from swarm_agent.core.store.store import ApplyResult, Change, Store
from swarm_agent.core.store.tables import INDEXES
from swarm_agent.core.store.writes import Delete, Put, decode_entry

RowKey = tuple[type[Record], str]
_UNSHARED = (WriteReceipt, GroupPart)


def _is_same(one: Any, other: Any) -> bool:
    """Compare two states of a row. A write that only guards against a race changes nothing but its stamps."""
    if one is None or other is None:
        return one is other
    return bool(one == replace(other, version=one.version, updated_at=one.updated_at))


class DraftStore(Store):
    """Watchers get the followed changes too, while ``jumped`` is true. Call ``close`` at the end."""

    def __init__(self, base: Store) -> None:
        super().__init__(base.level)
        self.base = base
        self.index, self.now = base.index, base.now
        self.size = 0  # bytes of all its entries
        self._originals: dict[RowKey, Record | None] = {}  # of the written rows, before their first write
        self._behind: dict[RowKey, bool] = {}  # changed in the base; True if by a client
        self._has_lost_writes = False
        for kind, table in base.tables.items():
            if kind not in _UNSHARED:
                self.tables[kind].copy_from(table)
        self.close = base.watch(self._note)

    def _note(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        for change in changes:
            key = type(change.row), change.row.id
            if key[0] not in _UNSHARED:
                is_clients = bool(self.base.by) and not _is_same(change.old, change.new)
                self._behind[key] = is_clients or self._behind.get(key, False)

    def _apply(self, index: int, data: bytes) -> tuple[ApplyResult, list[Change]]:
        """Unlike the base, keep all receipts: the keys that clients send have the base's index."""
        entry, changes = decode_entry(data), list[Change]()
        accepted = tuple([self._group(group, index, entry.now, changes) for group in entry.groups])
        for change in changes:
            if not isinstance(change.row, _UNSHARED) and not _is_same(change.old, change.new):
                self._originals.setdefault((type(change.row), change.row.id), change.old)
        self.index, self.size = index, self.size + len(data)
        return ApplyResult(index, accepted), changes

    def follow(self) -> None:
        """Take over what has changed in the base."""
        behind, self._behind, changes = self._behind, {}, list[Change]()
        for (kind, id_), is_clients in behind.items():
            if (kind, id_) in self._originals and not is_clients:
                continue
            row = self.base.tables[kind].get(id_)
            for other in self._list_namesakes(row):
                changes.append(self._replace(kind, other.id, None))
            if row is not None or self.tables[kind].get(id_) is not None or (kind, id_) in self._originals:
                changes.append(self._replace(kind, id_, row))
        self.index, self.now = max(self.index + bool(changes), self.base.index), self.base.now
        self.jumped = True
        self._publish(self.index, [one for one in changes if one.row is not None])
        self.jumped = False

    def _list_namesakes(self, row: Record | None) -> list[Record]:
        """Return the rows that only this copy has, and whose name a row of the base has taken."""
        if row is None or (get_name := INDEXES[type(row)].get("name")) is None:
            return []
        found = self.tables[type(row)].by("name", get_name(row))
        return [one for one in found if self._originals.get((type(row), one.id), one) is None]

    def _replace(self, kind: type[Record], id_: str, row: Record | None) -> Change:
        if (kind, id_) in self._originals:
            del self._originals[kind, id_]
            self._has_lost_writes = True
        return Change(self.tables[kind].delete(id_) if row is None else self.tables[kind].put(row), row)

    def list_writes(self) -> list[Put | Delete] | None:
        """Return the writes that give the base this copy's changes; None if it has changed such a row."""
        writes: list[Put | Delete] = []
        for (kind, id_), original in self._originals.items():
            stored, row = self.base.tables[kind].get(id_), self.tables[kind].get(id_)
            if not _is_same(original, stored):
                return None
            version = stored.version if stored is not None else 0
            if not _is_same(stored, row):
                writes.append(
                    Delete(kind.__name__.lower(), id_, version) if row is None else Put(row, version)
                )
        return None if self._has_lost_writes else writes
