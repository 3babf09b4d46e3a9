"""Notices the end of a task's process when the engine does not report it.

An engine that has missed an exit reports the container as running until it is stopped. The agent stops it
only when the engine works again, because an earlier stop would make the engine kill the old pid.

A missing shim may mean that a slow engine has collected the exit code, so a task whose restart depends on it
waits ``DECISIVE_REPORT_S`` for the engine.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging

from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.containers.state import ProcessExit
from swarm_agent.core.agent.engine.engine_health import EngineHealth
from swarm_agent.core.objects.stored.records import ContainerStatus
from swarm_agent.core.system.shortages import is_shortage

log = logging.getLogger(__name__)

REPORT_S = 4.5  # for a working engine to report an exit; only it knows about OOM kills
DECISIVE_REPORT_S = 120.0  # the same, if the exit code decides about a restart and only the engine has it
SHORTAGE_RETRY_S = 1.0


class ExitWatch:
    """Follows one container's main process, and adds an unreported exit to the host's ``missed_exits``.

    ``decisive``: whether the restart policy depends on the exit code.
    """

    def __init__(self, containers: HostContainers, health: EngineHealth, *, decisive: bool) -> None:
        self._processes = containers.processes
        self._missed_exits = containers.missed_exits
        self.health = health
        self._decisive = decisive
        self._key = ("", 0)
        self._watching: asyncio.Task[None] | None = None
        self.has_ended = False  # the process, whether or not the engine has reported that
        self.exited = asyncio.Event()

    @property
    def exit(self) -> ProcessExit | None:
        return self._missed_exits.get(self._key)

    @property
    def is_following(self) -> bool:
        return self._watching is not None

    def follow(self, container: ContainerStatus) -> None:
        """Watch this process instead of the previous one. A container without a pid does not run."""
        if (container.container_id, container.pid) == self._key:
            return
        self.close()
        self._key = (container.container_id, container.pid)
        if container.pid:
            self._watching = asyncio.create_task(self._watch(container), name=f"process {container.pid}")

    def close(self) -> None:
        self._missed_exits.pop(self._key, None)
        self.has_ended = False
        self.exited.clear()
        if self._watching is not None:
            self._watching.cancel()
            self._watching = None

    async def wait_for_result(self) -> None:
        """Give the watch the time to record the exit of a process that has just ended."""
        if self._watching is not None:
            await asyncio.wait([self._watching], timeout=REPORT_S)

    async def _watch(self, container: ContainerStatus) -> None:
        try:
            if not await self._wait_for_process(container):
                # It has ended already, or the engine's pids are not this host's: trust a working engine.
                await self.health.wait_unavailable()
        except OSError as err:
            log.warning("cannot watch process %d, so only the engine reports its end: %s", container.pid, err)
            return
        self.has_ended, at = True, asyncio.get_running_loop().time()
        with self.health.expect_response():
            await self._wait_for_engine(REPORT_S)
        code = await self._processes.read_exit_code(container)
        if code is None:  # the engine may have collected it, and be slow to clean up
            await self._wait_for_engine(DECISIVE_REPORT_S if self._decisive else REPORT_S)
        else:
            self.health.record_missed_exit(at)
        self._missed_exits[self._key] = ProcessExit(code, at)
        self.exited.set()

    async def _wait_for_process(self, container: ContainerStatus) -> bool:
        """Retry during a shortage, because ``follow`` starts only one watch per process."""
        while True:
            try:
                return await self._processes.wait(container)
            except OSError as err:
                if not is_shortage(err):
                    raise
            await asyncio.sleep(SHORTAGE_RETRY_S)

    async def _wait_for_engine(self, seconds: float) -> None:
        """The engine's report cancels this wait, through ``follow``."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self.health.wait_unavailable()
