"""Starts a manager's leadership when Raft elects it, and stops it when Raft deposes it or it fails."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable

from swarm_agent.core.manager.leadership import Leadership
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.raft import RaftNode
from swarm_agent.core.system.waiting import cancel_tasks

log = logging.getLogger(__name__)

RETRY_S = 0.05
FAILED_START_RETRY_S = 1.0


class LeaderRole:
    """``begin`` creates the leadership of one term, once ``convert`` has returned in that term.

    ``notify`` is called after ``leadership`` has changed.
    """

    def __init__(
        self,
        node_id: str,
        convert: Callable[[], Awaitable[None]],
        begin: Callable[[RaftNode], Leadership],
        notify: Callable[[], None],
    ) -> None:
        self._node_id = node_id
        self._convert = convert
        self._begin = begin
        self._notify = notify
        self.leadership: Leadership | None = None
        self._due = asyncio.Event()
        self._following: asyncio.Task[None] | None = None
        self._resigning: asyncio.Task[None] | None = None

    def start(self, raft: RaftNode) -> None:
        self._following = asyncio.create_task(self._follow(raft), name="follow leadership")
        self.recheck()

    def recheck(self) -> None:
        """Compare Raft's role with ``leadership`` soon."""
        self._due.set()

    async def stop(self) -> None:
        tasks = [task for task in (self._following, self._resigning) if task is not None]
        await cancel_tasks(tasks)
        if self.leadership is not None:
            await self.leadership.stop()
            self.leadership = None

    async def _follow(self, raft: RaftNode) -> None:
        while True:
            await self._due.wait()
            self._due.clear()
            leads = raft.status().role == "leader"
            if leads and self.leadership is None:
                await self._take_over(raft)
            elif not leads and self.leadership is not None:
                log.info("this manager is no longer the leader", extra={"node": self._node_id})
                leadership, self.leadership = self.leadership, None
                self._notify()
                await leadership.stop()

    async def _take_over(self, raft: RaftNode) -> None:
        """Begin to lead once the whole log is applied, and its rows are converted."""
        term = raft.status().term
        try:
            await raft.read_barrier()
            if raft.status().role == "leader":
                await self._convert()
        except SwarmError as err:
            log.info("cannot lead yet: %s", err)
            await asyncio.sleep(RETRY_S)
            self.recheck()
            return
        except Exception:
            log.exception("cannot convert the swarm's state: transferring the leadership to another manager")
            await self._transfer(raft, FAILED_START_RETRY_S)
            return
        if raft.status().term != term:  # another leader may have written since
            self.recheck()
        elif raft.status().role == "leader":
            log.info("this manager is now the leader", extra={"node": self._node_id})
            try:
                self.leadership = self._begin(raft)
            except Exception:  # otherwise, Raft would keep a leader that does nothing
                log.exception("cannot begin to lead: transferring the leadership to another manager")
                await self._transfer(raft, FAILED_START_RETRY_S)
                return
            self.leadership.task.add_done_callback(lambda task: self._handle_end(raft, task))
            self._notify()

    def _handle_end(self, raft: RaftNode, task: asyncio.Task[None]) -> None:
        """Resign if the leadership failed, because another manager may do better."""
        if task.cancelled() or task.exception() is None:
            return
        log.error("leadership failed: transferring it to another manager", exc_info=task.exception())
        if self.leadership is None or self.leadership.task is not task:
            return  # this manager has stopped leading already
        self._resigning = asyncio.create_task(self._resign(raft, self.leadership), name="resign")

    async def _resign(self, raft: RaftNode, failed: Leadership) -> None:
        if self.leadership is failed:
            self.leadership = None
            self._notify()
        await failed.stop()
        await self._transfer(raft, RETRY_S)

    async def _transfer(self, raft: RaftNode, pause_s: float) -> None:
        with contextlib.suppress(SwarmError):
            await raft.transfer()
        await asyncio.sleep(pause_s)  # do not spin when leadership fails immediately
        self.recheck()  # a manager that is still the leader, such as the only one, starts over
