"""The named volumes of all nodes, as the API shows them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Literal

import msgspec
from msgspec.structs import replace

from swarm_agent.core.api.answers import ApiAnswer, Maybe
from swarm_agent.core.api.views import time_text
from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.control.tasks import at_work, get_mounts
from swarm_agent.core.objects.backup_credentials import locate_repository
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.host_name_records import SlotHostName
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.records import VolumeClaim
from swarm_agent.core.objects.stored.volume_records import (
    BackupHealth,
    DumpLoad,
    InstantCopy,
    KeptCopy,
    ManagedVolume,
    VolumeBackup,
    VolumeOperation,
    VolumeStandby,
)
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.core.objects.volumes import is_directory, is_shared, uses_volumes
from swarm_agent.core.store import Store, View
from swarm_agent.data.backups.control import backup_order, backup_results, coverage, migrations, verification
from swarm_agent.data.backups.control import health as backup_health
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.backups.restore.restores import judge_outcome
from swarm_agent.data.failover import switchover
from swarm_agent.data.findings import volume_data
from swarm_agent.data.findings.managed_volumes import is_broken
from swarm_agent.data.host_names.slots import has_own_name
from swarm_agent.data.kinds import verify
from swarm_agent.data.map import claims, data_map, managed, other_copies, unmounted
from swarm_agent.data.operations import advice

CopyState = Literal["current", "previous", "unused", "shared"]


class BackupResultView(ApiAnswer, frozen=True, kw_only=True):
    """How a volume's last backup ended. ``State``: succeeded, failed or none. ``Text`` states all this.

    ``ID``: of the newest stored backup, which is an earlier one after a failure.
    """

    state: str
    age_seconds: int | None
    error: str
    id: str = msgspec.field(name="ID")
    text: str


class StackMovedView(ApiAnswer, frozen=True, kw_only=True):
    """``ID`` is the operation of the ``Volumes``. Without ``Changed``, an earlier request has begun it.

    ``Left``: a sentence for each volume or host path that stays on another node.
    """

    id: str = msgspec.field(name="ID")
    changed: bool
    volumes: list[str]
    node: str
    left: list[str]


class VolumeOriginView(ApiAnswer, frozen=True, kw_only=True):
    """``Service`` had the volume at ``Path``. ``SetAside``: it was renamed, so no replica finds it again."""

    service: str
    path: str
    set_aside: bool


class VolumeCopyView(ApiAnswer, frozen=True, kw_only=True):
    """A volume on one node. It is ``current`` if a replica mounts it, even one that is stopped.

    ``Services``: those that still have this volume. ``Origin``: of an anonymous volume that none has.
    """

    node_id: str = msgspec.field(name="NodeID")
    node: str
    state: CopyState
    services: list[str]
    size: int | None
    origin: Maybe[VolumeOriginView] = msgspec.UNSET


class VolumeClaimView(ApiAnswer, frozen=True, kw_only=True):
    """The copy that a slot uses. ``Pending``: it was chosen, and no task has run on it yet.

    ``Awaited``: the slot's next task would wait for this copy.
    ``Former``: the service is gone, or no longer has this volume.
    ``Anonymous``: a task from before the upgrade still has the data in an anonymous volume.
    """

    service: str
    slot: int
    node_id: str = msgspec.field(name="NodeID")
    node: str
    pending: bool
    deleted: bool
    previous: list[str]
    awaited: bool
    anonymous: bool
    former: Maybe[bool] = msgspec.UNSET


class HostNameView(ApiAnswer, frozen=True, kw_only=True):
    """The host name that a slot keeps with the volume. A global service has a ``Node``, and ``Slot`` 0."""

    service: str
    slot: int
    node: str
    name: str


class VolumeStandbyView(ApiAnswer, frozen=True, kw_only=True):
    """``SnapshotAt`` and ``LagSeconds`` are null until it has a snapshot that can be promoted."""

    node_id: str = msgspec.field(name="NodeID")
    node: str
    snapshot_at: str | None
    lag_seconds: float | None
    error: str


class KeptCopyView(ApiAnswer, frozen=True, kw_only=True):
    """``Reason``: moved, diverged (it may have data that the owner lacks), or partial (no ``Name``).

    ``ID`` selects it for a restore. A snapshot has ``SnapshotAt`` instead of a ``Name``.
    ``KeptAt``: when it was set aside.
    """

    node_id: str = msgspec.field(name="NodeID")
    node: str
    name: str
    reason: str
    id: str = msgspec.field(default="", name="ID")
    snapshot_at: str | None = None
    kept_at: str | None = None


class InstantCopyView(ApiAnswer, frozen=True, kw_only=True):
    """``Size``: the bytes that were copied. ``Snapshot``: whether a pool's snapshot took the copy's place.

    ``Room``: the bytes that were free for the copy. ``PauseSeconds``: for how long the writers were frozen.
    """

    size: int
    snapshot: bool
    room: int
    pause_seconds: float
    pause_limit_seconds: float
    reason: Maybe[str] = msgspec.UNSET  # why the volume's server was not dumped, or why it was skipped
    skipped: Maybe[bool] = msgspec.UNSET  # the copy was impossible, so the files were read while in use


class VolumeBackupView(ApiAnswer, frozen=True, kw_only=True):
    """``History``: in a list of backups, the group that retention applies to.

    ``Damaged``: in that list, whether it is known to lack data. ``Latest``: in that list, whether a restore
    of this volume alone takes it by default. ``Host``: where it was made, in that list and in ``Restored``.
    ``OtherSwarm``: in that list, whether neither this swarm made it nor one that it was restored from.
    ``ShrunkFrom``, ``FormerSize``: if it has suddenly shrunk, the last backup that had not, and its size.
    ``Empty``: in a list of backups, whether it is a dump of a few bytes whose size nobody has accepted.
    ``Load``: in that list, the ``State`` of the volume's last load or failed load, if it was of this backup.
    ``Instant``: in ``LastBackup``, the cost of its point-in-time copy, if it needed one.
    ``Fallback``: ``instant`` if such a copy replaced a dump, or ``files`` if that copy was impossible.
    """

    id: str = msgspec.field(name="ID")
    at: str
    size: int
    history: str = ""
    damaged: bool = False
    host: str = ""
    latest: bool = False
    other_swarm: bool = False
    shrunk_from: str = ""
    former_size: int = 0
    empty: bool = False
    load: str = ""
    instant: Maybe[InstantCopyView] = msgspec.UNSET
    fallback: Maybe[str] = msgspec.UNSET


class DumpLoadView(ApiAnswer, frozen=True, kw_only=True):
    """A load of a database's dump into a scratch container. ``State``: loaded, failed, skipped or no-dump.

    ``Detail``: what the server has read, or the cause.
    """

    state: str
    detail: str
    backup: str
    image: str
    at: str


class BackupHealthView(ApiAnswer, frozen=True, kw_only=True):
    """``Verified``: the newest backup that was read completely. ``Error``: why the last attempt failed.

    ``Damage`` is set until a new backup has been verified. ``DamagedBackups`` cannot be restored completely.
    ``Load``: the last load of the newest backup. ``FailedLoad`` suspends retention until a load succeeds.
    """

    verified: VolumeBackupView | None
    verified_at: str | None
    error: str
    damage: str
    damaged_backups: tuple[str, ...]
    load: Maybe[DumpLoadView] = msgspec.UNSET
    failed_load: Maybe[DumpLoadView] = msgspec.UNSET


class BackupPolicyView(ApiAnswer, frozen=True, kw_only=True):
    """``Repository``: the volume's own, as ``restic --repo`` takes it.

    ``Database``: the volume is known to have one, so a client backs it up before the files that it refers to.
    """

    repository: str
    consistency: str
    schedule: str
    database: Maybe[bool] = msgspec.UNSET


class DeletedBackupView(ApiAnswer, frozen=True, kw_only=True):
    id: str = msgspec.field(name="ID")
    at: str


class VolumeOperationView(ApiAnswer, frozen=True, kw_only=True):
    """``Transferred``, ``Total``: bytes of the current step. ``LossSeconds``: of a failover, at most.

    ``DeletedBackups``: the newest of the ``DeletedCount`` backups that retention deleted after a backup.
    ``Backup``: the one that it restores or verifies. ``RemovedKeys``: by a rekey with ``RemoveOld``.
    ``Restored``: the backup that a restore has downloaded. ``Load``: of a verification that has ended.
    ``Outcome``: of a restore that has ended: restored, failed, or abandoned before it replaced any volume.
    """

    id: str = msgspec.field(name="ID")
    kind: str
    backup: str = ""
    node: str
    step: str
    transferred: int
    total: int
    error: str
    automatic: bool
    loss_seconds: float
    started_at: str
    finished_at: str | None
    omitted: tuple[str, ...] = ()  # paths in the task's container whose data it leaves out
    deleted_backups: list[DeletedBackupView] = []
    deleted_count: int = 0
    removed_keys: int | None = None
    restored: VolumeBackupView | None = None
    outcome: Maybe[str] = msgspec.UNSET
    load: Maybe[DumpLoadView] = msgspec.UNSET


class VolumeStartedView(ApiAnswer, frozen=True, kw_only=True):
    """``ID`` appears in the volume's ``Operation``, then in its ``Results``.

    ``Backups``: of volumes that are restored together, the id of each one's backup.
    ``Pruned``: the copies that a prune deletes.
    """

    id: str = msgspec.field(name="ID")
    changed: bool
    volumes: list[str]
    node: str
    backups: Maybe[dict[str, str]] = msgspec.UNSET
    pruned: Maybe[list[KeptCopyView]] = msgspec.UNSET


class UndoneMigrationView(ApiAnswer, frozen=True, kw_only=True):
    """A migration that completed after the restored data was saved. ``Command`` repeats it."""

    service: str
    command: str
    message: str


class NewerCopyView(ApiAnswer, frozen=True, kw_only=True):
    """``Message`` names the copy, the known ages, and the command that continues from the copy.

    ``BackupAdvice``: how to restore the backup instead.
    """

    message: str
    backup_advice: str


class SwitchoverView(ApiAnswer, frozen=True, kw_only=True):
    """The standby that takes over before its owner's maintenance, or else the ``Obstacle``."""

    node_id: str = msgspec.field(name="NodeID")
    node: str
    obstacle: str


class LiveVolumes(msgspec.Struct, frozen=True):
    """What only the leader knows."""

    sizes: dict[str, dict[str, int]] = {}  # by node id and volume
    progress: dict[str, VolumeReport] = {}  # by volume


class SwarmVolumeView(ApiAnswer, frozen=True, kw_only=True):
    """``Owner`` is empty unless the volume is managed. ``OnDrain`` is empty unless labels manage it.

    ``Lookup``: of a new volume's earlier backups: due, found, unmounted, unreadable, none, failed, or late
    (found after its start).
    ``NewerCopy``: only of a lost volume; null unless a reachable copy may be newer than its last backup.
    ``Switchover``: only of a volume that switches to a standby before its owner's maintenance.
    ``Unmounted``: a service has had it, but none has it any more.
    ``Group``: the other volumes that are on the same node as a managed one, and move or fail over with it.
    """

    name: str
    copies: list[VolumeCopyView]
    claims: list[VolumeClaimView]
    warnings: list[str]
    owner: str = ""
    owner_id: str = msgspec.field(default="", name="OwnerID")
    owner_available: bool = False
    owner_broken: bool = False  # it has the data, but a fault of the node keeps a writer from running
    epoch: int = 0
    replicated: bool = False
    on_drain: str = ""
    lookup: str = ""
    group: tuple[str, ...] = ()
    standbys: tuple[VolumeStandbyView, ...] = ()
    kept: tuple[KeptCopyView, ...] = ()
    backup: BackupPolicyView | None = None
    last_backup: VolumeBackupView | None = None
    backup_health: BackupHealthView | None = None
    operation: VolumeOperationView | None = None
    verification: VolumeOperationView | None = None
    results: tuple[VolumeOperationView, ...] = ()
    undone_migrations: tuple[UndoneMigrationView, ...] = ()
    host_names: tuple[HostNameView, ...] = ()
    newer_copy: Maybe[NewerCopyView | None] = msgspec.UNSET
    switchover: Maybe[SwitchoverView] = msgspec.UNSET
    unmounted: Maybe[bool] = msgspec.UNSET


def show_backup(backup: VolumeBackup) -> VolumeBackupView:
    return VolumeBackupView(
        id=backup.id,
        at=time_text(backup.at),
        size=backup.size,
        history=backup.history,
        host=backup.host,
        shrunk_from=backup.shrunk_from,
        former_size=backup.former_size,
        empty=backup.is_empty,
        fallback=backup.fallback or msgspec.UNSET,
        instant=_show_instant(backup.instant) if backup.instant else msgspec.UNSET,
    )


def _show_instant(copy: InstantCopy) -> InstantCopyView:
    return InstantCopyView(
        size=copy.size,
        snapshot=copy.is_snapshot,
        room=copy.room,
        pause_seconds=round(copy.pause / SECOND, 3),
        pause_limit_seconds=round(copy.pause_limit / SECOND, 3),
        reason=copy.reason or msgspec.UNSET,
        skipped=copy.is_skipped or msgspec.UNSET,
    )


def _show_load(load: DumpLoad | None) -> Maybe[DumpLoadView]:
    if load is None or not load.at:
        return msgspec.UNSET
    return DumpLoadView(
        state=load.state, detail=load.detail, backup=load.backup_id, image=load.image, at=time_text(load.at)
    )


def show_health(health: BackupHealth, policy: BackupPolicy | None = None) -> BackupHealthView:
    return BackupHealthView(
        verified=show_backup(health.verified) if health.verified else None,
        verified_at=time_text(health.verified_at) if health.verified else None,
        error=health.error,
        damage=health.damage,
        damaged_backups=health.damaged_backups,
        load=_show_load(health.load),
        failed_load=_show_load(backup_health.get_failed_load(health, policy) if policy else None),
    )


def _show_backup_policy(store: Store, name: str) -> BackupPolicyView | None:
    if (policy := managed.find_backup(store, name)) is None:
        return None
    return BackupPolicyView(
        repository=locate_repository(policy.repository, name),
        consistency=policy.consistency,
        schedule=policy.schedule,
        database=backup_order.has_database(store, name) or msgspec.UNSET,
    )


def _show_operation(
    store: Store, operation: VolumeOperation, progress: VolumeReport | None = None
) -> VolumeOperationView:
    return VolumeOperationView(
        id=operation.id,
        kind=operation.kind,
        backup=operation.backup_id,
        node=managed.get_hostname(store, operation.target),
        step=next(iter(operation.steps), ""),
        transferred=progress.transferred if progress else 0,
        total=progress.total if progress else 0,
        error=operation.error,
        omitted=operation.omitted,
        automatic=operation.automatic,
        loss_seconds=operation.loss / SECOND,
        started_at=time_text(operation.started_at),
        finished_at=time_text(operation.finished_at) if operation.finished_at else None,
        deleted_backups=[DeletedBackupView(id=one.id, at=time_text(one.at)) for one in operation.deleted],
        deleted_count=operation.deleted_count,
        removed_keys=operation.removed_keys,
        restored=show_backup(operation.restored) if operation.restored else None,
        load=_show_load(operation.load),
        outcome=judge_outcome(operation)
        if operation.kind == "restore" and operation.finished_at
        else msgspec.UNSET,
    )


def _show_standby(store: Store, volume: ManagedVolume, standby: VolumeStandby, now: int) -> VolumeStandbyView:
    current = standby in managed.list_current_standbys(store, volume)
    return VolumeStandbyView(
        node_id=standby.node_id,
        node=managed.get_hostname(store, standby.node_id),
        snapshot_at=time_text(standby.snapshot) if current else None,
        lag_seconds=round(max(0, now - standby.snapshot) / SECOND, 1) if current else None,
        error=standby.error,
    )


def _show_newer_copy(store: Store, volume: ManagedVolume) -> NewerCopyView | None:
    message = advice.describe_newer_copy(store, volume)
    if not message:
        return None
    return NewerCopyView(message=message, backup_advice=advice.format_backup_restore(store, volume))


def _add_record(
    store: Store, view: SwarmVolumeView, volume: ManagedVolume, live: LiveVolumes, now: int
) -> SwarmVolumeView:
    policy, backup = data_map.find_policy(store, volume.id), managed.find_backup(store, volume.id)
    mounted_on = volume.owner if data_map.list_users(store, volume.id) else ""
    if reading := volume.verification:
        progress = live.progress.get(verify.make_step_id(reading))
        view = replace(view, verification=_show_operation(store, reading, progress))
    if managed.is_lost(store, volume):
        view = replace(view, newer_copy=_show_newer_copy(store, volume))
    if found := switchover.choose(store, volume, policy, now):
        host = managed.get_hostname(store, found.node_id) if found.node_id else ""
        view = replace(
            view, switchover=SwitchoverView(node_id=found.node_id, node=host, obstacle=found.obstacle)
        )
    return replace(
        view,
        copies=[replace(c, state="current") if c.node_id == mounted_on else c for c in view.copies],
        warnings=[*view.warnings, *(one.what for one in volume_data.find_in_volume(store, volume))],
        lookup=lookups.get_state(volume),
        group=tuple(sorted(data_map.list_group(store, volume.id)[1:])),
        owner=volume.hostname,
        owner_id=volume.owner,
        owner_available=not managed.is_lost(store, volume),
        owner_broken=is_broken(store, volume),
        epoch=volume.epoch,
        replicated=volume.replicated,
        on_drain=policy.on_drain if policy else "wait" if data_map.is_pinned(store, volume) else "",
        standbys=tuple(_show_standby(store, volume, standby, now) for standby in volume.standbys),
        kept=tuple(show_kept(store, copy) for copy in volume.copies),
        backup=_show_backup_policy(store, volume.id),
        last_backup=show_backup(volume.own_backup) if volume.own_backup else None,
        backup_health=show_health(verification.get_health(volume, backup), backup) if backup else None,
        operation=_show_operation(store, volume.operation, live.progress.get(volume.id))
        if volume.operation
        else None,
        results=tuple(
            _show_operation(store, o) for o in sorted(volume.results.values(), key=lambda o: o.finished_at)
        ),
    )


def show_kept(view: View, copy: KeptCopy) -> KeptCopyView:
    return KeptCopyView(
        node_id=copy.node_id,
        node=managed.get_hostname(view, copy.node_id),
        name=copy.name,
        reason=copy.reason,
        id=copy.id,
        snapshot_at=time_text(copy.snapshot) if copy.snapshot else None,
        kept_at=time_text(copy.at) if copy.at else None,
    )


def show_migration(one: migrations.UndoneMigration) -> UndoneMigrationView:
    return UndoneMigrationView(service=one.service.spec.name or "", command=one.command, message=one.advice)


def _is_present(view: View, claim: VolumeClaim) -> bool:
    """Return whether the claim's service exists and has the volume, even if it only reads it by now."""
    service = slot_volumes.find_service(view, claim)
    if service is None:
        return False
    tasks = (
        slot_volumes.sketch_task(service, claim.slot),
        *filter(at_work, slot_volumes.list_tasks(view, claim)),
    )
    return any(claim.volume in get_mounts(view, task) for task in tasks)


def show_claim(view: View, claim: VolumeClaim) -> VolumeClaimView:
    service = slot_volumes.find_service(view, claim) if slot_volumes.is_declared(view, claim) else None
    task = service and slot_volumes.sketch_task(service, claim.slot)
    mount = task and get_mounts(view, task).get(claim.volume)
    paths = slot_volumes.list_uninherited(service, slot_volumes.list_tasks(view, claim)) if service else ()
    return VolumeClaimView(
        former=not _is_present(view, claim) or msgspec.UNSET,
        anonymous=bool(mount and mount.target in paths),
        awaited=claims.is_next_awaited(view, claim),
        service=claim.service,
        slot=claim.slot,
        node_id=claim.current.node_id,
        node=claim.current.hostname,
        pending=claim.pending,
        deleted=claim.current.deleted,
        previous=[copy.hostname for copy in claim.previous],
    )


def _show_host_names(store: Store, volume: str) -> tuple[HostNameView, ...]:
    """Leave out the names that a service's spec overrides."""
    return tuple(
        HostNameView(service=one.service, slot=one.slot, node=one.node, name=one.name)
        for one in sorted(store.tables[SlotHostName].by("data", volume), key=lambda one: one.id)
        if not any(has_own_name(s.spec.task_template) for s in store.services.by("name", one.service.lower()))
    )


def list_volumes(store: Store, live: LiveVolumes | None = None, now: int = 0) -> list[SwarmVolumeView]:
    live = live or LiveVolumes()
    copies, undone = _list_copies(store, live), list(migrations.list_all_undone(store))
    left, found = unmounted.list_all(store), []
    for name in sorted({*copies, *store.volumes.rows, *store.volume_claims.keys("volume")}):
        rows = sorted(store.volume_claims.by("volume", name), key=lambda c: (c.service, c.slot))
        warnings = [f"{c.service}.{c.slot}: {claims.format_warning([c])}" for c in rows if c.previous]
        shown = [show_claim(store, claim) for claim in rows]
        view = SwarmVolumeView(name=name, copies=copies[name], claims=shown, warnings=warnings)
        view = replace(view, undone_migrations=tuple(show_migration(m) for m in undone if m.volume == name))
        view = replace(
            view, host_names=_show_host_names(store, name), unmounted=name in left or msgspec.UNSET
        )
        volume = store.volumes.get(name)
        found.append(_add_record(store, view, volume, live, now or store.now) if volume else view)
    return found


def _list_copies(store: Store, live: LiveVolumes) -> defaultdict[str, list[VolumeCopyView]]:
    current = _list_running(store)
    services = defaultdict(set, {key: set(names) for key, names in current.items()})
    claimed: set[tuple[str, str]] = set()
    previous: set[tuple[str, str]] = set()
    for claim in store.volume_claims.all():
        own = claim.volume, claim.current.node_id
        left = {(claim.volume, node.id) for node in other_copies.list_left(store, claim)}
        claimed.add(own)
        previous |= left
        if _is_present(store, claim):
            for key in (own, *left):
                services[key].add(claim.service)
            if slot_volumes.is_active(store, claim):
                current[own].add(claim.service)
    found: defaultdict[str, list[VolumeCopyView]] = defaultdict(list)
    paths = _list_path_copies(store, [*claimed, *current])
    for node in sorted(store.nodes.all(), key=lambda n: (n.description.hostname, n.id)):
        origins = {
            one.name: VolumeOriginView(service=one.service, path=one.path, set_aside=one.is_set_aside)
            for one in node.description.anonymous_volumes
            if not services[one.name, node.id]
        }
        for name in {*node.description.volumes, *(node.description.volume_details or ()), *paths[node.id]}:
            key = name, node.id
            state: CopyState = "current" if key in current else "previous" if key in previous else "unused"
            found[name].append(
                VolumeCopyView(
                    node_id=node.id,
                    node=node.description.hostname,
                    state="shared" if is_shared(node, name) else state,
                    services=sorted(services[key]),
                    size=live.sizes.get(node.id, {}).get(name),
                    origin=origins.get(name, msgspec.UNSET),
                )
            )
    return found


def _list_path_copies(store: Store, used: list[tuple[str, str]]) -> defaultdict[str, set[str]]:
    """The host paths by the id of the node that uses and has them. No engine reports those."""
    found: defaultdict[str, set[str]] = defaultdict(set)
    owned = ((volume.id, volume.owner) for volume in store.volumes.all() if volume.epoch)
    for name, node_id in (*used, *owned):
        if path := name if is_directory(name) else managed.find_host_path(store, name):
            record = store.tables[HostPath].get(path)
            if record is None or (node_id in record.seen and node_id not in record.absent):
                found[node_id].add(name)
    return found


def _list_running(store: Store) -> defaultdict[tuple[str, str], set[str]]:
    """Service names by volume and node id, including services that have no claims, such as global ones."""
    found: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    revisions = (
        r for r in store.revisions.all() if uses_volumes(store.services.get(r.service_id), r.template)
    )
    for service in filter(None, map(store.services.get, {revision.service_id for revision in revisions})):
        wanted = get_mounts(store, slot_volumes.sketch_task(service, 0))
        for task in store.tasks.by("service", service.id):
            for name in get_mounts(store, task) if task.ready or task.preset else ():
                if (task.ready or name in wanted) and not is_directory(name):
                    found[name, task.node_id].add(task.service_name)
    return found


def _describe_last_backup(view: View, store: coverage.DataStore, now: int) -> Json:
    volume = view.volumes.get(store.volume)
    policy = managed.find_backup(view, volume.id) if volume else None
    result = backup_results.describe_result(volume, policy, now)
    if store.is_excluded or (result.state == "none" and not store.method):
        return {}
    shown = BackupResultView(
        state=result.state,
        age_seconds=max(0, now - result.at) // SECOND if result.at else None,
        error=result.error,
        id=result.stored.id if result.stored else "",
        text=result.text,
    )
    return {"LastBackup": msgspec.to_builtins(shown)}


def describe_stores(
    view: View, stack: str, now: int, images: Mapping[str, ImageFacts] | None = None
) -> list[Json]:
    """Return ``answers.DataStoreView``s; none unless the swarm or the stack uses backups."""
    found: dict[coverage.DataStore, list[str]] = {}
    for service in sorted(list_services(view, stack), key=lambda one: one.spec.name or ""):
        for store in coverage.list_stores(view, service, images):
            found.setdefault(store, []).append(service.spec.name or "")
    if not (any(store.volume and store.method for store in found) or coverage.uses_backups(view)):
        return []
    return [
        {
            "Kind": store.kind,
            "Name": store.name,
            "Volume": store.volume,
            "Services": services,
            "Method": store.method,
            "Problem": store.problem,
            "ReadOnly": store.is_read_only,
            "Excluded": store.is_excluded,
            **({"Dumped": True} if store.is_dumped else {}),
            **_describe_last_backup(view, store, now),
        }
        for store, services in sorted(found.items(), key=lambda item: item[0].name)
    ]
