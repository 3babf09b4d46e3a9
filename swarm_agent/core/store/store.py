"""The state machine: applies log entries in order, with the same result on every manager."""

from __future__ import annotations

import logging
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, TypeVar

import msgspec
from msgspec.structs import force_setattr

from swarm_agent.core.objects import features
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.errors import ReleaseTooOld
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.certificate_records import (
    ISSUERS_ID,
    CertificateIssuers,
    SiteCertificate,
)
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.notification_records import NOTIFICATIONS_ID, Notifications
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
from swarm_agent.core.store import receipts, staging
from swarm_agent.core.store.derived import DerivedValues
from swarm_agent.core.store.pending_view import PendingView
from swarm_agent.core.store.replay import StateReader
from swarm_agent.core.store.sharing import Sharing
from swarm_agent.core.store.snapshots import NewerFormat, SnapshotView
from swarm_agent.core.store.tables import INDEXES, KINDS, Table, View
from swarm_agent.core.store.uniqueness import may_be_stored
from swarm_agent.core.store.writes import (
    CannotApply,
    Delete,
    Group,
    Put,
    SetStatus,
    UnknownEntry,
    Write,
    decode_entry,
    entry_digest,
)

log = logging.getLogger(__name__)

T = TypeVar("T")

REFERENCED = ("secret", "config", "network")
CONVERSION_MARKER = "conversion"  # the id of a ``GroupPart``, which the previous release can store too


class Change(msgspec.Struct, frozen=True, gc=False):
    """A changed row before and after; ``old`` is ``None`` for a new row, ``new`` for a deleted one."""

    old: Any
    new: Any

    @property
    def row(self) -> Any:
        return self.old if self.new is None else self.new


class ApplyResult(msgspec.Struct, frozen=True):
    """The result of an entry: its index, and for each group whether it was applied."""

    index: int
    accepted: tuple[bool, ...]


_WITH_CLAIMS = frozenset((Service, Network, Secret, Config, StoredImage))  # checked by ``uniqueness``
_WITH_SPEC_VERSION = frozenset((Node, Service, Cluster, Secret, Config))

Watcher = Callable[[int, Sequence[Change]], None]
_NONE: Mapping[int, str] = MappingProxyType({})
_PRESENT_FORM = StateReader()


class Store:
    """The committed state: written by :meth:`apply` and :meth:`restore` only, read as a :class:`View`.

    An entry or snapshot that needs a higher feature level or a later release is refused with ReleaseTooOld before any of it is applied. The
    manager stops there and continues from the same entry after an upgrade.

    Watchers are called after each entry, in order, with all its changes. They must not raise or write.
    """

    def __init__(
        self,
        level: int | None = None,
        skipped: Mapping[int, str] = _NONE,
        reader: StateReader = _PRESENT_FORM,
    ) -> None:
        """``skipped``: digests of the entries to do without, by index."""
        # the highest feature level that this manager accepts
        self.level = features.CURRENT if level is None else level
        self.refused = ""  # message of the ReleaseTooOld that was raised; "" if none was
        self.index = 0  # Raft index of the last applied entry
        self.now = 0  # time of that entry, nanoseconds; never decreases, though leaders' clocks differ
        self.by = ""  # the client who asked for that entry; "" if the swarm decided it
        self.did = ""  # as in ``StoreEntry``, of that entry; likewise the next one
        self.mark = ""  # as in ``StoreEntry``, of that entry
        self.skipped = ""  # digest of that entry, if this manager does without it
        self._skipped = skipped
        self._reader = reader
        self.jumped = False  # true while watchers are called for a restored state, not for an entry
        self._derived = derived = DerivedValues()
        self.tables: dict[type[Record], Table[Any]] = {cls: Table(cls, derived) for cls in INDEXES}
        self._sharing = Sharing(self.tables)
        self._watchers: tuple[tuple[Watcher, frozenset[type[Record]]], ...] = ()

    # --- View ------------------------------------------------------------------------------------------------
    @property
    def nodes(self) -> Table[Node]:
        return self.tables[Node]

    @property
    def services(self) -> Table[Service]:
        return self.tables[Service]

    @property
    def revisions(self) -> Table[Revision]:
        return self.tables[Revision]

    @property
    def tasks(self) -> Table[Task]:
        return self.tables[Task]

    @property
    def networks(self) -> Table[Network]:
        return self.tables[Network]

    @property
    def attachments(self) -> Table[Attachment]:
        return self.tables[Attachment]

    @property
    def secrets(self) -> Table[Secret]:
        return self.tables[Secret]

    @property
    def configs(self) -> Table[Config]:
        return self.tables[Config]

    @property
    def contents(self) -> Table[Content]:
        return self.tables[Content]

    @property
    def stacks(self) -> Table[Stack]:
        return self.tables[Stack]

    @property
    def logins(self) -> Table[Login]:
        return self.tables[Login]

    @property
    def certificates(self) -> Table[SiteCertificate]:
        return self.tables[SiteCertificate]

    @property
    def issuers(self) -> CertificateIssuers | None:
        return self.tables[CertificateIssuers].get(ISSUERS_ID)

    @property
    def images(self) -> Table[StoredImage]:
        return self.tables[StoredImage]

    @property
    def volumes(self) -> Table[ManagedVolume]:
        return self.tables[ManagedVolume]

    @property
    def volume_claims(self) -> Table[VolumeClaim]:
        return self.tables[VolumeClaim]

    @property
    def cluster(self) -> Cluster | None:
        table: Table[Cluster] = self.tables[Cluster]
        for row in table.rows.values():  # cheaper than next(), and this is read very often
            return row
        return None

    @property
    def notifications(self) -> Notifications | None:
        return self.tables[Notifications].get(NOTIFICATIONS_ID)

    def derive(self, key: Hashable, compute: Callable[[], T]) -> T:
        return self._derived.derive(key, compute)

    @property
    def feature_level(self) -> int:
        """The cluster's feature level, which limits what may be written."""
        cluster = self.cluster
        return features.PREVIOUS if cluster is None else self._reader.read_level(cluster.feature_level)

    @property
    def awaits_conversion(self) -> bool:
        """Whether the rows are of a release before the previous one, so that only a leader may read them."""
        return self.feature_level < features.PREVIOUS or CONVERSION_MARKER in self.tables[GroupPart].rows

    # --- state machine -----------------------------------------------------------------------------------------
    def apply(self, index: int, term: int, data: bytes) -> ApplyResult:  # noqa: ARG002 - the log's signature
        """Apply a committed entry. A group is applied as a whole, or not at all if a check fails.

        Raises:
            ReleaseTooOld: see above.
            CannotApply: a part of the entry may have been applied; the store must not be used any more.
            Exception: of a watcher. The entry itself was applied.
        """
        if index in self._skipped:
            if (found := entry_digest(data)) == self._skipped[index]:
                return self._skip(index, found)
            log.warning(
                "skip_entries names %d:%s, but entry %d has the digest %s, so it is not skipped. The "
                "setting is wrong, or left over from another log",
                index, self._skipped[index], index, found,
            )  # fmt: skip
        try:
            result, changes = self._apply(index, data)
        except ReleaseTooOld:
            raise
        except Exception as err:
            raise CannotApply(index, data, err) from err
        self._publish(index, changes)
        return result

    def _skip(self, index: int, found: str) -> ApplyResult:
        self.by = self.did = self.mark = ""
        self.skipped, self.index = found, index
        self._publish(index, [])
        self.skipped = ""
        return ApplyResult(index, ())

    def rehearse(self, data: bytes) -> None:
        """Raises what applying this entry would raise in the present state, except for watchers. Changes nothing."""
        for group in decode_entry(data).groups:
            self.rehearse_group(group)

    def rehearse_group(self, group: Group) -> None:
        """Like ``rehearse``, for a decoded group."""
        for write in group.writes:
            self._is_current(write)
            if isinstance(write, Put):
                self.tables[type(write.record)].rehearse(write.record)
        self._is_unique(group)

    def _apply(self, index: int, data: bytes) -> tuple[ApplyResult, list[Change]]:
        try:
            entry = decode_entry(self._reader.read_entry(data, self.cluster))
            groups = [self._join(group) if group.parts else group for group in entry.groups]
        except UnknownEntry as err:
            raise self._refusal(
                f"log entry {index} holds a kind of write or record that this release does not know ({err})"
            ) from err
        for group in filter(None, groups):
            for write in group.writes:
                if isinstance(write, Put) and isinstance(write.record, Cluster):
                    self._check_level(write.record.feature_level)
        changes: list[Change] = []
        self.now = now = max(self.now, entry.now)
        self.by, self.mark, self.did = entry.by, entry.mark, entry.did
        accepted = tuple([group is not None and self._group(group, index, now, changes) for group in groups])
        if parts := self.tables[GroupPart].rows:
            used = {id_ for group in entry.groups for id_ in group.parts}
            done = [p.id for p in parts.values() if p.id in used or p.created_at + staging.LIFETIME < now]
            changes.extend(Change(self.tables[GroupPart].delete(id_), None) for id_ in done)
        if (table := self.tables[WriteReceipt]).rows:
            changes.extend(Change(*pair) for pair in receipts.trim(table, now))
        self.index = index
        return ApplyResult(index, accepted), changes

    def _join(self, group: Group) -> Group | None:
        """Return a staged group with its writes; None if a part has expired, which rejects it."""
        rows = self.tables[GroupPart].rows
        if not all(id_ in rows for id_ in group.parts):
            return None
        return Group(group.key, staging.join_parts([rows[id_] for id_ in group.parts]))

    def snapshot(self) -> SnapshotView:
        """All rows as of the last applied entry; later entries do not change it."""
        rows = (tuple(t.rows.values()) for t in self.tables.values())
        return SnapshotView(self.index, self.now, self.feature_level, rows)

    def restore(self, index: int, pieces: Iterable[bytes]) -> None:
        """Replace the whole state; watchers get the difference. An unreadable snapshot changes nothing."""
        try:
            head, found = self._reader.read_snapshot(pieces)
        except NewerFormat as err:
            raise self._refusal(str(err)) from err
        self._check_level(head.level)
        rows = [row for some in found for row in some]
        rows.sort(key=lambda row: isinstance(row, Task))  # tasks last: they share values with the other rows
        self.now = head.now
        changes: list[Change] = []
        kept: dict[type[Record], set[str]] = {cls: set() for cls in self.tables}
        for row in rows:
            kept[type(row)].add(row.id)
            table = self.tables[type(row)]
            if type(row) is Task:
                self._sharing.task(row, table.rows.get(row.id))
            old = table.put(row)
            if old != row:
                changes.append(Change(old, row))
        for cls, table in self.tables.items():
            vanished = [i for i in table.rows if i not in kept[cls]]
            changes.extend(Change(table.delete(i), None) for i in vanished)
        self.index = index
        self.jumped = True
        self._publish(index, changes)
        self.jumped = False

    def _check_level(self, level: int) -> None:
        why = features.too_low(self.level, self._reader.read_level(level))
        if why:
            self.refused = why
            raise ReleaseTooOld(why)

    def _refusal(self, what: str) -> ReleaseTooOld:
        self.refused = (
            f"{what}. It knows feature levels up to {features.CURRENT}: install the release that the other managers run, "
            "and restart"
        )
        return ReleaseTooOld(self.refused)

    # --- watching ----------------------------------------------------------------------------------------------
    def watch(self, watcher: Watcher, *kinds: type[Record]) -> Callable[[], None]:
        """Call ``watcher`` after every entry from now on; returns a function that stops this.

        With ``kinds``, it is called only for entries that change a row of one of these kinds, but still with all changes.
        """
        registered = (watcher, frozenset(kinds))
        self._watchers = (*self._watchers, registered)

        def stop() -> None:
            self._watchers = tuple(w for w in self._watchers if w is not registered)

        return stop

    def _publish(self, index: int, changes: Sequence[Change]) -> None:
        changed: set[type[Record]] | None = None
        for watcher, kinds in self._watchers:
            if kinds:
                if changed is None:
                    changed = {type(change.row) for change in changes}
                if kinds.isdisjoint(changed):
                    continue
            watcher(index, changes)

    # --- one group ---------------------------------------------------------------------------------------------
    def accepts(self, group: Group) -> bool:
        """Return whether the group would be applied in the present state."""
        claiming = releasing = False
        for write in group.writes:
            if not self._is_current(write):
                return False
            claiming = claiming or (type(write) is Put and type(write.record) in _WITH_CLAIMS)
            releasing = releasing or (type(write) is Delete and write.kind in REFERENCED)
        if not (claiming or releasing):
            return True
        rules = self._reader.get_rules(self.cluster)
        if claiming and rules.checks_uniqueness and not self._is_unique(group):
            return False
        return not rules.checks_references or keeps_references(self, group)

    def _group(self, group: Group, index: int, now: int, changes: list[Change]) -> bool:
        if not self.accepts(group):
            return False
        for write in group.writes:
            if isinstance(write, Put):
                changes.append(self._put(write.record, index, now))
            elif isinstance(write, SetStatus):
                change = self._set_status(write, index, now)
                if change is not None:
                    changes.append(change)
            else:
                gone = self.tables[KINDS[write.kind]].delete(write.id)
                if gone is not None:
                    changes.append(Change(gone, None))
        return True

    def _is_unique(self, group: Group) -> bool:
        """Whether names, ports and subnets are still unique with all writes of the group."""
        claiming = [w.record for w in group.writes if isinstance(w, Put) and type(w.record) in _WITH_CLAIMS]
        freeing = any(isinstance(w, Delete) and KINDS[w.kind] in _WITH_CLAIMS for w in group.writes)
        view: View = self
        if len(claiming) > 1 or freeing:  # one may take what another gives up
            view = draft = PendingView(self)
            for write in group.writes:
                if isinstance(write, Put):
                    draft.put(write.record)
                elif isinstance(write, Delete):
                    draft.remove(KINDS[write.kind], write.id)
        return all(may_be_stored(view, row, self.tables[type(row)].rows.get(row.id)) for row in claiming)

    def _is_current(self, write: Write) -> bool:
        if isinstance(write, Put):
            current = self.tables[type(write.record)].rows.get(write.record.id)
        elif isinstance(write, SetStatus):
            task = self.tasks.rows.get(write.task_id)
            return task is not None and task.version == write.expect
        else:
            current = self.tables[KINDS[write.kind]].rows.get(write.id)
        return (0 if current is None else current.version) == write.expect

    def _put(self, record: Any, index: int, now: int) -> Change:
        """Store ``record``, which was just decoded from the entry: nothing else refers to it, so it can be stamped in place."""
        kind = type(record)
        table = self.tables[kind]
        old = table.rows.get(record.id)
        if kind is Task:
            self._sharing.task(record, old)
        elif kind in _WITH_SPEC_VERSION:
            rules = self._reader.get_rules(self.cluster)
            untracked = kind in (Secret, Config) and not rules.keeps_content_spec_version
            if old is not None and old.spec == record.spec and not untracked:
                force_setattr(record, "spec", old.spec)
                force_setattr(record, "spec_version", old.spec_version)
            elif kind is Service and old is not None and old.scaling != record.scaling:
                force_setattr(record, "spec_version", old.spec_version)  # only the count has changed
            else:
                force_setattr(record, "spec_version", index)
        force_setattr(record, "version", index)
        force_setattr(record, "created_at", now if old is None else old.created_at)
        force_setattr(record, "updated_at", now)
        table.put(record)
        return Change(old, record)

    def _set_status(self, write: SetStatus, index: int, now: int) -> Change | None:
        tasks = self.tasks
        old = tasks.rows.get(write.task_id)
        if old is None:
            return None  # deleted by an earlier write of its group
        self._sharing.status(write.status)
        row = msgspec.structs.replace(old, status=write.status, version=index, updated_at=now)
        tasks.swap(row, old)
        return Change(old, row)


def keeps_references(view: View, group: Group) -> bool:
    """Whether the group leaves no new dangling reference. ``view``: the state before it.

    Referential integrity of services: their secrets, configs and networks exist.
    The API checks this too, but two concurrent requests can both pass there. The store rejects the second one,
    which is then decided again and gets the usual error.
    """
    written = {write.record.id: write.record for write in group.writes if isinstance(write, Put)}
    deleted = {(write.kind, write.id) for write in group.writes if isinstance(write, Delete)}

    def list_references(service: object) -> set[tuple[str, str]]:
        if not isinstance(service, Service) or ("service", service.id) in deleted:
            return set()
        container = defaults.container(service.spec.task_template)
        revision = written.get(service.revision_id) or view.revisions.get(service.revision_id)
        return {
            *(("secret", ref.secret_id or "") for ref in container.secrets or ()),
            *(("config", ref.config_id or "") for ref in container.configs or ()),
            *(("network", id_) for id_ in (revision.networks if isinstance(revision, Revision) else ())),
        }

    for row in written.values():
        for kind, id_ in list_references(row) - list_references(view.services.get(row.id)):
            if (kind, id_) in deleted or (id_ not in written and view.tables[KINDS[kind]].get(id_) is None):
                return False
    if not any(kind in REFERENCED for kind, _ in deleted):
        return True
    return all(deleted.isdisjoint(list_references(written.get(s.id, s))) for s in view.services.all())
