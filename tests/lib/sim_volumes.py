"""Volumes for simulated hosts: a volume is a list of numbered rows, and every running task appends to it.

The nodes trust the leader: they have few of the real executor's own checks, which would hide its bugs.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
from collections import defaultdict
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.stored.volume_records import DumpLoad, VolumeBackup
from swarm_agent.core.objects.volume_steps import DamagedBackup, VolumeReport
from swarm_agent.core.objects.volumes import POOL_LABEL

STEP_S = 0.3
WRITE_INTERVAL_S = 0.1
SKEW_S = 0.25  # separate snapshots of data and of wal or uploads are this far apart
CRASH_S = 0.5  # a task ends within this time if its pool is unusable
POOL_ERRORS = {"missing": "no btrfs pool is mounted at /pool", "full": "not enough space in /pool"}


class Row(NamedTuple):
    at: float
    volume: str


def list_written(container):
    mounts = container.body["HostConfig"].get("Mounts") or ()
    return [mount["Source"] for mount in mounts if mount["Type"] == "volume" and not mount.get("ReadOnly")]


class SimStorage:
    """A host's disk and its step executor."""

    def __init__(self, world, host):
        self.world, self.host = world, host
        self.tools = ("btrfs", "restic", "rsync")
        self.errors = {}  # by action, raised before its effect
        self.late_errors = {}  # raised after it
        self.hangs = set()  # actions that make no progress while they are listed
        self.pool = {}  # the rows of subvolumes, which outlive their Docker volumes
        self.ever = set()  # the names that have had data here
        self.staged = {}
        self.snapshots = defaultdict(dict)
        self.taken = set()  # volumes and numbers of the snapshots that were not received
        self.read_only = set()  # the subvolumes of a former owner that has received snapshots since
        self.last = {}  # by volume: the file last-snapshot
        self.grants = {}
        self.activated = set()
        self.pool_fault = ""
        self.has_address = True  # that of its transfers

    def list_tools(self):
        return tuple(tool for tool in self.tools if (tool, self.pool_fault) != ("btrfs", "missing"))

    def set_pool_fault(self, fault):
        """Make the pool "missing" or "full", or repair it with "". Its data stays, and its writers crash."""
        self.pool_fault = fault
        self._crash_writers()

    def _crash_writers(self):
        if self.pool_fault:
            asyncio.get_running_loop().call_later(CRASH_S, self._crash_writers)
            for container in self.host.engine.running():
                if any(name in self.pool for name in list_written(container)):
                    self.host.engine.fail(container)

    async def read_pool(self, names):
        if self.pool_fault == "missing":
            return "not mounted", {}, {}
        newest = {name: self._find_newest(name) if name in self.pool else -1 for name in names}
        return self.pool_fault, newest, {name: tuple(sorted(self.snapshots[name])) for name in names}

    def _find_newest(self, name):
        return max([self.last.get(name, 0), *(() if name in self.read_only else self.snapshots[name])])

    def _record_last(self, name, retained=(), taken=0):
        if name in self.pool and (newest := max(taken, self._find_newest(name))) not in retained:
            self.last[name] = newest

    def _check_pool(self, step):
        writes = step.action in ("snapshot", "pull", "clone", "fetch", "stage", "activate", "adopt")
        reads = step.action in ("check", "serve", "backup", "survey", "reattach", "prune")
        is_pooled = step.replicated or step.operation == "adopt" or step.action == "survey"
        if is_pooled and self.pool_fault and (writes or (reads and self.pool_fault == "missing")):
            raise SwarmError(POOL_ERRORS[self.pool_fault])

    def copy_disk(self):
        """Return an image of the pool, like a provider's snapshot of a data disk."""
        live = {name: list(rows) for name, rows in self.pool.items()}
        snapshots = {name: dict(kept) for name, kept in self.snapshots.items()}
        return live, snapshots, set(self.taken), set(self.read_only), dict(self.last)

    def restore_disk(self, image):
        """Replace the pool of a host that is off. Docker volumes go with their subvolumes."""
        live, snapshots, taken, read_only, last = image
        attached = self.pool.keys() & self.host.engine.volumes.keys()
        self.pool = {name: list(rows) for name, rows in live.items()}
        for name in sorted(attached):
            if name in live:
                self.write(name, live[name], pooled=True)
            else:
                self.host.engine._drop_volume(name)
        self.snapshots = defaultdict(dict, {name: dict(kept) for name, kept in snapshots.items()})
        self.taken, self.read_only, self.last = set(taken), set(read_only), dict(last)

    def read(self, name):
        return self.host.engine.volumes[name].setdefault("Rows", [])

    def write(self, name, rows, *, pooled=False):
        self.host.engine._make_volume(name)["Rows"] = rows = list(rows)
        self.host.engine.volumes[name]["Labels"] = {POOL_LABEL: "true"} if pooled else {}
        self.ever.add(name)
        self.read_only.discard(name)
        self.pool.pop(name, None)
        if pooled:
            self.pool[name] = rows

    def list_copies(self, standbys, kept, surveyed):
        """All data that an operator could get back from this host, with promotable and kept snapshots."""
        yield from map(self.read, self.host.engine.volumes)
        yield from self.pool.values()
        for name, snapshots in self.snapshots.items():
            yield from (
                rows for n, rows in snapshots.items() if n >= standbys.get((name, self.host.name), math.inf)
            )
            yield from (rows for n, rows in snapshots.items() if (name, self.host.name, n) in kept)
            if (name, self.host.node_id) not in surveyed:  # they will be found
                yield from (snapshots[n] for n in self._list_foreign(name))

    def _list_foreign(self, name):
        return [n for n in self.snapshots[name] if name not in self.pool or (name, n) not in self.taken]

    async def prepare_start(self, name):
        if name in self.pool and self.pool_fault == "missing":
            raise SwarmError(POOL_ERRORS["missing"])
        self.read_only.discard(name)
        if name in self.pool and name not in self.host.engine.volumes:
            self.write(name, self.pool[name], pooled=True)
        if name not in self.host.engine.volumes:
            raise SwarmError(f"volume {name} does not exist on this node")

    async def close(self):
        pass

    async def execute(self, step, progress):
        self._check_pool(step)
        if step.action == "serve":
            return await self._serve(step)
        for name in step.names if step.action == "snapshot" else ():  # even if no new one can be taken
            self._expire(name, step.retain, step.snapshot)
        progress(1, 2)
        await asyncio.sleep(STEP_S)
        action = "sync" if step.final else step.action
        while action in self.hangs:
            await asyncio.sleep(1)
        if error := self.errors.get(action) or self.errors.get((action, step.volume)):
            raise error if isinstance(error, SwarmError) else SwarmError(error)
        report = await self._apply(step)
        # Like the real executor, it reports no error once it has replaced the data of a restore or adoption.
        replaced = action in ("activate", "adopt") and step.operation in ("restore", "adopt")
        if (error := self.late_errors.get(action)) and not (replaced and self.world.retries_installations):
            raise SwarmError(error)
        return report

    async def _apply(self, step):
        name, backups = step.volume, self.world.backups
        match step.action:
            case "pull":
                await self._pull(step)
            case "snapshot":
                self._take_set(step)
            case "survey":
                if step.operation == "restore":
                    self.staged.pop(name, None)
                found = tuple(self._list_foreign(name))
                return VolumeReport(id=step.id, snapshots=found, staged=name in self.staged)
            case "clone":
                self.staged[name] = list(self._read_copy(step))
            case "activate":
                self._activate(step)
                await asyncio.sleep(STEP_S)  # it can be interrupted after it took effect
            case "reattach":
                if name not in self.pool:
                    raise SwarmError("the subvolume is gone")
                await self.prepare_start(name)
            case "stage":
                self._reject_two_copies(name)
                self.staged[name] = list(self.read(name))
            case "adopt":
                self._adopt(step)
            case "prune":
                with self.world.accept_loss(step.operation_id in self.world.forced):
                    self._prune(step)
            case "backup":
                backup = VolumeBackup(id=f"{self.world.count_backups():08x}", at=step.started_at)
                listed = replace(backup, group=step.operation_id, history=step.history, swarm=step.cluster_id)
                earlier = [one for one, _ in backups[name]]
                order = max([backup.at, *(one.order + 1 for one in earlier)])
                listed = replace(listed, lineage=step.get_owner().lineage, order=order, ended_at=backup.at)
                other = backup_choice.find_other_writer(earlier, step.get_owner(), backup.at)
                self.world.note_stored(name, backup.id)
                self.world.host_names[backup.id] = step.host_names
                backups[name].append((listed, list(await self._read_for_backup(step))))
                return VolumeReport(id=step.id, backups=(backup,), other_writer=other)
            case "forget":
                deleted = tuple(self._forget(step))
                left = tuple(one.id for one, _ in backups[name] if one.id in step.damaged_backups)
                return VolumeReport(
                    id=step.id, deleted=deleted, damaged_backups=left if step.damaged_backups else None
                )
            case "repair":
                self.world.poisoned.discard(name)
            case "verify":
                return self._verify(step)
            case "list-backups":
                return VolumeReport(id=step.id, backups=tuple(backup for backup, _ in backups[name]))
            case "check" | "inspect" if step.action == "inspect" or (step.inspects and step.container):
                return VolumeReport(id=step.id, outside=self.world.outside.get(name, ()))
            case "lookup" if self.world.is_unmounted and not step.final:
                return VolumeReport(id=step.id, inaccessible=True, unmounted=True)
            case "lookup":
                has_data = not step.final and name in self.host.engine.volumes and self.read(name)
                source = max(
                    (name, *step.names), key=lambda n: [one.at for one, _ in backups.get(n, ())[-1:]]
                )
                found = () if has_data else tuple(backup for backup, _ in backups[source][-1:])
                return VolumeReport(
                    id=step.id, backups=found, backup_of=source, inaccessible=self.world.rejects_password
                )
            case "fetch":
                found = [one for one in backups[step.backup_of] if step.backup_id in ("latest", one[0].id)]
                preferred = backup_choice.list_preferred([one for one, _ in found], step.get_owner())
                found = [one for one in found if one[0] in preferred]
                self._check_intact(found[-1][0])
                backup, self.staged[name] = found[-1]
                names = self.world.host_names.get(backup.id, {})
                return VolumeReport(id=step.id, backups=(backup,), host_names=names)
            case "measure":
                return VolumeReport(id=step.id, sizes={n: len(self.read(n)) for n in step.names})
        return None

    def _check_intact(self, backup):
        if backup.id in self.world.damaged:
            raise DamagedBackup(f"the repository is damaged: backup {backup.id} lacks a blob")

    def _verify(self, step):
        stored = [backup for backup, _ in self.world.backups[step.volume]]
        found = [backup for backup in stored if step.backup_id in ("latest", backup.id)]
        if not found:
            raise SwarmError(f"the repository has no backup {step.backup_id}")
        self._check_intact(found[-1])
        damaged = tuple(backup.id for backup in stored if backup.id in self.world.damaged)
        return VolumeReport(
            id=step.id,
            backups=(VolumeBackup(id=found[-1].id, at=found[-1].at),),
            check_number=step.check_number,
            damaged_backups=damaged if step.after_damage else None,
            load=self.world.load if step.loads else None,
        )

    def _take_set(self, step):
        if not all(step.snapshot in self.snapshots[name] for name in step.names):
            for name in step.names:
                self._take_snapshot(replace(step, volume=name))

    def _take_snapshot(self, step):
        if step.volume not in self.host.engine.volumes:
            raise SwarmError(f"volume {step.volume} does not exist on this node")
        self._store_snapshot(step, self.read(step.volume))
        self.taken.add((step.volume, step.snapshot))
        self._record_last(step.volume, taken=step.snapshot)

    def _read_copy(self, step):
        if step.snapshot in self.snapshots[step.volume]:
            return self.snapshots[step.volume][step.snapshot]
        if step.names[0] in self.pool:
            return self.pool[step.names[0]]
        if step.snapshot or step.names[0] not in self.host.engine.volumes:
            raise SwarmError("the copy does not exist on this node")
        return self.read(step.names[0])

    async def _read_for_backup(self, step):
        if step.names:
            return self.snapshots[step.volume][step.snapshot]
        if step.backup.consistency == "snapshot" and step.volume == "wal":
            await asyncio.sleep(SKEW_S)
        return self.read(step.volume)

    def _prune(self, step):
        for copy in step.names:
            if any(copy in container.volumes for container in self.host.engine.running()):
                raise SwarmError(f"volume {copy} is in use by a container")
            self.pool.pop(copy, None)
            if copy in self.host.engine.volumes:
                self.host.engine._drop_volume(copy)
        self.staged.pop(step.volume, None)
        self._expire(step.volume, step.retain)

    def _expire(self, name, retain, before=math.inf):
        self._record_last(name, retain)
        self.snapshots[name] = {n: r for n, r in self.snapshots[name].items() if n in retain or n >= before}

    def _forget(self, step):
        """Apply the rule "last". Retention may give up earlier states of the same data, but no other data."""
        stored = self.world.backups[step.volume]
        scope = [one for one in stored if step.history in ("", one[0].history)]
        for old in scope[: -dict(step.backup.keep).get("last", len(scope))]:
            with self.world.accept_loss(old[1][:1] == scope[-1][1][:1]):
                stored.remove(old)
            yield old[0]

    def _reject_two_copies(self, name):
        """As the real executor: a plain volume can take the name of a subvolume after docker volume rm."""
        if name in self.pool and name in self.host.engine.volumes and self.read(name) is not self.pool[name]:
            raise SwarmError(f"volume {name} exists both as a plain volume and as a subvolume")

    def _adopt(self, step):
        name, exists = step.volume, step.volume in self.host.engine.volumes
        self._reject_two_copies(name)
        if name in self.pool:
            self.write(name, self.pool[name], pooled=True)
            return
        if exists:
            self.write(step.keep_as, self.read(name))
        self.write(name, self.staged.pop(name, self.read(name)) if exists else [], pooled=True)

    async def _serve(self, step):
        if step.replicated and step.snapshot not in self.snapshots[step.volume]:
            if step.volume in ("wal", "uploads"):
                await asyncio.sleep(SKEW_S)
            self._take_snapshot(step)
        self.grants[step.id] = step.peer
        try:
            await asyncio.Event().wait()
        finally:
            del self.grants[step.id]

    async def _pull(self, step):
        source = next(s for s in self.world.storages.values() if step.peer_addr.startswith(f"{s.host.addr}:"))
        for _ in range(100):
            if source.grants.get(step.id) == self.host.node_id and source.has_address and self.has_address:
                break
            await asyncio.sleep(0.1)
        else:
            raise SwarmError("connection refused")
        if step.replicated:
            self.read_only.add(step.volume)
            self._store_snapshot(step, source.snapshots[step.volume][step.snapshot])
        else:
            self.staged[step.volume] = list(source.read(step.volume))

    def _store_snapshot(self, step, rows):
        self._expire(step.volume, step.retain, step.snapshot)
        self.snapshots[step.volume][step.snapshot] = list(rows)

    def _activate(self, step):
        name = step.volume
        if step.id in self.activated:
            return
        if step.operation == "failover" and not step.snapshot:
            self.staged[name] = []
        if step.snapshot and step.snapshot not in self.snapshots[name]:
            raise SwarmError(f"the pool has no complete snapshot {step.snapshot} of volume {name}")
        rows = self.snapshots[name][step.snapshot] if step.snapshot else self.staged.pop(name)
        previous = self.read(name) if name in self.host.engine.volumes else self.pool.get(name)
        if previous is not None and step.existing == "fail":
            raise SwarmError(f"volume {name} already exists")
        if previous is not None and step.existing == "keep":
            self.write(step.keep_as, previous, pooled=name in self.pool)
        self.write(name, rows, pooled=step.replicated)
        self.activated.add(step.id)


class SimVolumes:
    """Create it before the cluster's hosts. ``check`` raises for the first violation.

    A volume has one writer, which continues its history together with that of the task's other volumes. Every
    acknowledged row stays in some copy or backup, unless it was deleted within ``accept_loss``.
    """

    shared = ()  # volumes that may have several writers on one host, which start and stop by themselves
    together = ()  # volumes of different services that lose their writes from one instant
    retries_installations = True
    rejects_password = False  # in a lookup
    is_unmounted = False  # likewise: the backup directory

    def __init__(self, cluster):
        self.cluster = cluster
        self.storages = {}
        self.outside = {}  # by volume: what an inspection finds
        self.backups = defaultdict(list)
        self.host_names = {}  # by the id of a backup
        self.damaged = set()  # ids of backups
        self.load = DumpLoad(state="no-dump")  # the result of a verification's load
        self.poisoned = set()  # volumes whose new backups reuse damaged data, until a repair
        self.history = defaultdict(list)  # the acknowledged rows of the present data
        self.lost = defaultdict(list)
        self.gaps = []  # the times of the first and last rows that one of ``together`` has lost
        self.max_loss_s = 0.0
        self.violations = []
        self.is_pinned = True  # if not, a task may start on any copy, but still no row may be deleted
        self.required = set()  # the acknowledged rows whose loss nobody has accepted
        self.forced = set()  # ids of the operations that were started with --force
        self.rewinds = set()  # volumes whose next writer may continue from other data, by the user's choice
        self.rewinding = set()  # operation ids and volumes: a rewind is allowed once it reports success
        self._standbys = {}
        self._kept = set()
        self._surveyed = set()
        self._backup_ids = itertools.count(1)
        cluster.prepare_host = self._equip
        self._tick()

    def _equip(self, host):
        host.volumes = self.storages[host.name] = SimStorage(self, host)

    def damage_backup(self, name):
        """Damage the latest backup, in data that later ones share."""
        with self.accept_loss():
            self.damaged.update(backup.id for backup, _ in self.backups[name][-1:])
        self.poisoned.add(name)

    def note_stored(self, name, backup_id):
        if name in self.poisoned:
            self.damaged.add(backup_id)

    def count_backups(self):
        return next(self._backup_ids)

    def _list_stored(self):
        if self.cluster.leading():
            store = self.cluster.store
            self._standbys = {
                (volume.id, node.description.hostname): standby.snapshot
                for volume in store.volumes.all()
                for standby in volume.standbys
                if standby.epoch == volume.epoch and (node := store.nodes.get(standby.node_id))
            }
            self._kept = {
                (volume.id, node.description.hostname, copy.snapshot)
                for volume in store.volumes.all()
                for copy in volume.copies
                if (node := store.nodes.get(copy.node_id))
            }
            self._surveyed = {(v.id, node_id) for v in store.volumes.all() for node_id in v.surveyed}
        known = (self._standbys, self._kept, self._surveyed)
        copies = [rows for storage in self.storages.values() for rows in storage.list_copies(*known)]
        intact = (
            rows for stored in self.backups.values() for one, rows in stored if one.id not in self.damaged
        )
        return set().union(*copies, *intact)

    @contextlib.contextmanager
    def accept_loss(self, accepted=True):
        """The rows that the block deletes for good may be lost."""
        before = self._list_stored() if accepted else set()
        yield
        if accepted:
            self.required -= before - self._list_stored()

    def delete_volume(self, host, name):
        """As ``docker volume rm``."""
        with self.accept_loss():
            self.cluster[host].engine._drop_volume(name)

    def list_writers(self):
        found = defaultdict(list)
        for storage in self.storages.values():
            for container in storage.host.engine.running():
                for name in list_written(container):
                    if not (storage.pool_fault and name in storage.pool):
                        found[name].append(storage.host.name)
        return found

    def _tick(self):
        loop = asyncio.get_running_loop()
        loop.call_later(WRITE_INTERVAL_S, self._tick)
        self._note_rewinds()
        writers = self.list_writers()
        for name, hosts in writers.items():
            if len(set(hosts) if name in self.shared else hosts) > 1:
                self.violations.append(f"two writers of {name}: {hosts}")
            rows, history = self.storages[hosts[0]].read(name), self.history[name]
            if rows != history:
                self._check_start(name, hosts[0], rows, history)
                history = self.history[name] = list(rows)
            row = Row(loop.time(), name)
            rows.append(row)
            history.append(row)
            self.required.add(row)
        if not self.is_pinned:
            self.violations.clear()
        elif self.shared:
            self._check_instant(writers)
        elif len({len(self.history[name]) for name in writers}) > 1:
            self.violations.append(f"the volumes {sorted(writers)} are from different times")

    def _check_instant(self, writers):
        """Once all are in use again, none has kept a row from a period that another has lost."""
        while self.gaps and all(name in writers for name in self.together):
            first, last = self.gaps.pop()
            if any(first <= row.at <= last for name in self.together for row in self.history[name]):
                self.violations.append(f"the volumes {sorted(self.together)} are from different times")

    def _note_rewinds(self):
        for volume in self.cluster.store.volumes.all() if self.rewinding and self.cluster.leading() else ():
            for result in volume.results.values():
                if (result.id, volume.id) in self.rewinding and not result.error:
                    self.rewinding.remove((result.id, volume.id))
                    self.rewinds.add(volume.id)

    def _check_start(self, name, host, rows, history):
        missing = [row.at for row in history[len(rows) :]]
        if name in self.rewinds:
            self.rewinds.remove(name)
        elif rows != history[: len(rows)]:
            self.violations.append(f"{name} continues another history on {host}")
        elif not rows or missing[-1] - missing[0] >= self.max_loss_s:
            self.violations.append(f"acknowledged rows of {name} are missing on {host}")
        self.lost[name] += missing
        if missing and name in self.together:
            self.gaps.append((missing[0], missing[-1]))

    def check(self):
        assert not self.violations, self.violations[0]
        gone = self.required - self._list_stored()
        assert not gone, f"{len(gone)} acknowledged rows are in no copy or backup, from {min(gone)}"
        for volume in self.cluster.store.volumes.all() if self.cluster.leading() else ():
            known = set().union(*(storage.ever for storage in self.storages.values()))
            unknown = {copy.name for copy in volume.copies} - {"", volume.id} - known
            assert not unknown, f"kept copies that never existed: {sorted(unknown)}"
