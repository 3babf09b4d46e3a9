"""Tables of rows with indexes, and the read interface for all decisions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping
from functools import wraps
from operator import attrgetter
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, TypeVar, cast

from swarm_agent.core.objects import data_mounts
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.databases import directories
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels import host_paths, http_routes
from swarm_agent.core.objects.ports import published_ports
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.certificate_records import CertificateIssuers, SiteCertificate
from swarm_agent.core.objects.stored.host_name_records import SlotHostName
from swarm_agent.core.objects.stored.identity_records import ClientTrust, Identity
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.notification_records import Notifications
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.receipt_records import WriteReceipt
from swarm_agent.core.objects.stored.records import (
    Attachment,
    Cluster,
    Config,
    Content,
    GroupPart,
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
from swarm_agent.core.store import dependency_index, volume_index
from swarm_agent.core.store.derived import DerivedValues, is_relevant

_RUNNING, _COMPLETE = TaskState.RUNNING, TaskState.COMPLETE
R = TypeVar("R", bound=Record)
T = TypeVar("T")
P = ParamSpec("P")
R_co = TypeVar("R_co", bound=Record, covariant=True)
KeyOf = Callable[[Any], Hashable]
KeysOf = Callable[[Any], Collection[Hashable]]

INDEXES: dict[type[Record], dict[str, KeyOf]] = {
    Cluster: {},
    Node: {"hostname": lambda n: n.description.hostname.lower(), "role": lambda n: n.role},
    Service: {
        "name": lambda s: (s.spec.name or "").lower(),
        "stack": lambda s: (s.spec.labels or {}).get(STACK_LABEL, ""),
    },
    Revision: {"service": lambda r: r.service_id},
    Task: {
        "service": attrgetter("service_id"),
        "node": attrgetter("node_id"),
        "slot": attrgetter("service_id", "slot", "preset"),
    },
    Network: {"name": lambda n: (n.spec.name or "").lower()},
    Attachment: {"node": attrgetter("node_id")},
    Secret: {"name": lambda s: (s.spec.name or "").lower()},
    Config: {"name": lambda c: (c.spec.name or "").lower()},
    Content: {"owner": attrgetter("owner")},
    Stack: {},
    StackPolicy: {},
    Login: {},
    Identity: {},
    ClientTrust: {},
    SiteCertificate: {},
    CertificateIssuers: {},
    Notifications: {},
    VolumeClaim: {
        "volume": attrgetter("volume"),
        "service": attrgetter("service"),
        "slot": attrgetter("service", "slot"),
    },
    ManagedVolume: {"backed-up": lambda v: bool(v.last_backup or v.backup_due)},
    StoredImage: {"repository": attrgetter("repository")},
    HostPath: {},
    SlotHostName: {
        "data": attrgetter("data"),
        "service": attrgetter("service"),
        "place": attrgetter("data", "slot", "node"),
    },
    GroupPart: {},
    WriteReceipt: {},
}

MULTI_INDEXES: dict[type[Record], dict[str, KeysOf]] = {
    Service: {
        "awaits": dependency_index.list_index_keys,
        "port": published_ports,
        "volume": volume_index.list_index_keys,
        "volume-group": volume_index.list_group_keys,
        "host-path": lambda s: {
            path for spec in (s.spec, s.previous_spec) if spec for path in host_paths.list_paths(spec.labels)
        },
        "http-host": lambda s: http_routes.list_index_keys(s.spec.labels),
    },
    Revision: {"data-directory": directories.list_index_keys, "data-source": data_mounts.list_index_keys},
    Node: {
        "held-port": lambda n: {(p.protocol, p.number) for p in n.description.held_ports},
        "has-firewall": lambda n: () if n.description.firewall is None else (True,),
        "compose-replica": attrgetter("description.compose_replicas"),
    },
    StoredImage: {"name": attrgetter("names")},
}
"""Indexes in which a row can have any number of keys."""


def _service_if_ready(task: Task) -> str:
    """As ``task.ready``, which is asked twice for each write."""
    return task.service_id if task.status.state == _RUNNING and task.desired_state <= _COMPLETE else ""


def _update_state(service: Service) -> str:
    return service.update_status.state if service.update_status is not None else ""


TALLIES: dict[type[Record], dict[str, KeyOf]] = {
    Service: {"update": _update_state},
    Node: {"state": attrgetter("status.state")},
    # "ready": how many tasks of each service receive traffic; those that do not are counted under ""
    Task: {"state": attrgetter("status.state"), "ready": _service_if_ready},
}
"""Row counts by value, maintained with every write."""

KINDS: dict[str, type[Record]] = {cls.__name__.lower(): cls for cls in INDEXES}


class Rows(Protocol[R_co]):
    """Read access to one kind of record."""

    def get(self, id_: str) -> R_co | None: ...
    def all(self) -> Iterator[R_co]: ...
    def by(self, index: str, key: Hashable) -> Iterator[R_co]: ...
    def has(self, index: str, key: Hashable) -> bool: ...
    def __len__(self) -> int: ...


class Table(Generic[R]):
    """The stored rows of one kind, in insertion order, with their indexes and tallies.

    An index bucket with a single row is just its id, one with more a dict of ids. This saves memory, as nearly every slot has one task.
    """

    __slots__ = ("_derived", "_index_list", "_indexes", "_multi_list", "_tallies", "rows", "tallies")

    def __init__(self, kind: type[R], derived: DerivedValues | None = None) -> None:
        self._derived = derived
        keys, multi, tallies = INDEXES[kind], MULTI_INDEXES.get(kind, {}), TALLIES.get(kind, {})
        self.rows: dict[str, R] = {}
        self._indexes: dict[str, dict[Hashable, str | dict[str, None]]] = {
            name: {} for name in (*keys, *multi)
        }
        self._index_list = [(key_of, self._indexes[name]) for name, key_of in keys.items()]
        self._multi_list = [(keys_of, self._indexes[name]) for name, keys_of in multi.items()]
        self.tallies: dict[str, Counter[Any]] = {name: Counter() for name in tallies}
        self._tallies = [(key_of, self.tallies[name]) for name, key_of in tallies.items()]

    def get(self, id_: str) -> R | None:
        return self.rows.get(id_)

    def all(self) -> Iterator[R]:
        """All rows. Copies the table, so that it may be changed during the iteration; do not call this on every commit."""
        return iter(list(self.rows.values()))

    def by(self, index: str, key: Hashable) -> Iterator[R]:
        bucket = self._indexes[index].get(key)
        rows = self.rows
        if bucket is None:
            return iter(())
        if isinstance(bucket, str):
            return iter((rows[bucket],))
        return iter([rows[i] for i in bucket])

    def ids(self, index: str, key: Hashable) -> list[str]:
        bucket = self._indexes[index].get(key, ())
        return [bucket] if isinstance(bucket, str) else list(bucket)

    def count(self, index: str, key: Hashable) -> int:
        """How many rows have a key in an index."""
        bucket = self._indexes[index].get(key, ())
        return 1 if isinstance(bucket, str) else len(bucket)

    def has(self, index: str, key: Hashable) -> bool:
        return key in self._indexes[index]

    def keys(self, index: str) -> list[Any]:
        """All keys of an index that have rows."""
        return list(self._indexes[index])

    def __len__(self) -> int:
        return len(self.rows)

    def copy_from(self, other: Table[R]) -> None:
        """Give an empty table the rows of another, without computing their keys again."""
        self.rows.update(other.rows)
        for name, index in other._indexes.items():
            self._indexes[name].update(
                {key: ids if isinstance(ids, str) else ids.copy() for key, ids in index.items()}
            )
        for name, tally in other.tallies.items():
            self.tallies[name].update(tally)

    def put(self, row: R) -> R | None:
        """Store a row; returns the row that it replaces."""
        id_ = row.id
        old = self.rows.get(id_)
        self.rows[id_] = row
        if self._derived and is_relevant(old, row):
            self._derived.clear()
        if old is None:
            for key_of, index in self._index_list:
                _enter(index, key_of(row), id_)
            for keys_of, index in self._multi_list:
                for key in keys_of(row):
                    _enter(index, key, id_)
            for key_of, tally in self._tallies:
                tally[key_of(row)] += 1
            return None
        for key_of, index in self._index_list:
            key, before = key_of(row), key_of(old)
            if key != before:
                _leave(index, before, id_)
                _enter(index, key, id_)
                if type(row) is Service:
                    self._restore_order(index, key)
        for keys_of, index in self._multi_list:
            now, then = keys_of(row), keys_of(old)
            if now != then:
                for key in then:
                    _leave(index, key, id_)
                for key in now:
                    _enter(index, key, id_)
        self._tally(row, old)
        return old

    def _restore_order(self, index: dict[Hashable, str | dict[str, None]], key: Hashable) -> None:
        """Sort a bucket like the table, so that a stack's services have one order on every manager."""
        if not isinstance(bucket := index[key], str):
            index[key] = {id_: None for id_ in self.rows if id_ in bucket}

    def rehearse(self, row: R) -> None:
        """Raises what :meth:`put` would raise."""
        for key_of, _ in (*self._index_list, *self._tallies):
            hash(key_of(row))
        for keys_of, _ in self._multi_list:
            hash(tuple(keys_of(row)))

    def swap(self, row: R, old: R) -> None:
        """Replace ``old`` by a row with the same keys in all indexes."""
        self.rows[old.id] = row
        if self._derived:
            self._derived.clear()
        self._tally(row, old)

    def delete(self, id_: str) -> R | None:
        old = self.rows.pop(id_, None)
        if self._derived:
            self._derived.clear()
        if old is not None:
            for key_of, index in self._index_list:
                _leave(index, key_of(old), id_)
            for keys_of, index in self._multi_list:
                for key in keys_of(old):
                    _leave(index, key, id_)
            for key_of, tally in self._tallies:
                _take(tally, key_of(old))
        return old

    def _tally(self, row: R, old: R) -> None:
        for key_of, tally in self._tallies:
            key, before = key_of(row), key_of(old)
            if key != before:
                tally[key] += 1
                _take(tally, before)


def _enter(index: dict[Hashable, str | dict[str, None]], key: Hashable, id_: str) -> None:
    bucket = index.get(key)
    if bucket is None:
        index[key] = id_
    elif isinstance(bucket, str):
        index[key] = {bucket: None, id_: None}
    else:
        bucket[id_] = None


def _leave(index: dict[Hashable, str | dict[str, None]], key: Hashable, id_: str) -> None:
    bucket = index[key]
    if isinstance(bucket, str):
        del index[key]
        return
    del bucket[id_]
    if len(bucket) == 1:
        index[key] = next(iter(bucket))


def _take(tally: Counter[Any], key: Any) -> None:
    tally[key] -= 1
    if not tally[key]:
        del tally[key]


def slot_index_key(service_id: str, slot_key: int | str) -> tuple[str, int, str]:
    """The key of a slot in the task index "slot". ``slot_key``: slot number or, in global modes, node id."""
    return (service_id, 0, slot_key) if isinstance(slot_key, str) else (service_id, slot_key, "")


class View(Protocol):
    """A consistent view of the cluster: the committed state, possibly with uncommitted writes on top."""

    @property
    def tables(self) -> Mapping[type[Record], Rows[Any]]:
        """For a kind of record that is known only at run time."""

    @property
    def nodes(self) -> Rows[Node]: ...
    @property
    def services(self) -> Rows[Service]: ...
    @property
    def revisions(self) -> Rows[Revision]: ...
    @property
    def tasks(self) -> Rows[Task]: ...
    @property
    def networks(self) -> Rows[Network]: ...
    @property
    def attachments(self) -> Rows[Attachment]: ...
    @property
    def secrets(self) -> Rows[Secret]: ...
    @property
    def configs(self) -> Rows[Config]: ...
    @property
    def contents(self) -> Rows[Content]: ...
    @property
    def stacks(self) -> Rows[Stack]: ...
    @property
    def logins(self) -> Rows[Login]: ...
    @property
    def certificates(self) -> Rows[SiteCertificate]: ...
    @property
    def images(self) -> Rows[StoredImage]: ...
    @property
    def volumes(self) -> Rows[ManagedVolume]: ...
    @property
    def volume_claims(self) -> Rows[VolumeClaim]: ...
    @property
    def cluster(self) -> Cluster | None: ...

    def derive(self, key: Hashable, compute: Callable[[], T]) -> T:
        """Compute a value once until the next write. See ``DerivedValues`` for what it may depend on."""


def remember(query: Callable[Concatenate[View, P], T]) -> Callable[Concatenate[View, P], T]:
    """Decorate a pure query of a view. Each caller gets its own copy of a list."""

    @wraps(query)
    def recall(view: View, /, *args: P.args, **kwargs: P.kwargs) -> T:
        found = view.derive((query, args, *kwargs.items()), lambda: query(view, *args, **kwargs))
        return cast("T", found.copy()) if isinstance(found, list) else found

    return recall
