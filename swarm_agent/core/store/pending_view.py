"""A view of the store with uncommitted writes on top. A pass of the control loop reads from it and writes to it."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping
from operator import attrgetter, length_hint
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.stored.certificate_records import SiteCertificate
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.records import (
    Attachment,
    Cluster,
    Config,
    Content,
    Login,
    Network,
    Node,
    Revision,
    Secret,
    Service,
    Stack,
    Task,
    VolumeClaim,
)
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store.derived import DerivedValues, is_relevant
from swarm_agent.core.store.tables import INDEXES, Table
from swarm_agent.core.store.writes import Delete, Group, Put, SetStatus, Write

if TYPE_CHECKING:  # the store itself uses this module
    from swarm_agent.core.store.store import Store

R = TypeVar("R", bound=Record)
T = TypeVar("T")

_STAMPED = ("version", "created_at", "updated_at")
_BUT_STATUS = attrgetter(*(f for f in Task.__struct_fields__ if f != "status" and f not in _STAMPED))


def _only_status(now: Task, stored: Task) -> bool:
    """Whether two versions of a task differ only in status."""
    # the fields that change most often
    if now.node_id != stored.node_id or now.desired_state != stored.desired_state:
        return False
    return bool(_BUT_STATUS(now) == _BUT_STATUS(stored))


class ReadMeter:
    """Counts the rows that a view's scans and index queries return."""

    rows_read = 0


class _Rows(Generic[R]):
    """One kind of record: ``local`` rows hide those of ``base``; ``gone`` holds the ids of deleted ones.

    Local rows are indexed only when an index is queried, because most rows that a pass writes are never looked up again.
    """

    __slots__ = ("_cls", "_indexed", "_late", "_meter", "base", "gone", "local")

    def __init__(self, cls: type[R], base: Table[R], meter: ReadMeter) -> None:
        self._meter = meter
        self.base = base
        self.local: dict[str, R] = {}
        self.gone: set[str] = set()
        self._cls = cls
        self._indexed: Table[R] | None = None
        self._late: dict[str, None] = {}  # ids of local rows whose index entries are missing or outdated

    def put(self, row: R) -> None:
        self.gone.discard(row.id)
        self.local[row.id] = row
        self._late[row.id] = None

    def drop(self, id_: str) -> None:
        """Discard a local row."""
        if self.local.pop(id_, None) is not None:
            self._late.pop(id_, None)
            if self._indexed is not None:
                self._indexed.delete(id_)

    def get(self, id_: str) -> R | None:
        if id_ in self.gone:
            return None
        return self.local.get(id_) or self.base.rows.get(id_)

    def all(self) -> Iterator[R]:
        hidden = self.local
        self._meter.rows_read += len(self.base.rows)
        yield from (r for r in self.base.all() if r.id not in hidden and r.id not in self.gone)
        yield from list(hidden.values())

    def by(self, index: str, key: Hashable) -> Iterator[R]:
        hidden, gone = self.local, self.gone
        stored = self.base.by(index, key)
        self._meter.rows_read += length_hint(stored)
        if not hidden and not gone:
            return stored
        found = [r for r in stored if r.id not in hidden and r.id not in gone]
        if hidden:
            found.extend(self._index().by(index, key))
        return iter(found)

    def has(self, index: str, key: Hashable) -> bool:
        return any(self.by(index, key)) if self.local or self.gone else self.base.has(index, key)

    def _index(self) -> Table[R]:
        """The local rows with their indexes."""
        if self._indexed is None:
            self._indexed = Table(self._cls)
        for id_ in self._late:
            self._indexed.put(self.local[id_])
        self._late.clear()
        return self._indexed

    def __len__(self) -> int:
        new = sum(1 for i in self.local if i not in self.base.rows)
        return len(self.base) + new - sum(1 for i in self.gone if i in self.base.rows)


class PendingView:
    """A :class:`View` with uncommitted writes on top. Writes are collected under the group key set by :meth:`group`.

    A row that is written under two keys stays in the first group, so that both decisions are accepted or rejected together.
    """

    def __init__(self, base: Store) -> None:
        self.base = base
        self.meter = ReadMeter()
        self._rows: dict[type[Record], _Rows[Any]] = {
            cls: _Rows(cls, base.tables[cls], self.meter) for cls in INDEXES
        }
        self._key = ""
        self._owner: dict[tuple[type[Record], str], str] = {}
        self._derived = DerivedValues()
        self._differs = False  # from the base, in anything that derived values depend on

    def derive(self, key: Hashable, compute: Callable[[], T]) -> T:
        if self._differs:
            return self._derived.derive((self.base.index, key), compute)
        return self.base.derive(key, compute)

    def group(self, key: str) -> None:
        """Add the writes that follow to group ``key``."""
        self._key = key

    @property
    def key(self) -> str:
        """The key of the current group."""
        return self._key

    def put(self, row: Record) -> None:
        if type(row) is not ManagedVolume or is_relevant(self.volumes.get(row.id), row):
            self._differs = True
            self._derived.clear()
        self._rows[type(row)].put(row)
        self._owner.setdefault((type(row), row.id), self._key)

    def delete(self, row: Record) -> None:
        self.remove(type(row), row.id)

    def remove(self, cls: type[Record], id_: str) -> None:
        self._differs = True
        self._derived.clear()
        rows = self._rows[cls]
        rows.drop(id_)
        rows.gone.add(id_)
        self._owner.setdefault((cls, id_), self._key)

    def row(self, cls: type[R], id_: str) -> R | None:
        """Look up a row whose kind is known only at run time."""
        found: R | None = self._rows[cls].get(id_)
        return found

    def groups(self) -> tuple[Group, ...]:
        """The collected writes, each with the version it is based on. Rows that are unchanged in the end are omitted."""
        out: dict[str, list[Write]] = {}
        for (cls, id_), key in self._owner.items():
            rows = self._rows[cls]
            stored = rows.base.get(id_)
            now = rows.get(id_)
            if now is stored or now == stored:
                continue
            expect = 0 if stored is None else stored.version
            write: Write
            if now is None:
                write = Delete(cls.__name__.lower(), id_, expect)
            elif cls is Task and stored is not None and _only_status(now, stored):
                write = SetStatus(id_, now.status, expect)
            else:
                write = Put(now, expect)
            out.setdefault(key, []).append(write)
        return tuple(Group(key, tuple(writes)) for key, writes in out.items())

    # --- View ------------------------------------------------------------------------------------------------
    @property
    def tables(self) -> Mapping[type[Record], _Rows[Any]]:
        return self._rows

    @property
    def nodes(self) -> _Rows[Node]:
        return self._rows[Node]

    @property
    def services(self) -> _Rows[Service]:
        return self._rows[Service]

    @property
    def revisions(self) -> _Rows[Revision]:
        return self._rows[Revision]

    @property
    def tasks(self) -> _Rows[Task]:
        return self._rows[Task]

    @property
    def networks(self) -> _Rows[Network]:
        return self._rows[Network]

    @property
    def attachments(self) -> _Rows[Attachment]:
        return self._rows[Attachment]

    @property
    def secrets(self) -> _Rows[Secret]:
        return self._rows[Secret]

    @property
    def configs(self) -> _Rows[Config]:
        return self._rows[Config]

    @property
    def contents(self) -> _Rows[Content]:
        return self._rows[Content]

    @property
    def stacks(self) -> _Rows[Stack]:
        return self._rows[Stack]

    @property
    def logins(self) -> _Rows[Login]:
        return self._rows[Login]

    @property
    def certificates(self) -> _Rows[SiteCertificate]:
        return self._rows[SiteCertificate]

    @property
    def images(self) -> _Rows[StoredImage]:
        return self._rows[StoredImage]

    @property
    def volumes(self) -> _Rows[ManagedVolume]:
        return self._rows[ManagedVolume]

    @property
    def volume_claims(self) -> _Rows[VolumeClaim]:
        return self._rows[VolumeClaim]

    @property
    def cluster(self) -> Cluster | None:
        rows = self._rows[Cluster]
        return next(rows.all(), None) if rows.local or rows.gone else self.base.cluster
