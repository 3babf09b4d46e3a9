"""Volumes for simulated hosts: a volume is a list of numbered rows, and every running task appends to it.

The nodes trust the leader: they have none of the real executor's own checks, which would hide its bugs.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict

from swarm_agent.objects.errors import SwarmError
from swarm_agent.objects.volume_records import VolumeBackup
from swarm_agent.objects.volume_steps import VolumeReport

STEP_S = 0.3
WRITE_INTERVAL_S = 0.1


class SimStorage:
    """A host's disk and its step executor."""

    def __init__(self, world, host):
        self.world, self.host = world, host
        self.tools = ("btrfs", "restic", "rsync")
        self.errors = {}  # by action
        self.staged = {}
        self.snapshots = defaultdict(dict)
        self.grants = {}
        self.activated = set()

    def read(self, name):
        return self.host.engine.volumes[name].setdefault("Rows", [])

    def write(self, name, rows):
        self.host.engine._make_volume(name)["Rows"] = list(rows)

    async def prepare_start(self, name):
        if name not in self.host.engine.volumes:
            raise SwarmError(f"volume {name} does not exist on this node")

    async def close(self):
        pass

    async def execute(self, step, progress):
        if step.action == "serve":
            return await self._serve(step)
        progress(1, 2)
        await asyncio.sleep(STEP_S)
        if error := self.errors.get("sync" if step.final else step.action):
            raise SwarmError(error)
        name, backups = step.volume, self.world.backups
        match step.action:
            case "pull":
                await self._pull(step)
            case "activate":
                self._activate(step)
                await asyncio.sleep(STEP_S)  # it can be interrupted after it took effect
            case "reattach":
                raise SwarmError("the subvolume is gone")
            case "stage":
                self.staged[name] = list(self.read(name))
            case "adopt":
                self.host.engine._make_volume(name)
            case "prune":
                for copy in sorted(set(step.names) & set(self.host.engine.volumes)):
                    self.host.engine._drop_volume(copy)
                self.staged.pop(name, None)
                self.snapshots[name] = {
                    n: rows for n, rows in self.snapshots[name].items() if n in step.retain
                }
            case "backup":
                backups[name].append(list(self.read(name)))
                return VolumeReport(id=step.id, backups=(VolumeBackup(id=f"{len(backups[name]):08x}"),))
            case "fetch":
                self.staged[name] = backups[step.backup_of][-1]
            case "measure":
                return VolumeReport(id=step.id, sizes={n: len(self.read(n)) for n in step.names})
        return None

    async def _serve(self, step):
        if step.replicated and step.snapshot not in self.snapshots[step.volume]:
            self._store_snapshot(step, self.read(step.volume))
        self.grants[step.id] = step.peer
        try:
            await asyncio.Event().wait()
        finally:
            del self.grants[step.id]

    async def _pull(self, step):
        source = next(s for s in self.world.storages.values() if step.peer_addr.startswith(f"{s.host.addr}:"))
        for _ in range(100):
            if source.grants.get(step.id) == self.host.node_id:
                break
            await asyncio.sleep(0.1)
        else:
            raise SwarmError("connection refused")
        if step.replicated:
            self._store_snapshot(step, source.snapshots[step.volume][step.snapshot])
        else:
            self.staged[step.volume] = list(source.read(step.volume))

    def _store_snapshot(self, step, rows):
        kept = {n: r for n, r in self.snapshots[step.volume].items() if n in step.retain or n > step.snapshot}
        self.snapshots[step.volume] = {**kept, step.snapshot: list(rows)}

    def _activate(self, step):
        name = step.volume
        if step.id in self.activated:
            return
        if name in self.host.engine.volumes:
            if step.existing == "fail":
                raise SwarmError(f"volume {name} already exists")
            if step.existing == "keep":
                self.write(step.keep_as, self.read(name))
        self.write(name, self.snapshots[name][step.snapshot] if step.snapshot else self.staged.pop(name))
        self.activated.add(step.id)


class SimVolumes:
    """Create it before the cluster's hosts. ``check`` raises for the first violation."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.storages = {}
        self.backups = defaultdict(list)
        self.history = defaultdict(list)  # the acknowledged rows, each the time of its write
        self.lost = defaultdict(list)
        self.max_loss_s = 0.0
        self.violations = []
        cluster.prepare_host = self._equip
        self._tick()

    def _equip(self, host):
        host.volumes = self.storages[host.name] = SimStorage(self, host)

    def list_writers(self):
        found = defaultdict(list)
        for storage in self.storages.values():
            for container in storage.host.engine.running():
                for mount in container.body["HostConfig"].get("Mounts") or ():
                    if mount["Type"] == "volume" and not mount.get("ReadOnly"):
                        found[mount["Source"]].append(storage.host.name)
        return found

    def _tick(self):
        loop = asyncio.get_running_loop()
        loop.call_later(WRITE_INTERVAL_S, self._tick)
        for name, hosts in self.list_writers().items():
            if len(hosts) > 1:
                self.violations.append(f"two writers of {name}: {hosts}")
            rows, history = self.storages[hosts[0]].read(name), self.history[name]
            missing = history[len(rows) :]
            if rows != history[: len(rows)]:
                self.violations.append(f"{name} continues another history on {hosts[0]}")
            elif missing and (not rows or missing[-1] - missing[0] >= self.max_loss_s):
                self.violations.append(f"acknowledged rows of {name} are missing on {hosts[0]}")
            self.lost[name] += missing
            rows.append(loop.time())
            self.history[name] = list(rows)

    def check(self):
        assert not self.violations, self.violations[0]
        copies = (s.read(name) for s in self.storages.values() for name in s.host.engine.volumes)
        stored = {row for rows in copies for row in rows}
        assert all(stored.issuperset(rows) for rows in self.lost.values()), "unsent rows were not kept"
