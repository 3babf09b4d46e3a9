"""Notices the end of a task's process, and stops it, when the engine does neither."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple

from swarm_agent.agent.engine.engine_health import EngineHealth
from swarm_agent.agent.tasks.host_processes import ContainerProcesses
from swarm_agent.http.client import EngineUnreachable
from swarm_agent.objects.stored.records import ContainerStatus
from swarm_agent.system.shortages import is_shortage
from swarm_agent.system.waiting import cancel_tasks

log = logging.getLogger(__name__)

REPORT_S = 4.5  # for a working engine to report an exit; only it knows about OOM kills
DECISIVE_REPORT_S = 120.0  # the same, if the exit code decides about a restart and only the engine has it
SHORTAGE_RETRY_S = 1.0


class ProcessExit(NamedTuple):
    code: int | None  # None: unknown
    at: float  # in the event loop's time


def is_another_run(before: ContainerStatus, now: ContainerStatus) -> bool:
    """Whether the container was restarted outside the swarm.

    Then its secrets are missing, and it was started regardless of an update's order.
    """
    same_container = before.container_id == now.container_id
    return same_container and bool(before.pid and now.pid) and before.pid != now.pid


class ProcessWatch:
    """Follows one container. ``exit`` is set if its process has ended and the engine has not reported it.

    ``decisive``: whether the restart policy depends on the exit code.
    """

    def __init__(self, processes: ContainerProcesses, health: EngineHealth, *, decisive: bool) -> None:
        self._processes = processes
        self._health = health
        self._decisive = decisive
        self._container = ContainerStatus()
        self._watching: asyncio.Task[None] | None = None
        self._exited = asyncio.Event()
        self.exit: ProcessExit | None = None

    def follow(self, container: ContainerStatus) -> None:
        """Take over what the engine reports. A container without a pid does not run."""
        if (container.container_id, container.pid) == (self._container.container_id, self._container.pid):
            return
        self.close()
        self._container, self.exit = container, None
        self._exited.clear()
        if container.pid:
            self._watching = asyncio.create_task(self._watch(container), name=f"process {container.pid}")

    def close(self) -> None:
        if self._watching is not None:
            self._watching.cancel()
            self._watching = None

    async def _watch(self, container: ContainerStatus) -> None:
        try:
            if not await self._wait_for_process(container):
                # It has ended already, or the engine's pids are not this host's: trust a working engine.
                await self._health.wait_unavailable()
        except OSError as err:
            log.warning("cannot watch process %d, so only the engine reports its end: %s", container.pid, err)
            return
        at = asyncio.get_running_loop().time()
        with self._health.expect_response():
            await self._wait_for_engine(REPORT_S)
        code = await self._processes.read_exit_code(container)
        if code is None:  # the engine may have collected it, and be slow to clean up
            await self._wait_for_engine(DECISIVE_REPORT_S if self._decisive else REPORT_S)
        else:
            self._health.record_missed_exit(at)
        self.exit = ProcessExit(code, at)
        self._exited.set()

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
                await self._health.wait_unavailable()

    async def run_until_exit(self, operation: Coroutine[Any, Any, None]) -> ProcessExit | None:
        """Run an operation of the engine, unless the process ends unreported; then return its exit."""
        if self.exit is not None:
            operation.close()
        elif await _race(operation, self._exited.wait):
            return None
        return self.exit

    async def run_if_available(self, operation: Coroutine[Any, Any, None]) -> bool:
        """Run an operation of the engine. Returns False if the engine or the process went missing instead."""
        if self.exit is not None or self._health.unavailable:
            operation.close()
            return False
        with contextlib.suppress(EngineUnreachable), self._health.expect_response():
            return await _race(operation, self._exited.wait, self._health.wait_unavailable)
        return False

    async def stop(
        self, in_engine: Coroutine[Any, Any, None], number: int, grace_s: float
    ) -> ProcessExit | None:
        """Stop the process with ``in_engine``, or with signal ``number`` if the engine is unavailable."""
        if self._watching is None:
            await in_engine
            return None
        if await self.run_if_available(in_engine):
            return None
        container, watching = self._container, self._watching
        if watching is not None and not watching.done():
            self._processes.send_signal(container, number)
            try:
                async with asyncio.timeout(grace_s):
                    await self._processes.wait(container)
            except TimeoutError:
                self._processes.send_signal(container, signal.SIGKILL)
            await asyncio.wait([watching], timeout=REPORT_S)
        if self.exit is None:
            raise EngineUnreachable("the Docker Engine has not confirmed that the container has stopped")
        return self.exit


async def _race(
    operation: Coroutine[Any, Any, None], *interruptions: Callable[[], Coroutine[Any, Any, Any]]
) -> bool:
    """Run an operation until an interruption completes. Returns whether it finished; raises its errors."""
    work = asyncio.create_task(operation)
    tasks = (work, *(asyncio.create_task(wait()) for wait in interruptions))
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        if work.done():
            work.result()
        return work.done()
    finally:
        await cancel_tasks(tasks)
