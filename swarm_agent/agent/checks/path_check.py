"""Checks which of the leader's paths exist on this host, and creates directories on its request."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path

from swarm_agent.objects.stored.path_records import PathState
from swarm_agent.rpc.messages import PathsChecked, PathsWanted
from swarm_agent.system import slowness, ticks
from swarm_agent.system.waiting import cancel_tasks, wait_for_event

INTERVAL_S = 5.0
TIMEOUT_S = 2.0
MODE = 0o755  # as the engine creates them

InspectPath = Callable[[str, bool], Awaitable[PathState]]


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


async def inspect_path(path: str, create: bool) -> PathState:
    """Run ``read_state`` in its own thread, so that a hung mount blocks neither the pool nor the exit."""
    loop = asyncio.get_running_loop()
    results: asyncio.Queue[PathState] = asyncio.Queue()

    def work() -> None:
        state = read_state(path, create)
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(results.put_nowait, state)

    try:
        threading.Thread(target=work, name="host path", daemon=True).start()
    except RuntimeError as err:
        return PathState(error=str(err))
    return await results.get()


class PathChecker:
    """Reports after each request and each change. A path has at most one check in progress."""

    def __init__(self, inspect: InspectPath, report: Callable[[PathsChecked], None]) -> None:
        self._inspect, self._report = inspect, report
        self._wanted = PathsWanted("")
        self._to_create: set[str] = set()
        self._checks: dict[str, asyncio.Future[PathState]] = {}
        self._due = asyncio.Event()

    def assign(self, wanted: PathsWanted) -> None:
        self._wanted, self._to_create = wanted, set(wanted.create)
        self._due.set()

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
            path: asyncio.ensure_future(self._inspect(path, path in self._to_create))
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
