"""The stored state of a managed volume. Times are the leader's, in nanoseconds."""

from __future__ import annotations

import msgspec

from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.labels.volume_options import BackupPolicy


class _Part(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    pass


class VolumeStandby(_Part, frozen=True, kw_only=True):
    node_id: str
    snapshot: int = 0  # the last confirmed one; it has every write from before this time
    epoch: int = 0  # a snapshot of another epoch is never promoted
    attempted_at: int = 0
    error: str = ""  # of the last attempt
    failures: int = 0  # consecutive ones
    failed_at: int = 0
    lost_snapshot: int = 0  # it was confirmed, and the pool has lost it since


class KeptCopy(_Part, frozen=True, kw_only=True):
    """A Docker volume with earlier data. It stays until it is pruned."""

    node_id: str
    name: str  # "": only staged data or snapshots
    reason: str  # "moved", "partial" (no name), or "diverged": it may have data that the owner lacks
    at: int = 0
    snapshot: int = 0  # the copy is this snapshot of a standby, and has no name
    verified: bool = False  # partial: its node has confirmed that data remains
    is_ahead: bool = False  # a snapshot from a time that the managers' state has lost
    may_be_older: bool = False  # than ``at`` suggests, because its node's pool has gone back in time

    @property
    def id(self) -> str:
        """What ``swarmctl volume restore --copy`` takes; "" for a partial copy."""
        return str(self.snapshot) if self.snapshot else self.name


class InstantCopy(_Part, frozen=True, kw_only=True):
    """What a backup's point-in-time copy has cost. Durations are nanoseconds."""

    size: int = 0
    is_snapshot: bool = False  # of a pool, which has neither of the limits
    room: int = 0  # the bytes that the node's disk had for it
    pause: int = 0  # 0: no writer was running
    pause_limit: int = 0
    reason: str = ""  # why the volume's server was not dumped, or why the copy was skipped
    is_skipped: bool = False  # it was impossible, so the files were read while in use


class VolumeBackup(_Part, frozen=True, kw_only=True):
    id: str  # of the restic snapshot
    at: int = 0
    size: int = 0
    group: str = ""  # the same for volumes that were backed up together; only in reports
    history: str = ""  # in a listing, and in a volume's ``last_backup`` once that history has ended
    swarm: str = ""  # the id of the swarm that made it; only in a listing
    host: str = ""  # This and the rest are only in a listing.
    lineage: str = ""  # see ``objects.backup_choice``
    ended_at: int = 0  # 0: unknown
    order: int = 0  # sorts backups as they were made
    since: int = 0  # the ``order`` of its history's first backup; 0: its own, or unknown
    shrunk_from: str = ""  # Also in ``last_backup``, like the next. The id of the last backup of normal size.
    former_size: int = 0  # of that backup
    is_empty: bool = False  # a dump of a few bytes whose size nobody has accepted
    instant: InstantCopy | None = None  # Only in ``last_backup`` and in the report of a backup.
    # "instant": a point-in-time copy replaced the dump. "files": no such copy was possible.
    fallback: str = ""


class DumpLoad(_Part, frozen=True, kw_only=True):
    """A verification's load of a database's dump into a scratch container."""

    state: str  # "loaded", "failed", "skipped" or "no-dump"; until then "expected" or "possible"
    detail: str = ""  # what the server has read, or the cause
    backup_id: str = ""
    image: str = ""  # of the service when the verification began
    at: int = 0


class BackupHealth(_Part, frozen=True, kw_only=True):
    """What reading a repository has shown. See ``data.backups.control.health``."""

    verified: VolumeBackup | None = None  # the newest backup that was read completely
    verified_at: int = 0
    attempted_at: int = 0  # when the last verification of the newest backup ended
    error: str = ""  # why that one could not finish
    failures: int = 0  # consecutive ones
    damage: str = ""  # the error that showed it; cleared once a new backup has been verified
    damaged_at: int = 0
    repaired_at: int = 0  # of the last attempt
    damaged_backups: tuple[str, ...] = ()  # the ids of those that a repair and a new backup did not complete
    load: DumpLoad | None = None  # The last one of the newest backup.
    failed_load: DumpLoad | None = None  # until a later one succeeds


class BackupRepository(_Part, frozen=True, kw_only=True):
    """The repository of a volume's last backup."""

    location: str  # as in ``BackupPolicy``
    checks: int = 0  # how many it has passed
    checked_at: int = 0
    health: BackupHealth = BackupHealth()
    other_writer: VolumeBackup | None = None  # A recent backup of another swarm.


class BackupLookup(_Part, frozen=True, kw_only=True):
    """Whether the repository of a new volume already has backups."""

    location: str  # as in ``BackupPolicy``
    state: str = "due"  # see ``data.backups.restore.lookups``
    error: str = ""
    retry_at: int = 0  # When to repeat the last lookup, if it finds the directory unmounted.
    backup_of: str = ""  # The folder's other name, if that has the newest backup.


class OutsideData(_Part, frozen=True, kw_only=True):
    """A place where a volume's writer can store data that the volume's copies lack."""

    path: str  # in the container
    kind: str  # "anonymous", "bind" or "volume": a mount of the container; "host": a mount point on its node
    relation: str = "inside"  # to the volume's mount: "inside", "around" or "elsewhere"
    source: str = ""  # the name of the Docker volume, or the path on the node
    has_data: bool = True
    replaces: bool = False  # it has data while the volume has none


class StateBackup(_Part, frozen=True, kw_only=True):
    """The backups of the swarm's own state to a target."""

    location: str
    history: str = ""  # as in ``ManagedVolume``
    last_backup: VolumeBackup | None = None
    attempted_at: int = 0
    error: str = ""  # of the last attempt
    failures: int = 0  # consecutive attempts that stored nothing, or lack an image or the newest key
    checks: int = 0
    checked_at: int = 0
    health: BackupHealth = BackupHealth()
    digest: str = ""  # of the state in ``last_backup`` (``state_changes``); "": unknown
    requested_index: int = 0  # a client waits for an attempt that starts at this index of the log or later
    attempted_index: int = 0  # at the start of the last attempt
    stored_index: int = 0  # ``last_backup`` has every write up to this one
    scheduled_at: int = 0  # the start of the last scheduled backup that was stored
    pruned_at: int = 0  # when retention was last applied to the other backups
    secret: str = ""  # the name of the last secret that is known to open the repository
    other_writer: VolumeBackup | None = None  # As in ``BackupRepository``.


class VolumeOperation(_Part, frozen=True, kw_only=True):
    """Volumes whose operations have the same ``id`` take each step together."""

    id: str
    kind: str  # move, adopt, replicate, failover, backup, verify, rekey, restore, prune or remove
    target: str  # node id
    steps: tuple[str, ...] = ()  # the current one first
    done: bool = False  # the current step has succeeded
    error: str = ""
    holds: bool = False  # no task may use the volume
    forced: bool = False  # an operator confirmed that the unreachable owner is off
    automatic: bool = False
    snapshot: int = 0
    parent: int = 0  # the snapshot of the previous step
    group: tuple[str, ...] = ()  # the volumes that get ``snapshot`` at one instant
    copy: KeptCopy | None = None  # restore: its source instead of a backup
    existing: str = "fail"  # as in ``VolumeStep``
    remaining: tuple[str, ...] = ()  # prune, remove: the nodes that follow ``target``
    backup: BackupPolicy | None = None
    backup_id: str = ""  # restore: a restic snapshot, or "latest"
    backup_of: str = ""  # restore: the volume's name in the repository
    restored: VolumeBackup | None = None  # restore: the backup that was fetched
    host_names: dict[str, str] = {}  # restore: those of that backup, as in ``VolumeReport``
    deleted: tuple[VolumeBackup, ...] = ()  # backup: the newest that retention deleted
    deleted_count: int = 0  # of all that it deleted
    accepts_size: bool = False  # backup: it counts as normal, however much it has shrunk
    load: DumpLoad | None = None  # verify
    removed_keys: int | None = None  # rekey: of earlier passwords; None: unknown
    loss: int = 0  # failover: the period whose writes may be missing
    former_owner: str = ""  # failover: a node id
    may_lose_more: bool = False  # failover: no lease ends the writers of a cut-off owner
    written_until: int = 0  # restore: that of the data which it has replaced
    size: int = 0  # bytes in the first pass
    source: str = ""  # move: the node to return to if the task cannot start
    failures: int = 0  # of the attempts just before this one
    omitted: tuple[str, ...] = ()  # paths in the container whose data it leaves out
    deadline: int = 0  # of the current step
    started_at: int = 0
    finished_at: int = 0


class ManagedVolume(Record, frozen=True, kw_only=True, tag="managedvolume"):
    """A local volume with one owner. ``id`` is its name."""

    owner: str  # node id
    hostname: str = ""  # of the owner; outlives the node's record
    epoch: int = 1  # 0: it has no data yet
    lost_at: int = 0  # since when the owner is down, lacks the volume, or has an older copy than a standby
    replicated: bool = False  # it is a subvolume in the owner's pool
    standbys: tuple[VolumeStandby, ...] = ()
    copies: tuple[KeptCopy, ...] = ()
    operations: tuple[VolumeOperation, ...] = ()  # a replication for each standby, and at most one other
    results: dict[str, VolumeOperation] = {}  # the last finished operation of each kind, except replications
    last_snapshot: int = 0
    last_backup: VolumeBackup | None = None  # the last successful one, which may be of other data
    backup_due: int = 0  # scheduled backups up to this time have been started
    # Tags the backups of the present data. Cleared when other data replaces it.
    history: str = ""
    repository: BackupRepository | None = None
    surveyed: tuple[str, ...] = ()  # The nodes whose snapshots this record accounts for.
    # The snapshots that each of them may have: any up to the first number, and the other numbers.
    offered: dict[str, tuple[int, ...]] = {}
    verification: VolumeOperation | None = None  # It only reads backups, so it runs beside the others.
    awaits_first_backup: bool = False  # It is new, so that backup may stop its task at any time.
    backup_secret: str = ""  # The name of the last secret that is known to open ``repository``.
    lookup: BackupLookup | None = None  # Until the volume is known to displace no backups.
    outside: tuple[OutsideData, ...] = ()  # The result of the last inspection.
    inspected: str = ""  # the id of the container that was inspected when it started
    # The periods whose writes the data lacks because of restores, oldest first.
    gaps: tuple[tuple[int, int], ...] = ()
    diverged_since: int = 0  # The snapshot of its first failover: later copies may have lost writes.
    # For the next three, see ``data.failover``.
    broken_at: int = 0  # since when the owner reports a fault of its pool, or a condition that breaks it
    written_until: int = 0  # no task has written since; 0: one may be writing
    leased_until: int = 0  # the owner is granted no lease after this time; 0: no limit
    replaced_at: int = 0  # Backups from before this time are of other data than the owner's.
    was_deleted: bool = False  # The data of ``own_backup`` is gone, so a volume of this name is another one.

    @property
    def own_backup(self) -> VolumeBackup | None:
        """The last backup, unless other data has taken the volume's place since."""
        last = self.last_backup
        return last if last and last.at >= self.replaced_at else None

    @property
    def has_only_former_backups(self) -> bool:
        """Whether the volume has backups, but only of other data."""
        return self.last_backup is not None and self.own_backup is None

    @property
    def operation(self) -> VolumeOperation | None:
        return next((op for op in self.operations if op.kind != "replicate"), None)

    @property
    def replications(self) -> tuple[VolumeOperation, ...]:
        return tuple(op for op in self.operations if op.kind == "replicate")
