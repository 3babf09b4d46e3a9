"""The audit log: who changed what in the swarm. Every manager writes it from what Raft has committed, so all have the same.

A manager that was away may have been sent the state instead of what led to it. Such a gap is an entry of its own, as is one that a full disk has left. Entries name
the fields that changed, but hold no values: these may be secret.

    <state>/audit/log       one JSON object a line; also in the journal
    <state>/audit/log.1     the one before
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from swarm_agent.core.config import AUDIT_FOLDER
from swarm_agent.core.manager.audit_actions import name_action
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.spec.diff import changed_paths
from swarm_agent.core.objects.stored.certificate_records import CertificateIssuers, SiteCertificate
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.notification_records import Notifications
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import (
    Cluster,
    Config,
    Login,
    Network,
    Node,
    Secret,
    Service,
    Stack,
    VolumeClaim,
)
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import Change, Store
from swarm_agent.core.system import supervision

log = logging.getLogger(__name__)

MOST_BYTES = 8 << 20  # of a file; then the next one begins
REMEMBERED = 1000  # entries that the API shows
MOST_FIELDS = 20  # named in an entry for each change

_AUDITED: Final = (
    Cluster,
    Node,
    Service,
    Network,
    Secret,
    Config,
    Stack,
    StackPolicy,
    Login,
    Identity,
    VolumeClaim,
    SiteCertificate,
    CertificateIssuers,
    ManagedVolume,
    Notifications,
    StoredImage,
)
_STAMPS: Final = frozenset(("version", "created_at", "updated_at", "spec_version"))


class AuditedChange(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """One object. ``before`` and ``after``: its versions; 0 if it did not exist. ``fields``: paths into its spec, and names of its other parts.
    ``action``: see ``name_action``."""

    kind: str
    id: str
    name: str = ""
    before: int = 0
    after: int = 0
    fields: tuple[str, ...] = ()
    action: str = ""


class AuditEntry(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """``index``: of the entry in Raft's log; ``at``: nanoseconds since the epoch. ``missing_from`` is only set for a gap: from that index up to ``index``, this
    manager does not know who changed what. ``skipped``: the digest of an entry that the managers do without, by ``skip_entries``. ``did``: what
    a client did that changed nothing in the swarm's state, such as a backup."""

    index: int
    at: int
    by: str = ""
    changes: tuple[AuditedChange, ...] = ()
    missing_from: int = 0
    skipped: str = ""
    did: str = ""


class AuditLog:
    """``started`` has to be called once Raft has restored what this manager had itself."""

    def __init__(self, store: Store, state_dir: Path) -> None:
        self._store = store
        self._path = state_dir / AUDIT_FOLDER / "log"
        self.entries: deque[AuditEntry] = deque(maxlen=REMEMBERED)
        self._is_new = not self._path.exists()
        self._starting = True
        self._lost_from = 0  # index of the first entry that could not be written
        self._load()
        store.watch(supervision.guard(self._committed))

    def started(self) -> None:
        self._starting = False

    def _load(self) -> None:
        for path in (self._path.with_suffix(".1"), self._path):
            try:
                raw = path.read_bytes()
                if raw and not raw.endswith(b"\n"):  # cut by a crash
                    with path.open("ab") as file:
                        file.write(b"\n")
            except OSError:
                continue
            for line in raw.splitlines()[-REMEMBERED:]:
                try:
                    self.entries.append(msgspec.json.decode(line, type=AuditEntry))
                except ValueError:  # also what is no UTF-8
                    log.warning("%s has a damaged line", path)

    @property
    def _last(self) -> int:
        """Index of the last entry that is written down. After a restart, Raft applies again what came after its snapshot."""
        return self.entries[-1].index if self.entries else 0

    def _committed(self, index: int, changes: Sequence[Change]) -> None:
        if self._store.jumped:
            if not self._starting or self._is_new:
                self._write(AuditEntry(index, self._store.now, missing_from=self._last + 1))
            return
        if index <= self._last:
            return
        if self._store.skipped:
            self._write(AuditEntry(index, self._store.now, skipped=self._store.skipped))
        if not self._store.by:
            return
        audited = tuple(_described(change) for change in changes if _is_audited(change))
        if audited or self._store.did:
            self._write(AuditEntry(index, self._store.now, self._store.by, audited, did=self._store.did))

    def _write(self, entry: AuditEntry) -> None:
        lost_from, self._lost_from = self._lost_from, 0
        if lost_from:
            self._append(AuditEntry(entry.index - 1, entry.at, missing_from=lost_from))
        self._append(entry)

    def _append(self, entry: AuditEntry) -> None:
        self.entries.append(entry)
        line = msgspec.json.encode(entry)
        log.info("audit: %s", line.decode())
        try:
            try:
                if self._path.stat().st_size > MOST_BYTES:
                    self._path.replace(self._path.with_suffix(".1"))
            except FileNotFoundError:
                self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            with self._path.open("ab") as file:
                file.write(line + b"\n")
        except OSError as err:
            if not self._lost_from:
                log.error("cannot write the audit log %s: %s", self._path, err)
            self._lost_from = self._lost_from or entry.missing_from or entry.index


def _is_audited(change: Change) -> bool:
    """Each change of a restricted stack rewrites its policy as it is, and each new use of an image its row."""
    old, new = change.old, change.new
    is_rewrite = isinstance(old, StackPolicy) and isinstance(new, StackPolicy) and old.spec == new.spec
    if isinstance(old, StoredImage) and isinstance(new, StoredImage):
        is_rewrite = msgspec.structs.replace(old, version=new.version, updated_at=new.updated_at) == new
    return isinstance(change.row, _AUDITED) and not is_rewrite


def _described(change: Change) -> AuditedChange:
    row, old, new = change.row, change.old, change.new
    specs = getattr(old, "spec", None), getattr(new, "spec", None)
    paths = changed_paths(*specs) if old is not None and new is not None and specs[0] != specs[1] else []
    return AuditedChange(
        type(row).__struct_config__.tag,
        row.id,
        _name(row),
        old.version if old is not None else 0,
        new.version if new is not None else 0,
        _fields(old, new, paths) if old is not None and new is not None else (),
        name_action(old, new, paths),
    )


def _name(row: Any) -> str:
    if isinstance(row, Node):
        return row.description.hostname
    return str(getattr(getattr(row, "spec", None), "name", "") or "")


def _fields(old: Record, new: Record, spec_paths: Sequence[str]) -> tuple[str, ...]:
    found: list[str] = []
    for name in new.__struct_fields__:
        before, after = getattr(old, name), getattr(new, name)
        if before == after or name in _STAMPS:
            continue
        if name == "spec":
            found += spec_paths
        elif name == "mutes":  # their keys say what is muted
            found += [f"mutes.{key}" for key in {**before, **after} if before.get(key) != after.get(key)]
        elif name == "receivers":  # their names are not secret
            found += [f"{name}.{key}" for key in {**before, **after} if before.get(key) != after.get(key)]
        else:
            found.append(name)
    return tuple(found[:MOST_FIELDS])
