"""Stops a process that outlives its container.

Without its runtime, an engine cannot deliver signals. It then reports the container as exited, or removes it.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
from collections.abc import Awaitable, Callable
from typing import Any

from swarm_agent.agent.tasks.host_processes import ContainerProcesses
from swarm_agent.http.client import EngineUnreachable
from swarm_agent.objects.errors import SwarmError
from swarm_agent.objects.stored.records import ContainerStatus
from swarm_agent.system.shortages import is_shortage

log = logging.getLogger(__name__)

EXITING_S = 1.0  # for a process that is about to end
KILL_S = 5.0
INSPECT_S = 3.0
ABANDONED = "the engine reported the container as ended while its process ran, so the agent stopped it"
_ENDED = ("exited", "dead", "removing")


class SurvivorCheck:
    """Compares the engine's reports about one container with the kernel. ``last``: an earlier report."""

    def __init__(self, processes: ContainerProcesses, last: ContainerStatus | None = None) -> None:
        self._processes = processes
        self._running = last if last is not None and last.pid else None
        self._has_ended = self._was_abandoned = False

    @property
    def has_process(self) -> bool:
        return self._running is not None

    async def learn_pid(self, inspect: Callable[[], Awaitable[object]]) -> None:
        """Call this before a stop, which clears the pid. A failure must not prevent the stop."""
        if self._running is None and not self._has_ended:
            with contextlib.suppress(SwarmError, OSError):
                async with asyncio.timeout(INSPECT_S):
                    await inspect()

    async def verify(
        self, found: dict[str, Any] | None, number: int = signal.SIGKILL, grace_s: float = 0
    ) -> None:
        """Return once the result of an inspection is true. ``None`` stands for a missing container.

        A survivor gets signal ``number`` first. Its state gets an error, so that it is no success.
        """
        state = found["State"] if found is not None else {}
        if found is not None and state.get("Status") not in _ENDED:
            self._has_ended = False
            if state.get("Pid"):
                self._running = ContainerStatus(container_id=found["Id"], pid=state["Pid"])
            return
        try:
            if self._running is not None:
                await self._stop(self._running, number, grace_s)
        except OSError as err:
            if is_shortage(err):
                raise EngineUnreachable(f"cannot check that the container has ended: {err}") from err
            log.debug("cannot check that a container has ended, so the engine is trusted: %s", err)
        self._running, self._has_ended = None, True
        if self._was_abandoned:
            state.update(Error=ABANDONED, ExitCode=state.get("ExitCode") or 255)

    async def _stop(self, container: ContainerStatus, number: int, grace_s: float) -> None:
        if await self._wait(container, EXITING_S):
            return
        if not self._was_abandoned:  # some programs take a second stop signal as an order to abort
            log.warning("stopping process %d, whose container the engine reports as ended", container.pid)
            self._processes.send_signal(container, number)
            self._was_abandoned = True
        if await self._wait(container, grace_s):
            return
        self._processes.send_signal(container, signal.SIGKILL)
        if not await self._wait(container, KILL_S):
            raise EngineUnreachable(f"process {container.pid} still runs, although its container has ended")

    async def _wait(self, container: ContainerStatus, seconds: float) -> bool:
        try:
            async with asyncio.timeout(seconds):
                await self._processes.wait(container)
        except TimeoutError:
            return False
        return True
