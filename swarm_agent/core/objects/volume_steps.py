"""The work on volumes that the leader assigns to nodes, and their reports.

A node always receives the complete list of its steps. It cancels those that are no longer listed, and waits
for them to end before it starts another on the same volume. A step is assigned again after a restart of
either side, so it must be idempotent. Success is reported only once the result is on disk.

``check``
    Fail if the ``operation`` cannot succeed here: a missing tool, pool or volume, a running container that is
    not a task, a wrong password. It runs on the owner while the task does, and changes no data.
``snapshot``
    Take ``snapshot`` of all the volumes ``names`` at one instant. A later ``serve`` or
    ``backup`` with ``names`` fails without it.
``serve``
    Let ``peer``, and nobody else, read the volume for the step with the same ``id``. If it is replicated,
    take ``snapshot`` unless it exists. Lasts until it is cancelled, and reports only errors.
``pull``
    Copy from ``peer``, which may not have its ``serve`` step yet: into a staging directory, or as
    ``snapshot`` into the pool. ``final``: the writer has stopped; compare content.
``seal``
    Fail if any running container can write to the volume. A missing volume is no error.
``stage``
    Copy the Docker volume into the staging directory of this node's pool. ``final``: as
    for ``pull``.
``activate``
    Make the staged data, or else a writable clone of ``snapshot``, the Docker volume. After an error the
    previous volume is unchanged; once it has been touched, the node retries until it succeeds. A failover
    without a ``snapshot`` installs an empty volume.
``adopt``
    Turn the Docker volume into a subvolume of the pool, with the staged data if there is any; create an empty
    one if there is no volume. Errors are as for ``activate``.
``reattach``
    Recreate the Docker volume of a subvolume; fail if there is no subvolume.
``prune``
    Delete the Docker volumes ``names``, staged data, and all snapshots except ``retain``.
``backup``, ``forget``, ``fetch``
    Back up, apply the retention policy, and restore ``backup_id`` into the staging directory.
``verify``
    Read all of ``backup_id`` from the storage, and report it in ``backups``. With
    ``check_number``, also check the repository. With ``after_damage``, report the ``damaged_backups``.
    With ``loads``, also restore its database in a scratch container, and report the ``load``.
``repair``
    Read the whole repository, and remove damaged data from its index, so that the next backup stores it
    again. Like ``verify``, it has no timeout while it makes progress.
``clone``
    Copy ``snapshot``, or else the Docker volume ``names[0]``, into the staging directory.
``survey``
    Report the volume's ``snapshots`` and whether it has ``staged`` data. It belongs to no
    operation, and retries until it succeeds. If it names a failed restore, it first deletes its data.
``lookup``
    Report the repository's newest backup, or that it is ``inaccessible``. Unless it is
    ``final``, report none if the volume has data here. Also read the repositories ``names``.
``inspect``
    Report the places ``outside`` the volume where its running task stores data. It belongs
    to no operation. A ``check`` with ``inspects`` reports them too.
``rekey``
    Add a key for ``password`` to the repository. With ``remove_keys``, remove those of ``former_passwords``.
``back-up-state``
    A query to the leader's node: store the swarm's state in the repository ``backup_of``, then ``forget``.
``image``
    Pull ``image``, so that the task does not have to while it is stopped. Also try the missing
    ``other_images``. Without a ``volume``, it prepares a standby, and has no operation.
    The node then also watches the host paths ``names``, and describes what it has of both.
``measure``, ``list-backups``
    Queries that belong to no operation. ``measure`` has no ``volume``, and reports the sizes of ``names``.
"""

from __future__ import annotations

import msgspec

from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.specs import ContainerSpec, Limits
from swarm_agent.core.objects.stored.volume_records import DumpLoad, OutsideData, VolumeBackup

RELAY_TIMEOUT_S = 300.0  # for a relayed request that makes no progress; a large listing takes minutes


class DamagedBackup(SwarmError):
    """A step has met missing or corrupt data in a repository. Its report gets ``damage``."""


class VolumeStep(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    id: str  # unique for the volume, epoch, operation and step; usable as a file name
    action: str
    volume: str = ""
    host_path: str = ""  # the directory that ``volume`` stands for, instead of a Docker volume
    epoch: int = 0
    operation: str = ""  # its kind
    operation_id: str = ""
    replicated: bool = False
    peer: str = ""  # node id, as in its certificate
    peer_addr: str = ""  # ip:port
    final: bool = False
    snapshot: int = 0  # increases with each snapshot of the volume
    retain: tuple[int, ...] = ()  # ``serve`` and ``pull`` may delete other snapshots older than ``snapshot``
    protected: tuple[int, ...] = ()  # those of ``retain`` that stay even in a full pool
    # What to do with a Docker volume of this name that this operation did not create: "fail" (already in
    # ``pull`` and ``fetch``), "replace", or "keep" its data as the Docker volume ``keep_as``.
    existing: str = "fail"
    keep_as: str = ""
    is_new_node: bool = False  # a restore's target has no known copy, so such a volume is unrelated
    needs_data: bool = False  # ``clone`` refuses an empty source, which is not known to be a copy
    names: tuple[str, ...] = ()
    backup: BackupPolicy | None = None
    backup_id: str = ""
    backup_of: str = ""
    cluster_id: str = ""  # retention applies only to the backups of this swarm
    history: str = ""  # retention applies only to the backups with this tag
    repository_exists: bool = False  # it has stored a backup, so it must not be created
    started_at: int = 0  # of the operation
    check_number: int = 0  # ``forget`` first checks the repository and this part of its data
    former_passwords: tuple[bytes, ...] = ()  # earlier versions of ``backup.secret``, newest first
    remove_keys: bool = False
    damaged_backups: tuple[str, ...] = ()  # as in ``BackupHealth``
    after_damage: bool = False  # the repository has damage that no verified backup has ended yet
    unscheduled: bool = False  # the backup displaces no scheduled one
    companions: tuple[str, ...] = ()  # ``forget``: the other volumes of the backup
    protected_backups: tuple[str, ...] = ()  # ``forget`` keeps these ids, also of ``companions``
    owner: BackupOwner | None = None
    accepts_size: bool = False  # as in ``VolumeOperation``
    is_replacement: bool = False  # the backup is the first of data that has taken the place of other data
    read_only: bool = False  # nothing may be written to the repository, not even a lock
    password: bytes = b""  # the content of ``backup.secret``
    environment: bytes = b""  # the content of ``backup.env_secret``; for a worker, without the credentials
    relayed: bool = False  # the node reaches the storage through the leader
    container: str = ""  # id of the running task's container, for a dump
    inspects: bool = False
    image: str = ""
    logins: tuple[str, ...] = ()
    other_images: dict[str, tuple[str, ...]] = {}  # with their logins
    # For ``fetch`` and ``clone``: the settings that decide where the service looks for its data.
    writer: ContainerSpec | None = None
    host_names: dict[str, str] = {}  # ``backup`` stores these, of the writers by ``SERVICE.SLOT``
    loads: bool = False  # ``verify`` then also has ``image`` and ``writer``
    absent_paths: tuple[str, ...] = ()  # the writer's secrets, configs and other mounts, which a load lacks
    limits: Limits | None = None  # of a restricted stack's load or restore command

    def get_owner(self) -> BackupOwner:
        """Return what identifies the swarm's own backups, as far as the leader has sent it."""
        return self.owner or BackupOwner(swarm=self.cluster_id, history=self.history)

    def __repr__(self) -> str:
        return f"VolumeStep(id={self.id}, action={self.action}, volume={self.volume})"


class VolumeReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Progress, unless ``done`` or ``error`` is set."""

    id: str  # of the step
    done: bool = False
    error: str = ""
    transferred: int = 0  # bytes
    total: int = 0
    backups: tuple[VolumeBackup, ...] = ()  # ``backup``: the new one; ``list-backups``: all, oldest first
    check_number: int = 0  # ``forget``: the check that the repository has passed
    deleted: tuple[VolumeBackup, ...] = ()  # ``forget``: what retention has deleted, oldest first
    sizes: dict[str, int] = {}  # ``measure``: bytes on disk, by volume
    snapshots: tuple[int, ...] = ()  # ``survey``: those that the node's own copy may not descend from
    staged: bool = False
    lacks_images: bool = False  # ``back-up-state`` stored the state without an image of a service
    damage: str = ""  # any step has met damage in its repository
    damaged_backups: tuple[str, ...] | None = None  # ``verify``, ``forget``: all of them; None: not examined
    lacks_key: bool = False  # ``back-up-state``: only a former password opens the repository
    removed_keys: int | None = None  # how many keys ``rekey`` has removed, if it was asked to
    other_writer: VolumeBackup | None = None  # what a backup has found of another swarm
    inaccessible: bool = False  # ``lookup``: the repository exists, but rejects the password
    unmounted: bool = False  # with ``inaccessible``: the cause is a directory that is not mounted
    backup_of: str = ""  # ``lookup``: the one of the step's ``names`` that the result is from
    load: DumpLoad | None = None  # ``verify``
    outside: tuple[OutsideData, ...] | None = None  # None: no running task was inspected
    host_names: dict[str, str] = {}  # ``fetch``: as in the step; the key "" has an unknown writer
