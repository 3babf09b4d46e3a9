"""Checks which of the leader's paths exist on this host, and creates directories on its request.

A directory counts as missing while it is empty and the file system that it was on is not mounted. The host
stores each directory's mount point itself, because after a reboot a task may start before the first report.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels.host_paths import list_paths
from swarm_agent.core.objects.spec.host_mounts import list_fixed_binds
from swarm_agent.core.objects.stored.path_records import PathState
from swarm_agent.core.objects.stored.records import Revision, Task
from swarm_agent.core.objects.volumes import list_directories
from swarm_agent.core.rpc.messages import PathsChecked, PathsWanted
from swarm_agent.core.system import slowness, ticks
from swarm_agent.core.system.durable_files import read_written, write_atomically
from swarm_agent.core.system.threads import run_detached
from swarm_agent.core.system.waiting import cancel_tasks, wait_for_event

INTERVAL_S = 5.0
TIMEOUT_S = 2.0
START_TIMEOUT_S = 30.0
FOLDER = "mount-points"  # in the state directory
MODE = 0o755  # as the engine creates them

InspectPath = Callable[[str, bool, Path], Awaitable[PathState]]


def read_state(path: str, create: bool) -> PathState:
    """Check a path, and with ``create`` make what is missing of it. Blocks while its file system hangs."""
    missing = []
    for part in (Path(path), *Path(path).parents):
        try:
            part.stat()
            break
        except (FileNotFoundError, NotADirectoryError):
            missing.append(part)
        except OSError as err:
            return PathState(error=err.strerror or str(err))
    if not create:
        return PathState(missing=len(missing))
    try:
        for part in reversed(missing):
            part.mkdir(MODE, exist_ok=True)
            _persist(part)
    except OSError as err:
        return PathState(missing=len(missing), error=err.strerror or str(err))
    return PathState()


def check_path(path: str, create: bool, memory: Path) -> PathState:
    """Like ``read_state``, but detect an unmounted disk. ``memory``: the folder with the mount points."""
    state = read_state(path, create)
    try:
        if state == PathState() and _is_unmounted(Path(os.path.realpath(path)), memory):
            return PathState(missing=1, unmounted=True)
    except OSError as err:
        return PathState(error=err.strerror or str(err))
    return state


def _is_unmounted(path: Path, memory: Path) -> bool:
    """Also store the present mount point, unless the earlier one is awaited."""
    if not path.is_dir():
        return False
    file = memory / hashlib.sha256(bytes(path)).hexdigest()
    present, earlier = next(filter(os.path.ismount, (path, *path.parents)), Path("/")), Path("/")
    with contextlib.suppress(OSError):
        earlier = Path(os.fsdecode(read_written(file)))
    if present in earlier.parents:
        with os.scandir(path) as entries:
            if next(entries, None) is None:
                return True
    if present != earlier:
        with contextlib.suppress(OSError):  # a full disk must not stop tasks; the next check tries again
            write_atomically(file, bytes(present))
    return False


def _persist(directory: Path) -> None:
    """Undo the umask and flush: after a power cut, a lost directory would not be created again."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        with contextlib.suppress(OSError):  # some network file systems support neither
            if (mode := os.fstat(descriptor).st_mode) & MODE != MODE:
                os.fchmod(descriptor, mode | MODE)
            os.fsync(descriptor)
    finally:
        os.close(descriptor)


async def inspect_path(path: str, create: bool, memory: Path) -> PathState:
    """Run ``check_path`` in its own thread, so that a hung mount blocks neither the pool nor the exit."""
    try:
        return await run_detached(lambda: check_path(path, create, memory), "host path")
    except OSError as err:
        return PathState(error=err.strerror or str(err))


class PathChecker:
    """Reports after each request and each change. A path has at most one check in progress."""

    def __init__(self, inspect: InspectPath, report: Callable[[PathsChecked], None], state_dir: Path) -> None:
        self._inspect, self._report = inspect, report
        self._memory = state_dir / FOLDER
        self._wanted = PathsWanted("")
        self._to_create: set[str] = set()
        self._checks: dict[str, asyncio.Future[PathState]] = {}
        self._due = asyncio.Event()

    def assign(self, wanted: PathsWanted) -> None:
        self._wanted, self._to_create = wanted, set(wanted.create)
        self._due.set()

    async def check_start(self, task: Task, revision: Revision) -> None:
        """Raise FailedPrecondition if a disk is not mounted. The engine reports all other faults."""
        written = (mount.source or "" for mount in list_directories({}, revision.template))
        paths = {*list_paths(task.service_labels), *written}  # only stacks have the label
        for path in sorted(paths and paths & list_fixed_binds(revision.template)):
            with contextlib.suppress(TimeoutError):  # a file system that hangs is mounted
                async with asyncio.timeout(START_TIMEOUT_S):
                    state = await self._inspect(path, False, self._memory)
                if state.unmounted:
                    self._due.set()
                    raise FailedPrecondition(
                        f"host path {path} is empty, and its disk is not mounted: "
                        "mount the disk, or create a file in the directory to start without it"
                    ).with_cause(Cause.PATH_MISSING)

    async def run(self) -> None:
        last = None
        try:
            while True:
                await wait_for_event(
                    self._due, ticks.compute_delay(INTERVAL_S) if self._wanted.paths else None
                )
                self._due.clear()
                wanted = self._wanted
                report = PathsChecked(wanted.request_id, await self._check(wanted.paths))
                if report != last:
                    last = report
                    self._report(report)
        finally:
            await cancel_tasks(self._checks.values())
            self._checks.clear()

    async def _check(self, paths: tuple[str, ...]) -> tuple[PathState, ...]:
        started = {
            path: asyncio.ensure_future(self._inspect(path, path in self._to_create, self._memory))
            for path in paths
            if path not in self._checks
        }
        self._checks |= started
        if started:
            await asyncio.wait(started.values(), timeout=TIMEOUT_S * slowness.get_own())
        done = [path for path, check in self._checks.items() if check.done()]
        states = {path: self._checks.pop(path).result() for path in done}
        self._to_create -= {path for path, state in states.items() if state == PathState()}
        return tuple(states.get(path, PathState(error="the file system does not respond")) for path in paths)
