"""Stretches timeouts while this host, or the leader, is short of CPU.

Slowness is a factor from 1 to ``MAX``. It is derived from how late existing timers fire, which covers CPU
quotas, steal time, swapping and a busy event loop alike, and adds no timer. It belongs to the process and
stays 1 until ``start`` is called, so that the daemons of a simulation do not affect each other.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Literal

log = logging.getLogger(__name__)

MAX = 8
STALL_S = {2: 0.25, 4: 0.5, MAX: 1.0}  # by factor: the delay of a timer that counts as a stall
HOLD_S = 120.0  # load comes in bursts, and a slow host looks healthy between them
STARTUP_STALLS = 20  # a startup counts as this many stalls in a row
MAX_STRETCHED_S = 300.0  # the heartbeat period that the playbooks set for a stop of all agents

Source = Literal["host", "leader", "follower"]


class SlownessMeter:
    """Used from Raft's thread too: each update is a single assignment."""

    def __init__(self, clock: Callable[[], float], startup_s: float = 0.0) -> None:
        self._clock = clock
        self.startup_s = startup_s
        self.cores = os.cpu_count() or 1
        self._stalled_at: dict[int, float] = {}  # by factor: the end of the last stall
        self._until: dict[tuple[Source, int], float] = {}
        for factor, stall_s in STALL_S.items():
            if startup_s >= STARTUP_STALLS * stall_s:
                self.hold("host", factor)

    def record_delay(self, seconds: float) -> None:
        """One stall, such as a suspension, predicts nothing. Timers that it delays together count once."""
        now = self._clock()
        for factor, stall_s in STALL_S.items():
            if seconds >= stall_s:
                if now - HOLD_S < self._stalled_at.get(factor, -math.inf) <= now - seconds:
                    self.hold("host", factor)
                self._stalled_at[factor] = now

    def hold(self, source: Source, factor: int) -> None:
        if source == "host" and factor > self.get(source):
            log.warning("this host is slow: multiplying timeouts by %d", factor)
        self._until[source, factor] = self._clock() + HOLD_S

    def get(self, *sources: Source) -> int:
        if not self._until:
            return 1
        now = self._clock()
        return max((f for f in STALL_S for s in sources if self._until.get((s, f), now) > now), default=1)


_meter: SlownessMeter | None = None


def start() -> None:
    """Begin to measure. Call it once the daemon's modules are loaded."""
    global _meter  # noqa: PLW0603
    ticks = int(Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19])
    age_s = time.clock_gettime(time.CLOCK_BOOTTIME) - ticks / os.sysconf("SC_CLK_TCK")
    _meter = SlownessMeter(time.monotonic, age_s)


def record_delay(seconds: float) -> None:
    """Record that a timer fired so late."""
    if _meter is not None:
        _meter.record_delay(seconds)


def record_peer(source: Source, factor: int) -> None:
    """Record the factor that a manager reported."""
    if _meter is not None and factor in STALL_S:
        _meter.hold(source, factor)


def get_own() -> int:
    """The factor to report. It excludes those of peers, which would otherwise echo forever."""
    return _meter.get("host") if _meter is not None else 1


def get_factor(*more: Source) -> int:
    """The factor for timeouts."""
    return _meter.get("host", "leader", *more) if _meter is not None else 1


def get_load_factor() -> float:
    """The factor for timeouts of the host's other programs, which lack this daemon's CPU priority."""
    if _meter is None:
        return 1
    return max(get_own(), min(os.getloadavg()[0] / _meter.cores, MAX))


def stretch_period(period: float, factor: int) -> float:
    """Multiply a heartbeat period by a slowness factor, up to a limit: a long period outlasts stalls."""
    return max(period, min(period * factor, MAX_STRETCHED_S))


def estimate_restart(usual_s: float) -> float:
    """An upper estimate of this daemon's restart.

    The load average matters because an idle daemon is scheduled promptly on a host where startup crawls.
    """
    if _meter is None:
        return usual_s
    load = os.getloadavg()[0] / _meter.cores
    return max(usual_s * max(get_factor(), load), 3 * _meter.startup_s)


class _Deadline:
    """Not a closure that schedules itself: that cycle would keep the task and its result in memory."""

    def __init__(self, seconds: float, limit: asyncio.Timeout) -> None:
        self._loop = asyncio.get_running_loop()
        self._began, self._seconds, self._limit = self._loop.time(), seconds, limit
        self.factor = 1
        self.timer = self._loop.call_at(self._began + seconds, self._expire)

    def _expire(self) -> None:
        if (current := get_factor()) > self.factor:
            self.factor = current
            self.timer = self._loop.call_at(self._began + self._seconds * current, self._expire)
        else:
            self._limit.reschedule(self._loop.time())


@contextlib.asynccontextmanager
async def timeout(seconds: float) -> AsyncIterator[None]:
    """Like ``asyncio.timeout``, stretched by the factor at its expiry, and with a message in its error."""
    limit = asyncio.timeout(None)
    deadline = _Deadline(seconds, limit)
    try:
        async with limit:
            yield
    except TimeoutError as err:
        if not limit.expired():
            raise
        raise TimeoutError(f"timed out after {seconds * deadline.factor:g} s") from err
    finally:
        deadline.timer.cancel()
