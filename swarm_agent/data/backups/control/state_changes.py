"""Decides which changes of the swarm's state a user would miss after a restore. Pure.

Every change of every kind of record counts, unless it is exempted here. A new kind therefore causes
backups without further code. The exemptions are what the swarm writes by itself while nobody changes it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.stored.certificate_records import CertificateIssuers, SiteCertificate
from swarm_agent.core.objects.stored.host_name_records import SlotHostName
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.notification_records import NotificationJournal, Notifications
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.records import (
    Attachment,
    Cluster,
    Content,
    Node,
    Revision,
    Service,
    Task,
    VolumeClaim,
)
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import Change

# A new revision also changes its service, and a new content its secret or config.
EXEMPT_KINDS: Final[frozenset[type[Record]]] = frozenset((Task, Attachment, VolumeClaim, Revision, Content))


def _reduce_service(service: Service) -> Service:
    """The autoscaler keeps ``spec_version``, so only a client's change of the replicas counts."""
    spec = replace(service.spec, mode=None)
    return replace(
        service, spec=spec, job=None, change=None, update_status=None, scaling=None, rebalancing=0, evened=0
    )


def _reduce_volume(volume: ManagedVolume) -> object:
    """Where the data and its backups are. Later backups are found in the repository."""
    location = volume.repository.location if volume.repository else ""
    reduced = (volume.owner, volume.epoch, volume.replicated, location, volume.backup_secret)
    other = volume.repository.other_writer if volume.repository else None
    return (*reduced, other.history) if other else reduced  # see ``state_backups.record_other_writer``


def _reduce_issuers(issuers: CertificateIssuers) -> CertificateIssuers:
    return replace(issuers, acme=issuers.acme and replace(issuers.acme, paused_until=0, error=""))


_REDUCERS: Final[dict[type[Record], Callable[[Any], object]]] = {
    Cluster: lambda cluster: replace(cluster, state_backup=None),
    Node: lambda node: (node.spec, node.role),
    Service: _reduce_service,
    ManagedVolume: _reduce_volume,
    HostPath: lambda path: (path.seen, path.writers),
    SlotHostName: lambda record: record.name,
    StoredImage: lambda image: replace(image, pushed_at=0, holders=(), errors={}),
    SiteCertificate: lambda site: site.current,
    CertificateIssuers: _reduce_issuers,
    Notifications: lambda settings: replace(settings, silences=(), journal=NotificationJournal()),
}


def _reduce(row: Record) -> object:
    reducer = _REDUCERS.get(type(row))
    row = replace(row, version=0, updated_at=0)
    return reducer(row) if reducer else row


def needs_backup(change: Change) -> bool:
    if type(change.row) in EXEMPT_KINDS:
        return False
    return change.old is None or change.new is None or _reduce(change.old) != _reduce(change.new)


def shows_new_writer(change: Change) -> bool:
    """Whether a volume's backup has found another swarm. The state is then backed up without a delay."""
    old, new = (
        row.repository.other_writer if isinstance(row, ManagedVolume) and row.repository else None
        for row in (change.old, change.new)
    )
    return new is not None and (old is None or old.history != new.history)


def hash_row(row: Record) -> int:
    """The sum for all rows identifies a state. With it, a new leader detects changes, including removals."""
    data = msgspec.msgpack.encode((type(row).__name__, row.id, _reduce(row)), order="deterministic")
    return int.from_bytes(hashlib.sha256(data).digest()[:16])
