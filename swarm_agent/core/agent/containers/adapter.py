"""Follows one of the swarm's containers, and has the only sequence that stops one.

1. The engine is asked to stop the container, unless it is unavailable or its report is known to be wrong.
2. If a process is left in the cgroup, it gets the stop signal once, the grace period, and then SIGKILL.
   If the engine became unavailable during step 1, a signal that it has reported counts as that one.
3. The stop succeeds only when the kernel has no process of the container, and its exit is recorded.

A removal and a kill take the same steps without a grace period. Every operation can be repeated and
cancelled.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple

from swarm_agent.core.agent.containers.exit_watch import ExitWatch
from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.containers.host_processes import parse_signal
from swarm_agent.core.agent.containers.records import UNSIGNALLED, build_record
from swarm_agent.core.agent.containers.state import ContainerPhase, ContainerState, apply_missed_exit
from swarm_agent.core.agent.engine.engine_client import EngineError, missing_is_fine
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import ContainerStatus
from swarm_agent.core.system.waiting import await_shielded, cancel_tasks, retrieve_error, wait_for_event_until

log = logging.getLogger(__name__)

DEFAULT_GRACE_S = 10  # the engine's
KILL_S = 5.0
REMOVE_S = 120.0
SIGNAL_S = 5.0  # for a slow engine to report its stop signal; without containerd, it kills after about 13 s

_Operation = Coroutine[Any, Any, Any]


class _StopRequest(NamedTuple):
    process: tuple[str, int]  # container id and pid
    signalled: asyncio.Event
    deadline: float  # until when the engine may still send the signal


class ContainerAdapter:
    """``name``: the container's name or id. ``last``: what is known about it, such as a task's status.

    With a ``watch``, an exit is noticed and a stop succeeds without the engine. ``stop_signal`` is used
    until the container's own is known.
    """

    def __init__(
        self,
        containers: HostContainers,
        name: str,
        last: ContainerStatus | None = None,
        watch: ExitWatch | None = None,
        stop_signal: str = "",
    ) -> None:
        last = last or ContainerStatus()
        self._containers = containers
        self._engine = containers.engine
        self.name = name
        self._path = f"/containers/{name}"
        self._state = ContainerState(id=last.container_id, pid=last.pid, exit_code=last.exit_code)
        self._watch = watch
        self._stop_signal = stop_signal
        self._recorded_id = ""
        self._was_stopped = False  # by this adapter, while it ran
        self._signalled: tuple[str, int] | None = None  # the id and pid that have had the stop signal
        self._request: _StopRequest | None = None  # the last one to the engine
        self._begun: asyncio.Task[None] | None = None
        if watch is not None:
            watch.follow(last)

    @classmethod
    def from_id(cls, containers: HostContainers, container_id: str) -> ContainerAdapter:
        return cls(containers, container_id, ContainerStatus(container_id=container_id))

    @property
    def state(self) -> ContainerState:
        """The result of the last inspection, or an exit that has been missed since."""
        ended = self._watch.exit if self._watch is not None else None
        return self._state if ended is None else apply_missed_exit(self._state, ended)

    async def inspect(self, timeout_s: float = 60.0) -> ContainerState:
        """Read the state. Raises EngineUnreachable if it cannot be read now."""
        watch = self._watch
        try:
            with watch.health.expect_response() if watch is not None else contextlib.nullcontext():
                state = await self._containers.read(self.name, self._state, timeout_s)
        except EngineError as err:
            raise EngineUnreachable(f"the engine cannot report the container's state: {err}") from err
        self._state = state
        if state.inspection and not state.is_over and state.id != self._recorded_id:
            is_unsignalled = state.phase is ContainerPhase.CREATED or self._is_unsignalled()
            self._containers.records.write(build_record(state.inspection) | {UNSIGNALLED: is_unsignalled})
            self._recorded_id = state.id
        if watch is not None and state.phase is not ContainerPhase.EXIT_MISSED:
            watch.follow(state.status)
        return state

    def has_succeeded_unstopped(self) -> bool:
        """Return whether the process has exited with 0 before any run of the agent signalled it.

        The container's record is the proof, so the result is False after a reboot.
        """
        state = self.state
        is_success = state.phase is ContainerPhase.EXITED and not (state.exit_code or state.error)
        return is_success and self._is_unsignalled()

    def _is_unsignalled(self) -> bool:
        record = self._containers.read_record(self._state.id) or {}
        return bool(record.get(UNSIGNALLED)) and not self._was_stopped

    def _record_stop(self) -> None:
        """Call it before the stop signal, because the agent may restart before the process exits."""
        if not self._was_stopped and (record := self._containers.read_record(self._state.id)):
            self._containers.records.write(record | {UNSIGNALLED: False})
        self._was_stopped = True

    async def begin(self, call: Coroutine[Any, Any, None]) -> None:
        """Run a create or start call. It outlives a cancellation, as it does in the engine."""
        self._begun = asyncio.create_task(call, name=f"create or start {self.name}")
        self._begun.add_done_callback(retrieve_error)
        await await_shielded(self._begun)

    async def run_until_exit(self, operation: _Operation) -> bool:
        """Run an operation. Returns False if the process has ended unreported instead."""
        if self._watch is None:
            await operation
            return True
        if self._watch.exit is not None:
            operation.close()
            return False
        return await _race(operation, self._watch.exited.wait)

    def close(self) -> None:
        """Stop following the container, and abandon the engine call in progress."""
        if self._begun is not None:
            self._begun.cancel()
        if self._watch is not None:
            self._watch.close()

    # --- stopping ---------------------------------------------------------------------------------------
    async def stop(self, grace_s: int | None = None) -> ContainerState:
        """Stop the container, by default with its own grace period. Raises an error if it may still run."""
        if grace_s is None:
            timeout = self._read_config().get("StopTimeout")
            grace_s = DEFAULT_GRACE_S if timeout is None else timeout
        if not (self.state.phase is ContainerPhase.SURVIVING or await self._ask_engine(grace_s)):
            return await self._stop_without_engine(grace_s)
        if self.state.phase is not ContainerPhase.SURVIVING:
            return self.state
        log.warning("stopping process %d, whose container the engine reports as ended", self._state.pid)
        await self._end_processes(grace_s)
        return await self.inspect()

    async def stop_unstarted(self, grace_s: int) -> None:
        """Stop a container that the agent has not started, and therefore do not wait for a missing engine."""
        is_stopped = await self._run_if_available(self._stop_in_engine(grace_s))
        if is_stopped and self.state.phase is ContainerPhase.SURVIVING:
            await self.stop(grace_s)

    async def reconcile(self, grace_s: int) -> bool:
        """Make engine and kernel agree about an ended container. Returns False if that must be repeated.

        After a missed exit, the engine keeps the container's volumes and ports until it is stopped. It must
        work again by then, or it kills the old pid, which another process may have.
        """
        if self.state.phase is ContainerPhase.SURVIVING:
            await self.stop(grace_s)
        elif self._watch is not None and self._watch.exit and self._watch.health.is_runtime_working():
            await self._stop_in_engine(grace_s)
        return self.state.phase is not ContainerPhase.EXIT_MISSED

    def kill_at_once(self) -> None:
        """Send SIGKILL to the known main process, without the delay of any call."""
        self._containers.processes.send_signal(self.state.status, signal.SIGKILL)

    async def kill(self, timeout_s: float) -> bool:
        """Kill the container without waiting for its end. Returns whether nothing of it exists any more."""
        is_missing = False
        try:
            await self._engine.call("POST", f"{self._path}/kill", timeout_s=timeout_s)
        except SwarmError as err:
            status = err.status if isinstance(err, EngineError) else 0
            is_missing = status == 404
            if status not in (404, 409):
                log.warning("the engine cannot kill container %.12s: %s", self._state.id, err)
        return not await self._containers.send_signal(self._state.id, signal.SIGKILL) and is_missing

    async def remove(self, *, keeps_volumes: bool = False) -> None:
        """Kill the container, and delete it with its anonymous volumes, unless those are to be kept.

        Does nothing if there is no container.
        """
        keeps_volumes = keeps_volumes or self._containers.keeps_volumes
        query = {"v": "0" if keeps_volumes else "1", "force": "1"}
        try:
            if self._containers.before_removal and not self._containers.keeps_volumes:
                await self._containers.before_removal(self.name)
            with missing_is_fine():
                if keeps_volumes:
                    await self._log_volumes()
                await self._engine.call("DELETE", self._path, query=query, timeout_s=REMOVE_S)
        except SwarmError:  # the engine may have given up on the process before it failed
            await self._kill_remaining()
            raise
        if container_id := await self._kill_remaining():
            self._containers.records.remove(container_id)
        if self._watch is not None:
            self._watch.close()

    async def _log_volumes(self) -> None:
        """Without its container, nothing shows whose data an anonymous volume has."""
        with contextlib.suppress(SwarmError):
            found = await self._engine.call("GET", f"{self._path}/json", timeout_s=KILL_S)
            for mount in (one for one in found.get("Mounts") or () if one.get("Type") == "volume"):
                place = f"{found.get('Name', '').lstrip('/')}:{mount.get('Destination')}"
                log.info("keeping volume %s, which has the data of %s", mount.get("Name"), place)

    async def _kill_remaining(self) -> str:
        """Returns the container's id, or "" if there is no trace of it."""
        container_id = self._state.id or self._containers.find_id(self.name)
        if container_id and not self._state.is_over:
            await self._kill_processes(container_id)
        return container_id

    async def _ask_engine(self, grace_s: int) -> bool:
        """Returns False if the engine is unavailable, and the watch can confirm the exit in its place."""
        if self._watch is not None and self._watch.is_following:
            return await self._run_if_available(self._stop_in_engine(grace_s))
        await self._stop_in_engine(grace_s)
        return True

    async def _run_if_available(self, operation: _Operation) -> bool:
        """Run an operation of the engine. Returns False if the engine or the process went missing instead."""
        watch = self._watch
        if watch is None or watch.exit is not None or watch.health.unavailable:
            operation.close()
            return False
        with contextlib.suppress(EngineUnreachable), watch.health.expect_response():
            return await _race(operation, watch.exited.wait, watch.health.wait_unavailable)
        return False

    async def _stop_in_engine(self, grace_s: int) -> None:
        if self._begun is not None:
            await asyncio.wait([self._begun])  # until then, the container cannot be stopped
        if self._watch is not None and self._state.phase is ContainerPhase.UNKNOWN and self._state.id:
            await self.inspect()  # it may have exited while no agent ran
        if self._state.phase is not ContainerPhase.EXITED:
            self._record_stop()
        request = self._request = _StopRequest(
            (self._state.id, self._state.pid),
            self._containers.expect_signal(self._state.id, self._read_stop_signal()),
            asyncio.get_running_loop().time() + min(SIGNAL_S, grace_s),
        )
        try:
            with missing_is_fine():
                await self._engine.call(
                    "POST", f"{self._path}/stop", query={"t": str(grace_s)}, timeout_s=grace_s + 60
                )
        except EngineUnreachable:
            self._request = request._replace(deadline=0.0)
            raise
        await self.inspect()

    async def _stop_without_engine(self, grace_s: int) -> ContainerState:
        if self._watch is not None and self._watch.exit is None:
            request = self._request
            if request is not None and await wait_for_event_until(request.signalled, request.deadline):
                self._signalled = request.process
            await self._end_processes(grace_s)
            await self._watch.wait_for_result()
        if self.state.phase is not ContainerPhase.EXIT_MISSED:
            raise EngineUnreachable("the Docker Engine has not confirmed that the container has stopped")
        return self.state

    async def _end_processes(self, grace_s: int) -> None:
        container_id, pid = self._state.id, self._state.pid
        if self._signalled != (container_id, pid):  # some programs abort at a second stop signal
            self._record_stop()
            await self._containers.send_signal(container_id, self._read_stop_signal())
            self._signalled = (container_id, pid)
        if await self._containers.wait_until_empty(container_id, grace_s):
            await self._kill_processes(container_id)

    async def _kill_processes(self, container_id: str) -> None:
        was_alive = await self._containers.send_signal(container_id, signal.SIGKILL)
        if was_alive and (left := await self._containers.wait_until_empty(container_id, KILL_S)):
            raise EngineUnreachable(f"process {left[0]} still runs, although it was killed")

    def _read_stop_signal(self) -> int:
        return parse_signal(self._read_config().get("StopSignal") or self._stop_signal)

    def _read_config(self) -> Json:
        """Return the container's stop signal and timeout, as far as they are known."""
        state = self._state
        known = state.inspection or (self._containers.read_record(state.id) if state.id else None)
        return (known or {}).get("Config") or {}


async def _race(operation: _Operation, *interruptions: Callable[[], _Operation]) -> bool:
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
