"""Follows HAProxy's ring, and decides of which routes it logs every request."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from swarm_agent.network.model.proxy_view import ProxyView
from swarm_agent.reverse_proxy.access_log.buffer import RecordBuffer
from swarm_agent.reverse_proxy.access_log.directives import LOGGED, RING
from swarm_agent.reverse_proxy.configuration import SOCKET
from swarm_agent.reverse_proxy.driver import ProxyDriver
from swarm_agent.system.waiting import cancel_tasks

log = logging.getLogger(__name__)

READ_BYTES = 128 << 10
READ_PAUSE_S = 0.05  # with the above, it limits the agent's work during a flood of requests
RECONNECT_S = 1.0


class AccessLog:
    """``wake`` makes the controller call ``apply`` soon."""

    def __init__(self, directory: Path, wake: Callable[[], None]) -> None:
        self._directory = directory
        self._wake = wake
        self.buffer = RecordBuffer()
        self._followers: Counter[str] = Counter()  # by service id
        self._pid = ""
        self._logged: list[str] | None = None  # the entries of ``LOGGED`` in that process
        self._reader: asyncio.Task[None] | None = None

    @contextlib.contextmanager
    def log_all_requests(self, service_id: str) -> Iterator[None]:
        self._followers[service_id] += 1
        self._wake()
        try:
            yield
        finally:
            self._followers -= Counter([service_id])
            self._wake()

    async def apply(self, driver: ProxyDriver, view: ProxyView) -> None:
        """Call this after each pass of the driver."""
        if driver.is_outdated:  # it may have no ring
            return
        if driver.pid != self._pid:
            await self.stop()
            self._pid, self._reader = driver.pid, asyncio.create_task(self._follow(), name="access log")
        wanted = {route.service_id for route in view.routes if route.service_id in self._followers}
        logged = [f"{name} -" for pool, name in driver.backends.items() if pool.partition(".")[0] in wanted]
        if logged != self._logged:
            self._logged = None
            await driver.api.replace_map(self._directory / LOGGED, logged)
            self._logged = logged

    async def stop(self) -> None:
        if self._reader is not None:
            await cancel_tasks([self._reader])
        self._pid, self._logged, self._reader = "", None, None

    async def _follow(self) -> None:
        while True:
            try:
                await self._read_ring()
            except OSError as err:  # the controller reports that HAProxy is unavailable
                log.debug("cannot read the access log: %s", err)
            await asyncio.sleep(RECONNECT_S)

    async def _read_ring(self) -> None:
        reader, writer = await asyncio.open_unix_connection(self._directory / SOCKET)
        with contextlib.closing(writer):
            writer.write(f"set timeout cli 86400; show events {RING} -w\n".encode())
            rest = b""
            while data := await reader.read(READ_BYTES):
                *records, rest = (rest + data).split(b"\n")
                for record in filter(None, records):
                    self.buffer.add(record.split()[1].decode(), record, is_error=True)
                await asyncio.sleep(READ_PAUSE_S)
