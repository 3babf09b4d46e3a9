"""Sends each node its volume steps and stores their results. Progress and queries stay in memory."""

from __future__ import annotations

import asyncio
import logging
import posixpath
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from hashlib import blake2b

from msgspec.structs import replace

from swarm_agent.core.control.slot_volumes import sketch_task
from swarm_agent.core.control.tasks import same_for_tasks
from swarm_agent.core.dispatcher import assignments, claims
from swarm_agent.core.dispatcher.extensions import SessionPart
from swarm_agent.core.dispatcher.node_session import NodeSession
from swarm_agent.core.objects.gotemplate import TemplateError
from swarm_agent.core.objects.kept_volumes import complete_spec
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec import contents, defaults, templates
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount, VolumeOptions
from swarm_agent.core.objects.stored.records import Node, Task
from swarm_agent.core.objects.stored.volume_records import (
    DumpLoad,
    ManagedVolume,
    OutsideData,
    VolumeBackup,
    VolumeOperation,
)
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.objects.volumes import is_within
from swarm_agent.core.rpc.messages import Up, VolumeReports, VolumeSteps
from swarm_agent.core.store import ApplyResult, Change, Group, Put, Store, rehearsal
from swarm_agent.core.store.policies import find_policy
from swarm_agent.data.backups.control import backups, dump_loads, outside_data, verification
from swarm_agent.data.backups.control import retention as backup_retention
from swarm_agent.data.backups.control.credentials import read_secret
from swarm_agent.data.backups.relay import worker_access
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.steps import TRANSFERS, get_rule
from swarm_agent.data.failover import owners, standby_pools, writes
from swarm_agent.data.host_names.restores import list_for_backup
from swarm_agent.data.kinds import table, verify
from swarm_agent.data.kinds.table import get_kind
from swarm_agent.data.map import data_map, managed, operation_traits
from swarm_agent.data.map.groups import VolumeUser
from swarm_agent.data.operations import surveys
from swarm_agent.data.placement import fit

log = logging.getLogger(__name__)

RENEWAL_S = 600.0  # how often a transfer that makes progress postpones its deadline
LAYOUT_VARIABLES = ("PGDATA", "PG_MAJOR")
# What the container of a restore or a load gets of its service. A test requires each field to be in one list.
WRITER_FIELDS = ("command", "args", "dir", "user", "env", "mounts", "privileges", "capability_drop")
WITHHELD_FIELDS = (
    *("image", "labels", "secrets", "configs", "hostname", "hosts", "dns_config", "sysctls"),  # it is offline
    *("init", "tty", "open_stdin", "stop_signal", "stop_grace_period", "healthcheck"),  # of the server
    *("groups", "capability_add", "isolation", "ulimits", "oom_score_adj"),
    "read_only",  # a load needs /tmp, and the container is discarded
)
MAX_DAMAGED = 10_000  # ids of damaged backups in a report


def add_credentials(store: Store, step: VolumeStep, backup: BackupPolicy) -> VolumeStep:
    password, environment = (read_secret(store, name) or b"" for name in (backup.secret, backup.env_secret))
    cluster_id = store.cluster.id if store.cluster else ""
    step = replace(step, former_passwords=backups.list_former_passwords(store, backup))
    step = replace(step, cluster_id=cluster_id, backup=backup, password=password, environment=environment)
    step = replace(step, read_only=rehearsal.is_active(store))
    step = replace(step, owner=backups.build_owner(store, step.backup_of or step.volume))
    source = store.volumes.get(step.backup_of or step.volume)
    return (
        replace(step, damaged_backups=verification.get_health(source, backup).damaged_backups)
        if source
        else step
    )


def list_steps(store: Store, node_id: str) -> Iterator[VolumeStep]:
    yield from _prepare_standby(store, node_id)
    for volume in store.volumes.all():
        if surveys.is_due(store, volume, node_id):
            yield surveys.build_step(volume, node_id)
        if (reading := volume.verification) and reading.backup and reading.target == node_id:
            step = add_credentials(store, verify.build_step(volume, reading), reading.backup)
            step = _add_load(store, step, node_id) if reading.load else step
            yield verification.complete_step(volume, step)
        if node_id == volume.owner and (container := outside_data.find_uninspected(store, volume)):
            step_id = outside_data.make_step_id(volume, container)
            yield VolumeStep(id=step_id, action="inspect", volume=volume.id, container=container)
        for operation in volume.operations:
            name = operation.steps[0]
            if operation.done or operation.error or get_rule(operation).executor == "leader":
                continue
            if backup_retention.is_waiting(store, operation):
                continue
            serves = name in TRANSFERS and node_id == volume.owner != operation.target
            executes = serves or node_id == operations.get_executor(volume, operation)
            if executes and not surveys.list_awaited(store, volume, operation):
                yield _build_step(store, volume, operation, serves=serves)


def _prepare_standby(store: Store, node_id: str) -> Iterator[VolumeStep]:
    """A failover must not wait for a registry. The id changes every hour, so a removed image returns."""
    own = {v.id: s for v in store.volumes.all() for s in v.standbys if s.node_id == node_id and s.snapshot}
    if images := _list_images(store, own):
        hour = max(standby.snapshot for standby in own.values()) // defaults.HOUR
        services = {user.service.id: user.service for user in data_map.list_group_users(store, own)}
        paths = tuple(sorted({path for one in services.values() for path in fit.list_plain_binds(one)}))
        digest = blake2b(" ".join((*sorted(images), *paths)).encode(), digest_size=6).hexdigest()
        yield VolumeStep(id=f"images-{hour}-{digest}", action="image", other_images=images, names=paths)


def _list_images(store: Store, names: Iterable[str]) -> dict[str, tuple[str, ...]]:
    """The images of the services that would follow these volumes to a node, with their logins."""
    images = {}
    for user in {user.service.id: user for user in data_map.list_group_users(store, names)}.values():
        for image in fit.list_images(store, user.service):
            logins = assignments.list_logins(store, user.service, sketch_task(user.service, user.slot))
            images[image] = logins.get(image, ())
    return images


def _build_step(
    store: Store, volume: ManagedVolume, operation: VolumeOperation, *, serves: bool
) -> VolumeStep:
    """Return the current step for its executor or, if it ``serves``, for the owner as a transfer's source."""
    name = operation.steps[0]
    node_id = volume.owner if serves else operations.get_executor(volume, operation)
    retain, protected = _list_needed_snapshots(store, volume, operation, node_id)
    step = VolumeStep(
        id=operations.make_step_id(volume, operation),
        action=name,
        volume=volume.id,
        host_path=managed.find_host_path(store, volume.id),
        epoch=volume.epoch,
        operation=operation.kind,
        operation_id=operation.id,
        replicated=volume.replicated,
        snapshot=operation.snapshot,
        retain=retain,
        protected=protected if serves else (),
        names=operation.group,
        existing=operation.existing,
        keep_as=operations.make_kept_name(volume, operation),
        backup_id=operation.backup_id,
        backup_of=operation.backup_of,
        host_names=list_for_backup(store, volume) if name == "backup" else {},
    )
    if name in ("image", "fetch", "clone"):
        step = _add_writer(store, step, node_id)
    if name == "image":
        step = replace(step, other_images=_list_images(store, [volume.id]))
    if name == "check" and outside_data.is_supported(store, volume):
        step = replace(step, inspects=True, container=managed.find_container(store, volume))
    if name == "lookup":
        step = replace(step, final=not lookups.is_waiting(volume), names=lookups.list_searched(volume))
    if operation.backup is not None and name not in ("image", "snapshot", "seal", "activate"):
        step = replace(
            add_credentials(store, step, operation.backup), container=managed.find_container(store, volume)
        )
    step = get_kind(operation).build_step(store, volume, operation, step)
    return _add_peer(store, volume, operation, step, serves=serves) if step.action in TRANSFERS else step


def _list_needed_snapshots(
    store: Store, volume: ManagedVolume, operation: VolumeOperation, node_id: str
) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Return a step's ``retain`` and ``protected``."""
    is_set = operation.steps[0] == "snapshot"
    covered = list(filter(None, map(store.volumes.get, operation.group))) if is_set else [volume]
    copies = [copy for member in covered for copy in member.copies]
    running = (other for member in covered for other in member.operations)
    protected = {number for other in running for number in (other.snapshot, other.parent)}
    protected |= {copy.snapshot for copy in copies if copy.node_id == node_id}
    retain = protected | {standby.snapshot for member in covered for standby in member.standbys}
    if is_set:  # a snapshot that the target has kept may be the only common parent
        retain |= {copy.snapshot for copy in copies if copy.node_id == operation.target}
    return tuple(sorted(retain - {0})), tuple(sorted(protected - {0}))


def _add_peer(
    store: Store, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep, *, serves: bool
) -> VolumeStep:
    peer_id = operation.target if serves else volume.owner
    peer = store.nodes.get(peer_id)
    address = f"{peer.data_addr}:{peer.description.volume_port}" if peer else ""
    is_final = step.action == "sync" or (serves and writes.is_final(store, volume, operation.snapshot))
    return replace(
        step, action="serve" if serves else "pull", peer=peer_id, peer_addr=address, final=is_final
    )


def _add_writer(store: Store, step: VolumeStep, node_id: str) -> VolumeStep:
    node = store.nodes.get(node_id)
    name = step.volume if data_map.list_writers(store, step.volume) else step.backup_of
    found = managed.find_backup_writer(store, name)
    for user in [found[0]] if found else data_map.list_writers(store, name):
        image = defaults.container(user.service.spec.task_template).image or ""
        logins = assignments.list_logins(store, user.service, sketch_task(user.service, user.slot))
        if node is not None:
            step = replace(
                step, writer=_describe_writer(user, node, name, managed.find_host_path(store, name))
            )
        resources = user.service.spec.task_template.resources
        if resources and find_policy(store, user.service.spec.labels):  # its quota counts them
            step = replace(step, limits=resources.limits)
        return replace(step, image=image, logins=logins.get(image, ()))
    return step


def _add_load(store: Store, step: VolumeStep, node_id: str) -> VolumeStep:
    """Add what a restore would get, and the paths that the scratch container lacks."""
    found, volume = managed.find_backup_writer(store, step.volume), store.volumes.get(step.volume)
    step = dump_loads.limit_time(store, replace(_add_writer(store, step, node_id), loads=True))
    if found is None or volume is None or step.writer is None:
        return step
    files = contents.targets(defaults.container(found[0].service.spec.task_template))
    mounts = (
        m.target or "" for m in step.writer.mounts or () if m.source != step.volume and m.type != "tmpfs"
    )
    paths = (*(file.path for file in files), *mounts)
    return replace(step, absent_paths=paths, container=managed.find_container(store, volume))


def _mount_as_volume(mount: Mount, name: str, path: str) -> Mount:
    """Describe the mount of a backed-up host path, or of a part of it, like that of a volume."""
    source = posixpath.normpath(mount.source or ".")
    if not path or (mount.type or "bind") != "bind" or not is_within(source, path):
        return mount
    options = VolumeOptions(subpath=source.removeprefix(path).lstrip("/") or None)
    return replace(mount, type="volume", source=name, bind_options=None, volume_options=options)


def _describe_writer(user: VolumeUser, node: Node, name: str, path: str) -> ContainerSpec | None:
    """Other variables may be passwords, and the node of a test restore need not run the service."""
    spec = defaults.container(complete_spec(user.service).task_template)
    env = tuple(line for line in spec.env or () if line.partition("=")[0] in LAYOUT_VARIABLES)
    mounts = tuple(
        replace(m, volume_options=m.volume_options and VolumeOptions(subpath=m.volume_options.subpath))
        for m in (_mount_as_volume(mount, name, path) for mount in spec.mounts or ())
    )
    privileges = spec.privileges and replace(spec.privileges, credential_spec=None)
    spec = ContainerSpec(**{name: getattr(spec, name) for name in WRITER_FIELDS})
    spec = replace(spec, env=env, mounts=mounts, privileges=privileges)
    try:
        return templates.expanded(spec, templates.context(sketch_task(user.service, user.slot), node))
    except TemplateError:
        return None  # the node rejects the task with this error


def _bound(place: OutsideData) -> OutsideData:
    texts = {field: claims.line(getattr(place, field)) for field in ("path", "kind", "relation", "source")}
    return replace(place, **texts)


def _bound_backup(backup: VolumeBackup) -> VolumeBackup:
    fields = ("id", "history", "host", "shrunk_from", "fallback")
    texts = {field: claims.line(getattr(backup, field)) for field in fields}
    backup = replace(backup, ended_at=min(max(backup.ended_at, 0), (1 << 63) - 1))
    backup = replace(backup, former_size=min(max(backup.former_size, 0), (1 << 63) - 1))
    if backup.instant is not None:
        backup = replace(backup, instant=replace(backup.instant, reason=claims.line(backup.instant.reason)))
    return replace(backup, at=min(max(backup.at, 0), (1 << 63) - 1), **texts)


def _list_step_ids(volume: ManagedVolume | None) -> set[str]:
    if volume is None:
        return set()
    ids = {operations.make_step_id(volume, o) for o in volume.operations}
    return ids | {verify.make_step_id(volume.verification)} if volume.verification else ids


def _list_reported_ids(ids: tuple[str, ...] | None) -> tuple[str, ...] | None:
    return ids and tuple(claims.line(id_)[:8] for id_ in ids[-MAX_DAMAGED:])


class VolumeDispatcher(SessionPart):
    """Lives for one term of leadership."""

    def __init__(
        self,
        store: Store,
        propose: Callable[[tuple[Group, ...]], Awaitable[ApplyResult]],
        sessions: Mapping[str, NodeSession],
        now: Callable[[], int],
    ) -> None:
        self._now = now
        self._store = store
        self._propose = propose
        self._sessions = sessions
        self._queries: dict[str, tuple[str, VolumeStep, asyncio.Future[VolumeReport]]] = {}
        self._renewals: dict[str, tuple[float, int]] = {}  # by step: the last one's time and bytes
        self.progress: dict[str, VolumeReport] = {}  # by volume; of a verification, by the id of its step
        self.storage_errors: dict[str, str] = {}  # by step: the last one that the relay has met

    def apply(self, change: Change) -> None:
        row = change.row
        if isinstance(row, Task):
            self._apply_task(change)
        elif isinstance(row, Node):
            self._apply_node(change)
        elif isinstance(row, ManagedVolume):
            self._apply_volume(change)

    def _apply_volume(self, change: Change) -> None:
        for volume in filter(None, (change.old, change.new)):
            if volume.standbys:
                self._wake(volume.owner)
            for operation in filter(None, (*volume.operations, volume.verification)):
                self._wake(volume.owner)
                self._wake(operation.target)
            for node_id in self._sessions if volume.lost_at else [c.node_id for c in volume.copies]:
                self._wake(node_id)  # it may have to be surveyed
            for standby in volume.standbys if volume.broken_at else ():
                self._wake(standby.node_id)  # without replications, it would not learn of new host paths
        self._wake_compared(change)
        if change.new is not None and outside_data.find_uninspected(self._store, change.new):
            self._wake(change.new.owner)
        for step_id in _list_step_ids(change.old) - _list_step_ids(change.new):
            self._renewals.pop(step_id, None)
            self.progress.pop(step_id, None)
            self.storage_errors.pop(step_id, None)
        if change.old and change.old.verification and change.new and not change.new.verification:
            result = change.new.results.get("verify")
            if result and result.id == change.old.verification.id:
                level = logging.WARNING if result.error else logging.INFO
                log.log(level, "volume %s: verify: %s", change.row.id, result.error or "complete")
        old, new = change.old and change.old.operation, change.new and change.new.operation
        if old and old.steps[0] == "forget":
            for node_id in backup_retention.list_reading_nodes(self._store, change.row):
                self._wake(node_id)
        if old and (not new or new.steps != old.steps):
            self.progress.pop(change.row.id, None)
        if new and (not old or new.steps != old.steps):
            log.info("volume %s: %s: %s", change.row.id, new.kind, new.steps[0])
        elif old and not new and (result := change.row.results.get(old.kind)) and result.id == old.id:
            level = logging.WARNING if result.error else logging.INFO
            log.log(level, "volume %s: %s: %s", change.row.id, old.kind, result.error or "complete")

    def _wake_compared(self, change: Change) -> None:
        """Wake the nodes whose account of snapshots has changed."""
        old, new = (
            {node_id: standby_pools.find_expected(one, node_id) for node_id in one.offered} if one else {}
            for one in (change.old, change.new)
        )
        for node_id in old | new:
            if old.get(node_id) != new.get(node_id):
                self._wake(node_id)

    def _apply_node(self, change: Change) -> None:
        """What an owner waits for at its shutdown depends on its own state, and on that of its standbys."""
        old, new = change.old, change.new
        if old is not None and new is not None and not same_for_tasks(old, new):
            for volume in self._store.volumes.all():
                if volume.standbys and new.id in (volume.owner, *(s.node_id for s in volume.standbys)):
                    self._wake(volume.owner)
                    for copy in volume.copies if volume.lost_at else ():
                        self._wake(copy.node_id)  # without this standby, it may have to be surveyed

    def _apply_task(self, change: Change) -> None:
        """A task that has started may have to be inspected."""
        task = change.new
        started = task is not None and task.ready and not (change.old and change.old.ready)
        if started and len(self._store.volumes) and managed.list_mounted(self._store, task):
            self._wake(task.node_id)

    def _wake(self, node_id: str) -> None:
        if session := self._sessions.get(node_id):
            session.volumes_dirty = True
            session.touch()

    def _list_assigned(self, node_id: str) -> Iterator[VolumeStep]:
        yield from list_steps(self._store, node_id)
        yield from (step for assignee, step, _ in self._queries.values() if assignee == node_id)

    def find_step(self, node_id: str, step_id: str) -> VolumeStep | None:
        """Return a step, with its credentials, if it is the node's now. A session may lag behind."""
        return next((step for step in self._list_assigned(node_id) if step.id == step_id), None)

    def collect_messages(self, session: NodeSession) -> list[VolumeSteps]:
        if not session.volumes_dirty:
            return []
        session.volumes_dirty = False
        steps = {
            step.id: worker_access.prepare_step(self._store, session.node_id, session.level, step)
            for step in self._list_assigned(session.node_id)
        }
        sent, session.volume_steps = session.volume_steps, steps
        # in a new session, even an empty list matters: it cancels the steps of the previous one
        changed = bool(steps or len(self._store.volumes)) if sent is None else sent.keys() != steps.keys()
        before, session.standby_state = session.standby_state, self._describe_standbys(session)
        changed = changed or before != session.standby_state
        return [replace(session.standby_state, steps=tuple(steps.values()))] if changed else []

    def _describe_standbys(self, session: NodeSession) -> VolumeSteps:
        """Return the message without its steps."""
        store = self._store
        volumes = list(store.volumes.all())
        own = [one for one in volumes if one.owner == session.node_id and one.replicated]
        confirmed = {one.id: number for one in own if (number := owners.get_confirmed(one))}
        expected = {v.id: one for v in volumes if (one := standby_pools.find_expected(v, session.node_id))}
        kept = (
            (v.id, c.snapshot)
            for v in volumes
            for c in v.copies
            if c.snapshot and c.node_id == session.node_id
        )
        has_unsent = any(writes.delays_shutdown(store, one) for one in own)
        return VolumeSteps((), confirmed, has_unsent, expected, tuple(kept))

    async def receive(self, session: NodeSession, message: Up) -> bool:
        if not isinstance(message, VolumeReports):
            return False
        await self._receive_reports(session, message.reports)
        return True

    async def _receive_reports(self, session: NodeSession, reports: Iterable[VolumeReport]) -> None:
        for raw in reports:
            step = (session.volume_steps or {}).get(raw.id)
            if step is None:
                continue
            stored = tuple(map(_bound_backup, raw.backups))
            other = _bound_backup(raw.other_writer) if raw.other_writer else None
            report = replace(raw, error=self._explain(raw), backups=stored)
            report = replace(report, other_writer=other and backups.summarize(other))
            report = replace(
                report, deleted=tuple(VolumeBackup(id=claims.line(b.id), at=b.at) for b in raw.deleted)
            )
            report = replace(
                report,
                damage=claims.line(raw.damage),
                damaged_backups=_list_reported_ids(raw.damaged_backups),
            )
            if raw.load:
                load = DumpLoad(state=raw.load.state, detail=claims.line(raw.load.detail))
                report = replace(report, load=load)
            if report.damage:
                await self._store_damage(step, report)
            if raw.outside:
                report = replace(report, outside=tuple(map(_bound, raw.outside[: outside_data.MAX_PLACES])))
            if not report.done and not report.error:
                if key := operation_traits.get_progress_key(step):
                    self.progress[key] = VolumeReport(
                        id=step.id, transferred=raw.transferred, total=raw.total
                    )
                await self._renew(step, raw.transferred)
            elif query := self._queries.get(step.id):
                if not query[2].done():
                    query[2].set_result(report)
            else:
                await self._store_result(step.volume, session.node_id, report)

    def _explain(self, report: VolumeReport) -> str:
        """Return a report's error, with that of the storage, which a worker does not get."""
        error, cause = claims.line(report.error), self.storage_errors.get(report.id)
        return f"{error}; the storage's last error: {claims.line(cause)}" if error and cause else error

    async def _renew(self, step: VolumeStep, transferred: int) -> None:
        volume, now = self._store.volumes.get(step.volume), asyncio.get_running_loop().time()
        if volume is None or step.id not in _list_step_ids(volume):
            return
        since, before = self._renewals.setdefault(step.id, (now, transferred))
        if now < since + RENEWAL_S or transferred == before:
            return
        period = int((now - since) * defaults.SECOND)
        changed = verify.postpone(operations.postpone(volume, step.id, period), step.id, period)
        write = Group(f"volume/{volume.id}", (Put(changed, volume.version),))
        if changed != volume and (await self._propose((write,))).accepted[0] and step.id in self._renewals:
            self._renewals[step.id] = (now, transferred)

    async def _store_damage(self, step: VolumeStep, report: VolumeReport) -> None:
        """Before the step's result, and in the record of the volume that the repository belongs to."""
        await self._change(
            step.backup_of or step.volume,
            lambda volume: verification.record_damage(self._store, volume, step, report, self._now()),
        )

    async def _store_result(self, name: str, node_id: str, report: VolumeReport) -> None:
        def apply(volume: ManagedVolume) -> ManagedVolume:
            volume = table.apply_report(self._store, volume, node_id, report, now=self._now())
            volume = verify.apply_report(volume, node_id, report, self._now())
            volume = outside_data.apply_inspection(self._store, volume, report)
            return surveys.apply_report(self._store, volume, node_id, report)

        await self._change(name, apply)

    async def _change(self, name: str, apply: Callable[[ManagedVolume], ManagedVolume]) -> None:
        while volume := self._store.volumes.get(name):
            changed = apply(volume)
            if changed == volume:
                return
            result = await self._propose((Group(f"volume/{name}", (Put(changed, volume.version),)),))
            if result.accepted[0]:
                return

    async def query(self, node_id: str, step: VolumeStep, timeout_s: float) -> VolumeReport:
        """Run a step that belongs to no operation."""
        response: asyncio.Future[VolumeReport] = asyncio.get_running_loop().create_future()
        self._queries[step.id] = (node_id, step, response)
        self._wake(node_id)
        try:
            return await asyncio.wait_for(response, timeout_s)
        except TimeoutError:
            return VolumeReport(id=step.id, error=f"no response within {timeout_s:g} s")
        finally:
            del self._queries[step.id]
            self.storage_errors.pop(step.id, None)
            self._wake(node_id)
