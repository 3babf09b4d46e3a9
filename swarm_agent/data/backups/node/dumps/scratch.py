"""Restores a recipe's backup into scratch space, starts its server there, and queries it.

The restore is the real one, in a container with limits. A node runs one load at a time, under fixed names,
so that the next load or the next agent removes what a killed agent has left.

A load fails only if the restore or the server rejects the data. Any other obstacle skips it.

A false failure would suspend retention. The load starts the server itself, because an entrypoint would
initialize an empty directory and hide a failure.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import os
import re
import shutil
import tempfile
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.objects.databases import servers
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels.volume_options import PREFIX, BackupPolicy
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import ContainerSpec, Limits, Mount, Privileges
from swarm_agent.core.objects.stored.volume_records import DumpLoad
from swarm_agent.core.objects.units import format_bytes
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.system.waiting import defer_cancellation, supervise
from swarm_agent.data.backups.methods import queries
from swarm_agent.data.backups.methods.queries import ServerOptions
from swarm_agent.data.backups.node.dumps.docker_cli import DockerFailed, remove_container, run_docker
from swarm_agent.data.backups.node.dumps.loader import (
    RESTORE_MOUNT,
    DumpLoader,
    format_bind,
    format_limits,
    format_restrictions,
)
from swarm_agent.data.backups.node.live import databases
from swarm_agent.data.backups.node.postgres.placement import find_databases
from swarm_agent.data.backups.repository.restic import ResticRepository, ResticSnapshot
from swarm_agent.data.node import files, processes
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.storage import VolumeStorage
from swarm_agent.data.node.transfers import Progress
from swarm_agent.data.node.volume_steps import LOAD_FOLDER
from swarm_agent.shared.durations import duration_text

log = logging.getLogger(__name__)

CONTAINER = "swarm-agent-load"
PROGRESS_S = 10.0
MAX_PIDS = 1024
_HARDENED = ContainerSpec(capability_drop=("ALL",), privileges=Privileges(no_new_privileges=True))
_ENGINE_FAILED, _KILLED = 125, (129, 130, 137, 143)  # exit codes; that of a killed ``docker`` is negative
_NO_MEMORY = re.compile(r"\bKilled\b|signal 9|out of memory|cannot allocate memory", re.IGNORECASE)
_NO_RESOURCE = re.compile(
    "No space left on device|Disk quota exceeded|Resource temporarily unavailable|error waiting for container"
    '|Cannot connect to the Docker daemon|error during connect|database "template1" does not exist'
    "|Operation not permitted|Too many open files|exec format error"
)
_CONFIGURATION = re.compile(r"(/usr/local)?/etc/(my\.cnf|mysql|mariadb|postgres|redis|valkey).*")

# The memory and disk space that a verification's load may use. The services' needs come first.
MIB = 1 << 20
MIN_MEMORY = 256 * MIB
DISK_RESERVE = (1024 * MIB, 10240 * MIB)  # the limits for a tenth of the file system
COPIES = 3  # of the backup's size: the dump, the loaded data, and the dump of a backup that runs meanwhile
WATCH_S = 0.25


async def load_dump(
    step: VolumeStep,
    policy: BackupPolicy,
    storage: VolumeStorage,
    repository: ResticRepository,
    backup_id: str,
    progress: Progress,
) -> DumpLoad:
    """Return the result of loading a backup that has just been read completely."""
    try:
        async with asyncio.timeout(policy.timeout / SECOND):
            snapshot = await repository.find_snapshot(backup_id, step.get_owner())
            if "recipe" not in snapshot.tags:
                return DumpLoad(
                    state="no-dump", detail="the backup was not made by a built-in database method"
                )
            activity = _show_activity(progress, snapshot.describe().size)
            async with supervise(activity), _open_scratch(storage.engine, storage.folder) as scratch:
                return await _ScratchLoader(step, policy, storage, repository).run(snapshot, scratch)
    except TimeoutError:
        reason = f"it did not end within {duration_text(policy.timeout)} (label {PREFIX}backup.timeout)"
    except (SwarmError, OSError) as error:
        reason = str(error)
    log.warning("volume %s: the load of backup %s was skipped: %s", step.volume, backup_id, reason)
    return DumpLoad(state="skipped", detail=reason)


async def _show_activity(progress: Progress, size: int) -> None:
    """The load has its own deadline. The leader's is postponed while the number changes."""
    for count in itertools.count(size):
        await asyncio.sleep(PROGRESS_S)
        progress(count, 0)


async def remove_remains(engine: Engine, folder: Path) -> None:
    """Remove the container and the data of a load whose agent was killed."""
    async with processes.lock(folder / LOAD_FOLDER):
        await _remove(engine, folder / LOAD_FOLDER / "scratch")


async def _remove(engine: Engine, scratch: Path) -> None:
    """The directory goes last, because it shows the next agent that something is left."""
    try:
        await remove_container(engine, CONTAINER)
    finally:
        await files.remove(scratch / "data")
    await files.remove(scratch)


@contextlib.asynccontextmanager
async def _open_scratch(engine: Engine, folder: Path) -> AsyncIterator[Path]:
    home = folder / LOAD_FOLDER
    home.mkdir(mode=0o700, exist_ok=True)
    scratch = home / "scratch"
    async with processes.lock(home):
        await _remove(engine, scratch)
        (scratch / "data").mkdir(parents=True)
        try:
            yield scratch
        finally:
            await defer_cancellation(_remove(engine, scratch))


def describe_failure(error: VolumeError) -> str:
    """Replace the advice to restore again, which after a verification would overwrite good data."""
    advice = "; if the service has changed on purpose, make a new backup"
    return re.sub(r": [^:]*, then restore again$", advice, str(error))


@contextlib.contextmanager
def _skip_on_error() -> Iterator[None]:
    try:
        yield
    except VolumeError as error:
        raise LoadSkipped(str(error)) from None


class _ScratchLoader(DumpLoader):
    """Its VolumeErrors are those of the data. It turns the others into LoadSkipped."""

    _memory = 0
    _header = ""  # the dump's first line

    @property
    def _container(self) -> str:
        return CONTAINER

    async def run(self, snapshot: ResticSnapshot, scratch: Path) -> DumpLoad:
        if snapshot.tags["recipe"] not in queries.QUERIES:
            raise LoadSkipped(f"this node does not know the recipe {snapshot.tags['recipe']!r}: upgrade it")
        engine = await self._storage.engine.call("GET", "/info")
        if not engine.get("MemoryLimit"):
            raise LoadSkipped("the node's engine cannot limit a container's memory")
        # The container's own files, such as those for sorting, are on the engine's disk.
        disks = [scratch, *filter(Path.is_dir, [Path(engine.get("DockerRootDir") or scratch)])]
        check_disk(scratch, snapshot.describe().size)
        check_disk(disks[-1])
        spare = choose_limit(read_memory())
        self._memory = min(spare, (self._step.limits and self._step.limits.memory_bytes) or spare)
        async with supervise(watch(disks)):
            image = await self._find_image()
            async with files.guard_disk(scratch):
                try:
                    await self.fill(snapshot, scratch / "data", image)
                    return DumpLoad(state="loaded", detail=await self._query(snapshot, scratch, image))
                except VolumeError as error:
                    check_disk(scratch)
                    return DumpLoad(state="failed", detail=describe_failure(error))

    async def _find_image(self) -> str:
        if not self._step.image or self._step.writer is None:
            raise LoadSkipped("no service uses the volume")
        try:
            return await self._storage.images.ensure(self._step.image, self._step.logins, refresh=False)
        except SwarmError as error:
            raise LoadSkipped(f"the service's image is not available: {error}") from None

    async def _download_files(self, snapshot: ResticSnapshot, target: Path) -> None:
        with _skip_on_error():
            await super()._download_files(snapshot, target)

    async def _download_dump(self, snapshot: ResticSnapshot, dump: int) -> None:
        with _skip_on_error():
            await super()._download_dump(snapshot, dump)
        self._header = os.pread(dump, 4096, 0).decode(errors="replace").partition("\n")[0]

    async def _run(self, what: str, argv: Sequence[str], stdin: int, stdout: int) -> None:
        with _skip_on_error():
            processes.require("docker")
        limits = self._list_limits()
        try:
            await run_docker(self._storage.engine, what, "run", *limits, *argv, stdin=stdin, stdout=stdout)
        except DockerFailed as error:
            cause, _, output = str(error).partition(": ")
            text = cause + (f"; output: {output}" if output else "")  # viewers do not get the output
            if error.exit_code in (_ENGINE_FAILED, queries.UNDECIDED) or _NO_RESOURCE.search(output):
                raise LoadSkipped(text) from None
            found = await self._storage.engine.call("GET", f"/containers/{CONTAINER}/json")
            is_killed = error.exit_code < 0 or error.exit_code in _KILLED
            if found["State"].get("OOMKilled") or is_killed or _NO_MEMORY.search(output):
                raise LoadSkipped(
                    f"{what} was killed, or needs more than the {format_bytes(self._memory)} of memory "
                    "that it may use"
                ) from None
            raise VolumeError(text) from None

    def _list_limits(self) -> list[str]:
        own = self._step.limits or Limits()
        pids = own.pids if own.pids and 0 < own.pids < MAX_PIDS else MAX_PIDS
        limits = Limits(nano_cpus=own.nano_cpus, memory_bytes=self._memory, pids=pids)
        return [
            *format_limits(limits),
            *format_restrictions(_HARDENED),
            "--cpu-shares=2",
            "--oom-score-adj=1000",
        ]

    async def _query(self, snapshot: ResticSnapshot, scratch: Path, image: str) -> str:
        """Start the server on the restored data, and return what it has read."""
        assert self._step.writer is not None
        recipe, place = databases.read_tags(snapshot.tags)
        query, config = queries.QUERIES[snapshot.tags["recipe"]], await self._read_config(image)
        server = servers.recognize(self._step.writer, config)
        arguments = server.arguments if server else ()
        recorded = []
        if recipe.takes_options:
            recorded = queries.list_recorded(self._header, await self._list_server_options(config))
        options = queries.select_options(query, arguments, recorded, self._step.absent_paths)
        if recipe.marker == "PG_VERSION":  # the restore may have moved it
            found = await asyncio.to_thread(find_databases, scratch / "data")
            place = place if place in found else min(found, default=place)
        folder = databases.open_place(scratch / "data", place)
        owner = (folder / recipe.marker).lstat()
        # PostgreSQL's single-user mode needs a name for its user.
        (scratch / "passwd").write_text(f"owner:x:{owner.st_uid}:{owner.st_gid}::/tmp:/bin/sh\n")
        (scratch / "passwd").chmod(0o644)
        mounts = [*self._list_mounts(scratch / "data"), format_bind(scratch / "passwd", "/etc/passwd")]
        command = queries.build_command(query, options.words)
        argv = self._build_arguments(folder, f"{owner.st_uid}:{owner.st_gid}", image, command, mounts)
        reader, writer = os.pipe()
        with (
            os.fdopen(reader, "rb"),
            os.fdopen(writer, "wb"),
            tempfile.TemporaryFile(dir=scratch, buffering=0) as output,
        ):
            try:
                await self._run("the scratch server", argv, reader, output.fileno())
            except VolumeError as error:
                if lacking := self._find_lacking(options, str(error)):
                    raise LoadSkipped(f"the scratch container lacks {lacking}, and {error}") from None
                raise
            result = os.pread(output.fileno(), 200, 0).decode(errors="replace").strip()
        if not re.fullmatch(r"read [\w ]+", result):
            raise LoadSkipped("the scratch server ended without a result")
        return result

    def _list_service_mounts(self) -> Sequence[Mount]:
        return (self._step.writer and self._step.writer.mounts) or ()

    def _list_mounts(self, root: Path) -> Iterator[str]:
        """Mount the scratch data where the service has the volume, whose files its options may name."""
        for mount in self._list_service_mounts():
            if mount.source == self._step.volume and mount.target and mount.target != RESTORE_MOUNT:
                with contextlib.suppress(VolumeError):  # a file, or a link that could lead anywhere
                    yield format_bind(databases.open_place(root, servers.get_subpath(mount)), mount.target)

    def _find_lacking(self, options: ServerOptions, error: str) -> str:
        """Return what the service has and the scratch server lacks, if that may have caused its error."""
        for path in map(str, map(PurePosixPath, self._step.absent_paths)):
            if _CONFIGURATION.fullmatch(path) or any(path in text for text in (error, *options.words)):
                return f"the service's {path}"
        # An entrypoint can write the file that an option names, and a tmpfs can be its directory.
        mounts = {servers.normalize(one.target or ""): one for one in self._list_service_mounts()}
        for path in re.findall(r"(?:^|[= ]|(?<=^-\w))(/\S+)", "\n".join(options.words), re.MULTILINE):
            is_restored = servers.locate(mounts, servers.normalize(path))[0] == self._step.volume
            if not is_restored and path.rstrip("/") in error:
                return "a file that the service's command names"
        return f"the value of {options.unknown[0]}" if options.unknown else ""


class LoadSkipped(SwarmError):
    """The load cannot show whether the dump is usable. The text is the reason."""


class HostMemory(NamedTuple):
    total: int
    available: int

    @property
    def reserve(self) -> int:
        return max(128 * MIB, self.total // 20)


def read_memory() -> HostMemory:
    words = Path("/proc/meminfo").read_text().split()
    return HostMemory(*(1024 * int(words[words.index(name) + 1]) for name in ("MemTotal:", "MemAvailable:")))


def choose_limit(memory: HostMemory) -> int:
    """Return the scratch container's memory limit, which leaves the services room to grow."""
    limit = min(memory.available // 2, memory.available - 2 * memory.reserve)
    if limit < MIN_MEMORY:
        raise LoadSkipped(_describe_shortage(memory))
    return limit // MIB * MIB


def _describe_shortage(memory: HostMemory) -> str:
    return f"the node has only {format_bytes(memory.available)} of memory available, which its services need"


def check_disk(path: Path, size: int = 0) -> None:
    """``size``: of the backup, before any of it is on the disk."""
    usage, (least, most) = shutil.disk_usage(path), DISK_RESERVE
    reserve = min(max(usage.total // 10, least), most)
    if usage.free < reserve + COPIES * size:
        needed = f", the load needs {format_bytes(COPIES * size)}" if size else ""
        raise LoadSkipped(
            f"{path} has only {format_bytes(usage.free)} free{needed}, and {format_bytes(reserve)} "
            "must stay free for the services"
        )


async def watch(paths: Sequence[Path]) -> None:
    """Raise LoadSkipped as soon as the node is short of memory, or one of these paths of space."""
    while True:
        await asyncio.sleep(WATCH_S)
        for path in paths:
            check_disk(path)
        memory = read_memory()
        if memory.available < memory.reserve:
            raise LoadSkipped(_describe_shortage(memory))
