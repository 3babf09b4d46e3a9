"""Freezes containers for a moment with the kernel's cgroup freezer, which their processes cannot notice.

``docker pause`` would mark a container unhealthy, and would last if the agent died.

1. A watchdog process freezes the containers. It thaws them when the agent closes its pipe or dies, and at
   the latest after ``LIMIT_S``. If both are killed, the agent thaws them when it starts again.
2. The engine cannot run a health check in a frozen container. So a freeze begins between two checks, and ends
   before enough of them could fail to make the container unhealthy.
3. A node has one freeze at a time, because the end of one would thaw the containers of another.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import subprocess
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.agent.usage.cgroups import CgroupReader
from swarm_agent.core.objects.stored.records import ContainerStatus
from swarm_agent.core.system.programs import wait_for_exit
from swarm_agent.core.system.waiting import defer_cancellation
from swarm_agent.data.node.processes import VolumeError, lock, require
from swarm_agent.data.node.volume_support import FREEZER_STATES, thaw

LIMIT_S = 5.0
SHORTEST_S = 0.2
MARGIN_S = 0.2
GAP_TIMEOUT_S = 15.0
COMMON_GAP_TIMEOUT_S = 3.0
GAP_POLL_S = 0.1
STATE_POLL_S = 0.002
# Only builtins, so that it also works when no process can be created.
_WATCHDOG = """
trap '' HUP INT TERM PIPE
limit=$1 frozen=$2 thawed=$3; shift 3
for file; do echo "$frozen" >"$file"; done
read -r -t "$limit"
for file; do echo "$thawed" >"$file"; done
"""


class FreezeOutlasted(VolumeError):
    """The containers were thawed before the work was done."""

    def __init__(self, limit: float) -> None:
        super().__init__(f"the snapshots took too long: the task may be frozen for at most {limit:.1f} s")
        self.limit = limit


class FreezeTiming:
    def __init__(self, limit: float) -> None:
        self.limit = limit
        self.seconds = 0.0  # for which a container was frozen; known once the freeze has ended


class HealthGap(NamedTuple):
    is_open: bool  # no health check is running or about to
    seconds: float  # until failed checks could make the container unhealthy


def measure_gap(container: Mapping[str, Any], now: float) -> HealthGap:
    """``container``: as the engine's inspection returns it. The defaults are Docker's."""
    state, config = container["State"], container["Config"].get("Healthcheck") or {}
    health = state.get("Health")
    if not health or health["Status"] == "unhealthy":  # it has nothing to lose
        return HealthGap(True, math.inf)
    interval = (config.get("Interval") or 30e9) / 1e9
    if health["Status"] == "starting" and config.get("StartPeriod"):
        interval = min(interval, (config.get("StartInterval") or 5e9) / 1e9)
    times = (state["StartedAt"], *(check["End"] for check in health.get("Log") or ()))
    elapsed = now - max(datetime.fromisoformat(at).timestamp() for at in times)
    failures_left = (config.get("Retries") or 3) - health["FailingStreak"]
    return HealthGap(interval - elapsed >= min(LIMIT_S, interval / 2), failures_left * interval - elapsed)


async def _wait_for_gap(engine: Engine, ids: Sequence[str]) -> tuple[list[Mapping[str, Any]], float]:
    """Return the containers, and for how long they may be frozen now."""
    deadline = time.monotonic() + GAP_TIMEOUT_S
    # The gaps of several containers may never coincide, and ``limit`` keeps each of them healthy anyway.
    good_enough = min(deadline, time.monotonic() + COMMON_GAP_TIMEOUT_S) if ids[1:] else deadline
    while True:
        found = [await engine.call("GET", f"/containers/{id_}/json") for id_ in ids]
        gaps = [measure_gap(one, time.time()) for one in found if not one["State"]["Paused"]]
        limit = min([LIMIT_S, *(gap.seconds - MARGIN_S for gap in gaps)])
        overdue = time.monotonic() >= deadline
        is_due = overdue or (time.monotonic() >= good_enough and limit >= LIMIT_S / 2)
        if limit >= SHORTEST_S and (is_due or all(gap.is_open for gap in gaps)):
            return found, limit
        if overdue:
            raise VolumeError(
                "the task was not frozen for a snapshot, because that could make it unhealthy. Its health "
                "check is failing, or needs a longer interval or more retries"
            )
        await asyncio.sleep(GAP_POLL_S)


def _locate(container: Mapping[str, Any]) -> Path:
    """The file that freezes a container."""
    status = ContainerStatus(container_id=container["Id"], pid=container["State"]["Pid"])
    directories = CgroupReader().list_directories(status)
    for controller, name in (("freezer", "freezer.state"), ("", "cgroup.freeze")):
        if controller in directories and (path := Path(directories[controller], name)).exists():
            return path
    raise VolumeError(f"cannot freeze container {container['Name'].lstrip('/')}: it has no cgroup freezer")


def _is_frozen(path: Path) -> bool:
    if path.name == "freezer.state":
        return path.read_text().strip() == "FROZEN"
    return "frozen 1" in path.with_name("cgroup.events").read_text()


@contextlib.asynccontextmanager
async def freeze(engine: Engine, ids: Sequence[str], marker: Path) -> AsyncIterator[FreezeTiming]:
    """Freeze the containers during the block. Raises VolumeError unless they stayed frozen to its end."""
    await _wait_for_gap(engine, ids)  # without the lock, so that a failing check delays no other freeze
    async with exclude_freezes(marker.parent):
        containers, limit = await _wait_for_gap(engine, ids)
        paths = [_locate(container) for container in containers]
        # A container that the user has paused must stay so.
        running = [path for path, one in zip(paths, containers, strict=True) if not one["State"]["Paused"]]
        timing, started = FreezeTiming(limit), time.monotonic()
        async with hold_frozen(running, limit, marker):
            yield timing
            if not all(map(_is_frozen, paths)):
                raise FreezeOutlasted(limit)
        timing.seconds = time.monotonic() - started if running else 0.0


def exclude_freezes(folder: Path) -> contextlib.AbstractAsyncContextManager[None]:
    """Wait for a freeze to end, and allow no other during the block. ``folder`` has the markers."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    return lock(folder)


@contextlib.asynccontextmanager
async def hold_frozen(paths: Sequence[Path], limit: float, marker: Path) -> AsyncIterator[None]:
    """Freeze cgroups during the block, but for at most ``limit`` seconds. ``marker`` lists them meanwhile."""
    if not paths:
        yield
        return
    loop = asyncio.get_running_loop()
    deadline = loop.time() + limit
    require("bash")
    _write_marker(marker, paths)
    arguments = [f"{limit:.3f}", *FREEZER_STATES[paths[0].name], *map(str, paths)]
    watchdog = subprocess.Popen(  # noqa: ASYNC220
        ["bash", "-c", _WATCHDOG, "swarm-agent-freezer", *arguments],
        stdin=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    assert watchdog.stdin is not None
    timer = loop.call_at(deadline, watchdog.stdin.close)  # its own timeout starts later on a busy host
    try:
        while not all(map(_is_frozen, paths)):
            if watchdog.poll() is not None:
                raise VolumeError(f"the task could not be frozen within {limit:.1f} s")
            await asyncio.sleep(STATE_POLL_S)
        yield
    finally:
        timer.cancel()
        watchdog.stdin.close()
        try:
            if watchdog.poll() is None:
                await defer_cancellation(wait_for_exit(watchdog.pid))
        finally:
            watchdog.poll()
            thaw(marker)  # the watchdog may have been killed


def _write_marker(marker: Path, paths: Sequence[Path]) -> None:
    marker.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    marker.write_text("\n".join(map(str, paths)))
