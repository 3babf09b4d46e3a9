"""This node's copies of volumes: stages new data, and installs it as the Docker volume.

An installation takes several calls to the engine and the file system. Everything that is likely to fail comes
first. Then a journal records the decision, and whoever next uses the volume completes it after a crash.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path

import msgspec

from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.agent.engine.images import Images
from swarm_agent.core.objects.spec.project_files import DATA_INFIX
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.objects.volumes import STAGING_PREFIX
from swarm_agent.core.system.durable_files import read_written, write_atomically
from swarm_agent.core.system.state_writer import StateWriter
from swarm_agent.core.system.waiting import defer_cancellation
from swarm_agent.data.backups.node.postgres.placement import place_database
from swarm_agent.data.node import btrfs, files, rsync
from swarm_agent.data.node.btrfs import PoolVolume
from swarm_agent.data.node.engine_volumes import EngineVolume, EngineVolumes, check_name, reject_users
from swarm_agent.data.node.processes import VolumeError, lock, require
from swarm_agent.data.node.project_files.seeded_folders import mark_restored
from swarm_agent.data.node.step_traits import get_traits
from swarm_agent.data.node.volume_support import is_pool_mounted, locate_journal


class _Installation(msgspec.Struct, frozen=True):
    operation_id: str
    replicated: bool
    keep_as: str
    retired: bool = False  # the previous data is out of the way
    rebinds: bool = False  # the engine has leaked a mount, which would go on showing the previous subvolume


class _Journal(msgspec.Struct, frozen=True):
    labels: dict[str, str] = {}  # of the Docker volume
    staged: str = ""  # the operation whose staged data is complete
    installed: str = ""  # the last operation that installed its data
    pending: _Installation | None = None
    kept: str = ""  # of a host directory: the operation that has kept its files, and is replacing them


def _parse_journal(data: bytes) -> _Journal:
    return msgspec.json.decode(data, type=_Journal)


class VolumeStorage:
    """Callers hold ``lock`` for the methods that change a volume."""

    def __init__(
        self,
        engine: Engine,
        folder: Path,
        pool: str,
        images: Images | None = None,
        containers: HostContainers | None = None,
    ) -> None:
        self.engine = engine
        self.images = images or Images(engine)
        self.folder = folder
        self.volumes = EngineVolumes(engine, containers)
        self._pool = pool
        self._write = StateWriter()

    def open_pool(self, name: str) -> PoolVolume:
        if not self._pool:
            raise VolumeError(
                "this node has no pool for replicated volumes: set swarm_agent_volume_pool_device or "
                "swarm_agent_volume_pool_size and run the playbook swarm.cluster.site"
            )
        if not is_pool_mounted(self._pool):
            raise VolumeError(
                f"no btrfs pool is mounted at {self._pool}: run the playbook swarm.cluster.site"
            )
        require("btrfs")
        return PoolVolume(Path(self._pool, "volumes", check_name(name))).prepare()

    def _find_in_pool(self, name: str) -> PoolVolume | None:
        exists = self._pool and Path(self._pool, "volumes", check_name(name)).is_dir()
        return self.open_pool(name) if exists else None

    def _is_pooled(self, path: Path) -> bool:
        return path.resolve().is_relative_to(Path(self._pool, "volumes").resolve())

    async def get(self, name: str) -> EngineVolume:
        volume = await self.volumes.find(name)
        if volume is None:
            raise VolumeError(f"volume {name} does not exist on this node")
        return volume

    async def locate(self, name: str) -> Path:
        """The directory with a volume's data."""
        volume = await self.get(name)
        if volume.path is None:
            raise VolumeError(f"volume {name} is not a local directory: it has a driver or a device")
        if volume.in_pool:
            self.open_pool(name)
        if not volume.path.is_dir():
            raise VolumeError(f"the data of volume {name} is missing from {volume.path}")
        return volume.path.resolve()

    async def locate_in_pool(self, name: str) -> PoolVolume:
        pool = self.open_pool(name)
        if await self.locate(name) != pool.live.resolve():
            raise VolumeError(f"volume {name} is not in this node's btrfs pool, so it has no snapshots")
        return pool

    @contextlib.asynccontextmanager
    async def open_snapshot(self, name: str, number: int = 0) -> AsyncIterator[Path]:
        """Yield a temporary read-only snapshot of the volume, or of its snapshot ``number``."""
        pool = await self.locate_in_pool(name)
        source = await pool.locate_snapshot(number) if number else pool.live
        await pool.check_no_nested_subvolume()
        await btrfs.delete(pool.backup)
        try:
            await btrfs.clone(source, pool.backup, read_only=True)
            yield pool.backup
        finally:
            await defer_cancellation(btrfs.delete(pool.backup))

    async def check_stopped(self, name: str, *, except_tasks: bool = False) -> None:
        """Fail if a running container can write to the volume."""
        if volume := await self.volumes.find(name):
            writers = [u for u in await self.volumes.list_users(volume) if u.running and u.writable]
            reject_users(volume, [u for u in writers if not (except_tasks and u.is_task)], "stop")

    async def check_replaceable(self, step: VolumeStep) -> EngineVolume | None:
        """Return the volume that the step would replace."""
        volume = await self.volumes.find(step.volume)
        if volume is not None:
            if step.existing == "fail":
                raise VolumeError(
                    f"another volume named {step.volume} already exists on this node. Choose another node. "
                    "If nobody needs that volume's data, you can instead delete it there with docker volume "
                    "rm"
                )
            check_plain(volume)
            users = await self.volumes.list_users(volume) if step.is_new_node else []
            if names := ", ".join(sorted(user.name for user in users if not user.is_task)):
                raise VolumeError(
                    f"this node has an unrelated volume named {step.volume}, which container {names} uses: "
                    "choose another node with --node, or remove the container"
                )
        elif step.existing == "fail" and (pool := self._find_in_pool(step.volume)) and pool.live.exists():
            raise VolumeError(
                f"this node's pool has data of an earlier volume named {step.volume}. Choose another node. "
                "If nobody needs that data, you can instead delete it with btrfs subvolume delete "
                f"{shlex.quote(str(pool.live))}"
            )
        return volume

    async def check_activatable(self, step: VolumeStep) -> None:
        """Fail if this node has staged the operation's data, and could not activate it now.

        Once another volume of the operation has been replaced, all tasks would have to wait for this one.
        """
        if self._read(step.volume).staged != step.operation_id:
            return
        if previous := await self.check_replaceable(step):
            reject_users(previous, [u for u in await self.volumes.list_users(previous) if u.running], "stop")
        exists = step.replicated or await self.volumes.find(STAGING_PREFIX + step.volume)
        if not exists or not await self._find_staged(step.volume, step.replicated):
            raise VolumeError(f"the staged copy of volume {step.volume} was deleted before it was activated")

    async def check_adoptable(self, name: str) -> EngineVolume | None:
        pool = self.open_pool(name)
        volume = await self.volumes.find(name)
        if volume is not None and not volume.in_pool:
            check_plain(volume)
            require("rsync")
            reject_users(
                volume, [u for u in await self.volumes.list_users(volume) if not u.is_task], "remove"
            )
            staged = await files.measure(pool.staging) if pool.staging.exists() else 0
            files.check_space(pool.folder, await files.measure(await self.locate(name)) - staged)
        return volume

    @contextlib.asynccontextmanager
    async def lock(self, name: str) -> AsyncIterator[None]:
        folder = self._journal_path(name).parent
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        async with lock(folder):
            await defer_cancellation(self._complete_installation(name))
            yield

    async def recover(self, name: str) -> None:
        """Complete an interrupted installation."""
        if self._read(name).pending is not None:
            async with self.lock(name):
                pass

    def is_installing(self, step: VolumeStep) -> bool:
        """Whether the journal has the decision to install the operation's data, which is not in place yet."""
        pending = self._read(step.volume).pending
        return pending is not None and pending.operation_id == step.operation_id

    def is_installed(self, step: VolumeStep) -> bool:
        return self._read(step.volume).installed == step.operation_id

    @contextlib.asynccontextmanager
    async def stage(self, step: VolumeStep, *, empty: bool, complete: bool = True) -> AsyncIterator[Path]:
        """Yield the staging directory. If ``complete``, it can be activated once the block has succeeded."""
        await self.check_replaceable(step)
        await self._record(step.volume, staged="")
        if empty:
            await self._discard_staging(step.volume)
        if step.replicated:
            path = self.open_pool(step.volume).staging
            if not path.exists():
                await btrfs.create(path)
        else:
            # As a Docker volume it is on the file system of the others, so a rename can install it.
            path = (await self.volumes.create(STAGING_PREFIX + step.volume, {})).mountpoint
            path.mkdir(exist_ok=True)
        try:
            yield path
        except VolumeError:
            await self._discard_staging(step.volume)  # it may be what fills the disk
            raise
        if complete:
            if get_traits(step).replaces_data and DATA_INFIX in step.volume:
                await asyncio.to_thread(mark_restored, path, step.volume)
            await files.sync(path)
            await self._record(step.volume, staged=step.operation_id)

    async def stage_copy(self, step: VolumeStep, progress: Callable[[int, int], None]) -> None:
        """Stage the data of a kept copy, which stays as it is."""
        if step.snapshot:
            source = await self.open_pool(step.volume).locate_snapshot(step.snapshot)
        else:
            pool = self._find_in_pool(step.names[0])  # docker volume rm leaves the subvolume
            removed = pool is not None and pool.live.exists() and not await self.volumes.find(step.names[0])
            source = pool.live if pool and removed else await self.locate(step.names[0])
            await self.check_stopped(step.names[0])
            if step.needs_data and files.is_empty(source):
                raise VolumeError(
                    f"volume {step.names[0]} on this node is empty, so it is no copy of the data: restore a "
                    "backup instead, or see swarmctl doctor for the other ways"
                )
        async with self.stage(step, empty=True) as path:
            if step.replicated and self._is_pooled(source):
                await btrfs.delete(path)
                await btrfs.clone(source, path, read_only=False)
            else:
                size = await files.measure(source)
                files.check_space(path, size)
                await rsync.copy(source, path, final=False, progress=lambda count: progress(count, size))
            await place_database(step, path, self.engine, self.images)

    async def survey(self, name: str) -> tuple[list[int], bool]:
        """Return the snapshots that the node's own copy may not descend from, and whether data is staged."""
        if self._pool and not is_pool_mounted(self._pool):
            raise VolumeError(f"no btrfs pool is mounted at {self._pool}")
        pool = self._find_in_pool(name)
        staged = pool is not None and (pool.staging.exists() or pool.replaced.exists())
        staged = staged or await self.volumes.find(STAGING_PREFIX + name) is not None
        return await pool.list_foreign_snapshots() if pool else [], staged

    async def remember_labels(self, name: str, labels: Mapping[str, str]) -> None:
        await self._record(name, labels=dict(labels))

    async def activate(self, step: VolumeStep) -> None:
        name = step.volume
        journal = self._read(name)
        if journal.installed == step.operation_id:
            await self.locate(name)
            return
        previous = await self.check_replaceable(step)
        if journal.staged != step.operation_id and step.replicated and step.snapshot:
            await self._record(name, staged="")
            await self.open_pool(name).stage_snapshot(step.snapshot)
        elif get_traits(step).may_start_empty and not step.snapshot:  # the volume has no standbys
            async with self.stage(step, empty=True):
                pass
        elif journal.staged != step.operation_id or not await self._find_staged(name, step.replicated):
            raise VolumeError(f"this node has no complete copy of volume {name} to switch to")
        keep_as = check_name(step.keep_as) if step.existing == "keep" else ""
        if keep_as and await self.volumes.find(keep_as):
            raise VolumeError(f"cannot keep the previous data as {keep_as}: that volume already exists")
        if previous is not None:
            reject_users(previous, [u for u in await self.volumes.list_users(previous) if u.running], "stop")
            if previous.in_pool and not step.replicated:
                await self.volumes.remove(previous)  # the engine may refuse; the subvolume stays
            elif previous.in_pool != step.replicated:
                await self.volumes.release(previous)
        await defer_cancellation(
            self._install(name, _Installation(step.operation_id, step.replicated, keep_as))
        )

    async def stage_adoption(self, step: VolumeStep, progress: Callable[[int, int], None]) -> None:
        """Copy a plain volume into the pool's staging subvolume. Only a final pass can be activated."""
        name = step.volume
        volume, pool = await self.get(name), self.open_pool(name)
        if volume.in_pool:
            return
        if pool.live.exists():
            raise _describe_conflict(name, pool)
        source = await self.locate(name)
        size = 0 if step.final else await files.measure(source)
        progress(0, size)
        async with self.stage(_as_pooled(step), empty=False, complete=step.final) as path:
            await self.remember_labels(name, volume.labels)
            if step.final:
                await self.volumes.release(volume)
            await rsync.copy(source, path, final=step.final, progress=lambda count: progress(count, size))

    async def adopt(self, step: VolumeStep) -> None:
        name = step.volume
        volume, pool = await self.volumes.find(name), self.open_pool(name)
        if volume.in_pool if volume else pool.live.exists():  # docker volume rm leaves the subvolume
            await self.prepare_start(name)
            return
        if (
            self._read(name).staged != step.operation_id
        ):  # the operation had no step sync, as for a new volume
            await self._discard_staging(name)
            if await self.check_adoptable(name):
                await self.stage_adoption(msgspec.structs.replace(step, final=True), lambda *_: None)
            else:
                async with self.stage(_as_pooled(step), empty=False):
                    pass
        await self.activate(_as_pooled(step))

    async def attach(self, name: str) -> None:
        """Make the volume's subvolume, if there is one, a writable Docker volume."""
        pool = self._find_in_pool(name)
        if pool is not None and pool.live.exists():
            if (volume := await self.volumes.find(name)) and not volume.in_pool:
                raise _describe_conflict(name, pool)
            await self.volumes.create(name, self._read(name).labels, pool.live)
            await btrfs.set_read_only(pool.live, False)

    async def prepare_start(self, name: str) -> None:
        """Make the owner's copy writable. Fail if it is missing: the engine would create an empty one."""
        await self.attach(name)
        if (await self.get(name)).path is not None:
            await self.locate(name)

    async def prune(self, step: VolumeStep) -> None:
        await self._record(step.volume, staged="")
        await self._discard_staging(step.volume)
        for name in step.names:
            if volume := await self.volumes.find(name):
                if volume.in_pool:
                    self.open_pool(name)  # unmounted, the data would stay behind unnoticed
                await self.volumes.remove(volume)
            if pool := self._find_in_pool(name):
                await btrfs.delete(pool.live)
                pool.remove_if_empty()
        if pool := self._find_in_pool(step.volume):
            await btrfs.delete(pool.backup)
            await pool.expire(step.retain)
            pool.remove_if_empty()

    async def clean(self, name: str) -> None:
        """Delete the data that the last installation replaced."""
        journal = self._read(name)
        if journal.staged == journal.installed != "":
            await self._discard_staging(name)

    async def discard_abandoned(self, step: VolumeStep) -> None:
        """Delete what the step's operation has staged, completely or in part."""
        if self._read(step.volume).staged in ("", step.operation_id):
            await self._record(step.volume, staged="")
            await self._discard_staging(step.volume)

    async def _discard_staging(self, name: str) -> None:
        if volume := await self.volumes.find(STAGING_PREFIX + name):
            await files.remove(volume.mountpoint.with_name("replaced"))
            await files.remove(volume.mountpoint)  # the engine would block its other volume calls meanwhile
            volume.mountpoint.mkdir()
            await self.volumes.remove(volume)
        if pool := self._find_in_pool(name):
            await btrfs.delete(pool.staging)
            await btrfs.delete(pool.replaced)

    async def _find_staged(self, name: str, replicated: bool) -> Path | None:
        if replicated:
            path = self.open_pool(name).staging
        else:
            path = (await self.get(STAGING_PREFIX + name)).mountpoint
        return path if path.exists() else None

    async def _install(self, name: str, installation: _Installation) -> None:
        await self._record(name, pending=installation)
        await self._complete_installation(name)
        if self._read(name).installed != installation.operation_id:
            raise VolumeError(f"the staged copy of volume {name} was deleted before it was activated")

    async def _complete_installation(self, name: str) -> None:
        journal = self._read(name)
        pending = journal.pending
        if pending is None:
            return
        if not pending.replicated and await self.volumes.find(STAGING_PREFIX + name) is None:
            await self._abandon_installation(name, pending)  # docker volume prune took the staged data
            return
        staged = await self._find_staged(name, pending.replicated)
        if not pending.retired:
            await self._retire(name, pending)
            kept = await self.volumes.find(name)
            rebinds = kept is not None and _has_leaked_mount(kept)
            pending = msgspec.structs.replace(pending, retired=True, rebinds=rebinds)
            await self._record(name, pending=pending)
        live = self.open_pool(name).live if pending.replicated else None
        volume = await self.volumes.create(name, journal.labels, live)
        path = live or volume.mountpoint
        # A restarted engine may recreate the staging directory after it was renamed.
        if staged is not None and not (files.is_empty(staged) and not files.is_empty(path)):
            await files.rename(staged, path)
        if pending.rebinds:
            await asyncio.to_thread(files.rebind, path, volume.mountpoint)
        await files.sync(volume.mountpoint.parent)  # the engine does not sync a volume's options
        await self._record(name, pending=None, installed=pending.operation_id, staged=pending.operation_id)

    async def _abandon_installation(self, name: str, pending: _Installation) -> None:
        """End an installation whose staging volume is gone. Data that was moved aside is put back."""
        volume = await self.volumes.find(name)
        if volume is not None and not volume.in_pool and files.is_empty(volume.mountpoint):
            kept = await self.volumes.find(pending.keep_as) if pending.keep_as else None
            if kept is not None and not files.is_empty(kept.mountpoint):
                await files.rename(kept.mountpoint, volume.mountpoint)
            elif pending.retired or not volume.mountpoint.exists():
                await self.volumes.remove(volume)  # so that the leader sees it as missing
        elif volume is not None and not volume.in_pool and pending.retired:  # the new data is in place
            await self._record(name, pending=None, installed=pending.operation_id, staged="")
            return
        await self._record(name, pending=None, staged="")

    async def _retire(self, name: str, pending: _Installation) -> None:
        """Move the previous data aside, and remove a Docker volume that cannot take the new data."""
        previous = await self.volumes.find(name)
        plain = previous is not None and not previous.in_pool
        if previous is not None:
            reject_users(previous, [u for u in await self.volumes.list_users(previous) if u.running], "stop")
            if plain:
                await self._retire_directory(previous, pending.keep_as)
            if previous.in_pool != pending.replicated:
                await self.volumes.remove(previous)
        pool = self._find_in_pool(name)
        if pool is None or not pool.live.exists():
            return
        if pending.keep_as:
            other = await self.volumes.find(pending.keep_as)
            kept = self.open_pool(pending.keep_as + ("-pool" if other and not other.in_pool else ""))
            await self.volumes.create(kept.folder.name, {}, kept.live)
            await btrfs.set_read_only(pool.live, False)  # or it could not change its directory
            await files.rename(pool.live, kept.live)
            await btrfs.set_read_only(kept.live, True)
        else:
            await btrfs.delete(pool.replaced)
            await files.rename(pool.live, pool.replaced)

    async def _retire_directory(self, volume: EngineVolume, keep_as: str) -> None:
        if not files.is_empty(volume.mountpoint):
            aside = (await self.volumes.create(keep_as or STAGING_PREFIX + volume.name, {})).mountpoint
            if not keep_as:
                aside = aside.with_name("replaced")
                await files.remove(aside)
            await files.rename(volume.mountpoint, aside)

    def _journal_path(self, name: str) -> Path:
        return locate_journal(self.folder, check_name(name))

    def _read(self, name: str) -> _Journal:
        try:
            return _parse_journal(read_written(self._journal_path(name), _parse_journal))
        except FileNotFoundError:
            return _Journal()

    async def _record(self, name: str, **changes: object) -> None:
        before = self._read(name)
        after = msgspec.structs.replace(before, **changes)
        if after != before:
            await self._write(write_atomically, self._journal_path(name), msgspec.json.encode(after))


def check_plain(volume: EngineVolume) -> None:
    if volume.custom:
        raise VolumeError(
            f"volume {volume.name} has a driver or driver_opts, so it cannot be moved, replicated or replaced"
        )


def _describe_conflict(name: str, pool: PoolVolume) -> VolumeError:
    return VolumeError(
        f"volume {name} exists both as a plain volume and as {pool.live}: remove the one you do not "
        "need, with docker volume rm or btrfs subvolume delete"
    )


def _has_leaked_mount(unused: EngineVolume) -> bool:
    return unused.in_pool and os.path.ismount(unused.mountpoint)


def _as_pooled(step: VolumeStep) -> VolumeStep:
    existing = "keep" if step.existing == "keep" else "replace"
    return msgspec.structs.replace(step, replicated=True, existing=existing)
