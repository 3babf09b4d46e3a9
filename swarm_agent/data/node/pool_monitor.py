"""Reports whether this node's pool is usable, and whether it has gone back in time.

The leader sends the newest confirmed snapshot of each volume that the node owns. The pool had that snapshot
before any standby, so a pool without it has been replaced by an older copy. For the volumes of other nodes,
the leader sends its account of the snapshots here; see ``data.failover.standby_pools``.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable, Collection, Mapping
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.stored.pool_records import (
    FULL,
    MISSING,
    NO_DATA,
    READ_ONLY,
    UNREADABLE,
    ExpectedSnapshots,
    FoundSnapshots,
    PoolState,
)
from swarm_agent.core.system import ticks
from swarm_agent.core.system.waiting import wait_for_event
from swarm_agent.data.node.volume_support import (
    SUBVOLUME_INODE,
    find_newest_snapshot,
    is_pool_mounted,
    list_snapshot_numbers,
)

log = logging.getLogger(__name__)

INTERVAL_S = 2.0
HUNG_S = 30.0
MIN_FREE = 32 << 20  # bytes; a database that fails to extend its log frees some space again


class PoolReading(NamedTuple):
    fault: str
    # Both are by volume, and empty if the pool cannot be read.
    newest: Mapping[str, int]  # the last snapshot whose writes the node's own copy has
    snapshots: Mapping[str, tuple[int, ...]]


ReadPool = Callable[[Collection[str]], Awaitable[PoolReading]]


def open_pool(path: str) -> ReadPool | None:
    """Return a reader that keeps a hung disk off the event loop, or None if the node has no pool."""
    return (lambda names: asyncio.to_thread(read_pool, path, names)) if path else None


def read_pool(path: str, names: Collection[str]) -> PoolReading:
    try:
        if not is_pool_mounted(path):
            return PoolReading(MISSING, {}, {})
        status = os.statvfs(path)
        snapshots = {name: _list_usable(Path(path, "volumes", name)) for name in names}
        newest = {name: find_newest_snapshot(Path(path, "volumes", name)) for name in names}
    except OSError as err:
        log.warning("cannot read the volume pool: %s", err)
        return PoolReading(UNREADABLE, {}, {})
    if status.f_flag & os.ST_RDONLY:  # as btrfs becomes after an I/O error
        return PoolReading(READ_ONLY, newest, snapshots)
    return PoolReading(FULL if status.f_bavail * status.f_frsize < MIN_FREE else "", newest, snapshots)


def _list_usable(folder: Path) -> tuple[int, ...]:
    return tuple(n for n in list_snapshot_numbers(folder) if _is_snapshot(folder / "snapshots" / str(n)))


def _is_snapshot(path: Path) -> bool:
    """Return whether it is a read-only subvolume. A pool that was restored as files has plain directories."""
    try:
        return not os.access(path, os.W_OK) and path.lstat().st_ino == SUBVOLUME_INODE
    except FileNotFoundError:  # it has just expired
        return False


class PoolMonitor:
    """``changed`` is called after each change of ``state``, which is None on a node without a pool."""

    def __init__(self, read: ReadPool | None, changed: Callable[[], None]) -> None:
        self._read = read
        self._changed = changed
        self._confirmed: Mapping[str, int] | None = None
        self._expected: Mapping[str, ExpectedSnapshots] = {}
        self._kept: Collection[tuple[str, int]] = ()
        self._bound: Collection[str] = ()
        self._due = asyncio.Event()
        self._reading = asyncio.Lock()
        self.state = PoolState(is_unchecked=True) if read else None
        self.has_unsent = False  # as in ``VolumeSteps``

    def expect(
        self,
        confirmed: Mapping[str, int],
        expected: Mapping[str, ExpectedSnapshots],
        *,
        has_unsent: bool,
        kept: Collection[tuple[str, int]] = (),
    ) -> None:
        """Take over the leader's record of the standbys."""
        self.has_unsent, self._kept = has_unsent, kept
        if (confirmed, expected) != (self._confirmed, self._expected):
            self._confirmed, self._expected = confirmed, expected
            self._due.set()

    def set_volumes(self, names: Collection[str]) -> None:
        """Note the Docker volumes that are bound to the pool. The engine lists them even without data."""
        self._bound = names

    async def run(self) -> None:
        while True:
            self._due.clear()
            await self._compare()
            await wait_for_event(self._due, ticks.compute_delay(INTERVAL_S) if self._read else None)

    async def check(self, name: str) -> None:
        """Raise Unavailable unless the pool has the snapshots that the leader assumes."""
        if name in self._expected and name in (await self._compare()).unexpected:
            raise Unavailable(
                f"the snapshots of volume {name} on this node differ from those that the swarm has recorded"
            )
        if name not in (self._confirmed or ()):
            return
        state = await self._compare()
        if state.fault in (MISSING, UNREADABLE):
            raise Unavailable(f"volume {name} is in this node's pool, which is {state.fault}")
        if name in state.older:
            raise Unavailable(
                f"this node's copy of volume {name} is older than its standby's copy: see swarmctl doctor"
            )

    async def _compare(self) -> PoolState:
        async with self._reading:
            if self._read is None or self.state is None:
                return PoolState()
            confirmed, is_unchecked = self._confirmed or {}, self._confirmed is None
            expected, hung = self._expected, replace(self.state, fault=UNREADABLE)
            names = sorted({*confirmed, *expected, *self._bound, *(name for name, _ in self._kept)})
            timer = asyncio.get_running_loop().call_later(HUNG_S, self._report, hung)
            try:
                fault, newest, snapshots = await self._read(names)
            finally:
                timer.cancel()
            older = {name: n for name, n in newest.items() if name in confirmed and n < confirmed[name]}
            unexpected = {
                name: FoundSnapshots(confirmed=expected[name].confirmed, numbers=numbers)
                for name, numbers in snapshots.items()
                if name in expected and not expected[name].fits(numbers)
            }
            absent = (
                *((name, 0) for name in self._bound if newest.get(name) == NO_DATA),
                *((name, n) for name, n in self._kept if name in snapshots and n not in snapshots[name]),
            )
            self._report(
                PoolState(
                    fault=fault, older=older, unexpected=unexpected, absent=absent, is_unchecked=is_unchecked
                )
            )
            return self.state

    def _report(self, state: PoolState) -> None:
        if state != self.state:
            self.state = state
            self._changed()
