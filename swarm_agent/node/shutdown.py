"""Stops this host's tasks when the host shuts down.

With live-restore the engine leaves containers running, and systemd would end them with SIGTERM and its own
timeout. The leader is asked first, because only it can take tasks out of the other hosts' load balancers.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Callable, Iterable
from pathlib import Path

from swarm_agent.agent.engine.engine_client import Engine, EngineError
from swarm_agent.agent.tasks.container import LABEL_CLUSTER, LABEL_TASK
from swarm_agent.agent.tasks.runner import Runner
from swarm_agent.node.member import LocalMember
from swarm_agent.node.state import STOPPED_TASKS
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.errors import SwarmError
from swarm_agent.objects.stored.conditions import SHUTTING_DOWN
from swarm_agent.system.durable_files import write_atomically
from swarm_agent.system.state_writer import StateWriter
from swarm_agent.system.waiting import cancel_tasks

log = logging.getLogger(__name__)

LIMIT_S = 600.0  # for everything; systemd forces a reboot after 30 minutes
ORDERS_S = 30.0  # for the leader to order the stops, which may need a replacement to be ready first
SESSION_S = 5.0  # for a session, if there is none
ENGINE_S = 10.0  # for an engine that does not respond
REPORT_S = 0.5  # for the last statuses to reach the leader
POLL_S = 0.25


class HostShutdown:
    """``member`` is None if it has not started, for example on a locked manager."""

    def __init__(
        self, member: LocalMember | None, engine: Engine, state_dir: Path, write_state: StateWriter
    ) -> None:
        self._member = member
        self._engine = engine
        self._state_dir = state_dir
        self._write_state = write_state
        self._stopped: set[str] = set()
        self._stops: dict[str, asyncio.Task[None]] = {}  # by container id

    async def run(self) -> None:
        """Stop all tasks in parallel, and kill those that are left after ``LIMIT_S``."""
        try:
            async with asyncio.timeout(LIMIT_S):
                if self._member is not None:
                    await self._announce(self._member)
                await self._stop_all()
        except TimeoutError:
            log.error("killing the tasks that have not stopped within %g minutes", LIMIT_S / 60)
            containers = await self._list_running() or {}
            await asyncio.gather(*(self._signal(id_, "kill", ENGINE_S) for id_ in containers))
        finally:
            await cancel_tasks(self._stops.values())
        if self._member is not None and self._member.in_session():
            await asyncio.sleep(REPORT_S)
            await self._member.hand_over()  # it may have been elected again

    def _list_active(self) -> list[Runner]:
        runners = self._member.workload.worker.runners.values() if self._member is not None else ()
        return [runner for runner in runners if not runner.status.state.terminal]

    def _has_processes(self) -> bool:
        """Runners stop the processes that they know also without the engine."""
        return any(runner.controller.container.pid for runner in self._list_active())

    def _halt(self, selects: Callable[[Runner], bool]) -> None:
        for runner in self._list_active():
            if runner.desired < TaskState.SHUTDOWN and selects(runner):
                runner.halt()

    async def _announce(self, member: LocalMember) -> None:
        """Set the condition, and wait until the leader has ordered every task to stop."""
        member.conditions.set(SHUTTING_DOWN, "the host is shutting down")
        member.workload.worker.must_halt = lambda _task_id: True
        self._halt(lambda runner: runner.status.state < TaskState.RUNNING)
        await member.hand_over()
        now = asyncio.get_running_loop().time
        began = connected_at = now()
        while waiting := sum(runner.desired < TaskState.SHUTDOWN for runner in self._list_active()):
            if member.in_session():
                connected_at = now()
            if now() - began >= ORDERS_S or now() - connected_at >= SESSION_S:
                log.warning("stopping %d tasks without the leader's order: requests may be lost", waiting)
                return
            await asyncio.sleep(POLL_S)

    async def _stop_all(self) -> None:
        """Return when no container of the swarm runs, or none that is known without the engine."""
        self._halt(lambda _runner: True)
        now = asyncio.get_running_loop().time
        responded_at = now()
        while True:
            running = await self._list_running()
            # An agent that has had no session since it started has no runners.
            unowned = {
                id_: task_id
                for id_, task_id in (running or {}).items()
                if self._member is None or not self._member.workload.worker.owns(task_id)
            }
            for id_ in unowned:
                if id_ not in self._stops or self._stops[id_].done():
                    self._stops[id_] = asyncio.create_task(self._signal(id_, "stop", LIMIT_S))
            runners = self._member.workload.worker.runners if self._member is not None else {}
            await self._record({*unowned.values(), *(id_ for id_, r in runners.items() if r.halted)})
            if running is not None:
                responded_at = now()
                exited = {id_ for id_, runner in runners.items() if runner.controller.exited_at is not None}
                left = [id_ for id_, task_id in running.items() if task_id not in exited]
                if not self._list_active() and not await self._is_any_running(left):
                    log.info("all tasks have stopped")
                    return
            elif now() - responded_at >= ENGINE_S and not self._has_processes():
                log.warning("the Docker Engine is unavailable: systemd will end any other containers")
                return
            await asyncio.sleep(POLL_S)

    async def _record(self, task_ids: set[str]) -> None:
        if task_ids <= self._stopped:
            return
        self._stopped |= task_ids
        text = "".join(f"{task_id}\n" for task_id in sorted(self._stopped))
        try:
            await self._write_state(write_atomically, self._state_dir / STOPPED_TASKS, text.encode())
        except OSError as err:
            log.warning("cannot record the stopped tasks, which may count as complete: %s", err)

    async def _list_running(self) -> dict[str, str] | None:
        """Return the task ids by container id, or None if the engine does not respond."""
        query = {"filters": json.dumps({"label": [LABEL_CLUSTER]})}
        try:
            found = await self._engine.call("GET", "/containers/json", query=query, timeout_s=ENGINE_S)
        except SwarmError as err:
            log.info("cannot list the running tasks: %s", err)
            return None
        return {container["Id"]: container["Labels"].get(LABEL_TASK, "") for container in found or ()}

    async def _is_any_running(self, container_ids: Iterable[str]) -> bool:
        """Inspect the containers, because the engine's list misses an exit that it could not save."""
        for id_ in container_ids:
            try:
                found = await self._engine.call("GET", f"/containers/{id_}/json", timeout_s=ENGINE_S)
            except SwarmError as err:
                if isinstance(err, EngineError) and err.status == 404:
                    continue
                log.info("cannot inspect container %s: %s", id_[:12], err)
                return True
            if found["State"]["Running"]:
                return True
        return False

    async def _signal(self, container_id: str, verb: str, timeout_s: float) -> None:
        """Stop or kill a container. The engine knows its stop signal and grace period."""
        try:
            await self._engine.call("POST", f"/containers/{container_id}/{verb}", timeout_s=timeout_s)
        except SwarmError as err:
            log.warning("cannot %s container %s: %s", verb, container_id[:12], err)
