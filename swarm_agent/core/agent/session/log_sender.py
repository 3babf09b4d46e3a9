"""Sends container logs to the managers that want them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping

from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import Engine, EngineError
from swarm_agent.core.agent.session.manager_clients import ManagerClients
from swarm_agent.core.agent.session.session import first_to_end
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.rpc.grpc import Call
from swarm_agent.core.rpc.messages import LogPiece, LogsWanted, TaskLog
from swarm_agent.core.system.waiting import cancel_tasks

log = logging.getLogger(__name__)

AHEAD = 16  # pieces read ahead of the manager, up to 64 KiB each
MAX_JOINED = 64 * 1024
JOINS_PER_TURN = 100  # of the event loop
GATHER_S = 0.02  # after a small piece, so that the next message has many lines
LOOK_S = 0.5  # how often to look whether a container has been started
ENDED = ("exited", "dead", "removing")

SendAccessLog = Callable[[str, Mapping[str, str], Callable[[bytes], Awaitable[None]]], Awaitable[str]]
"""Takes a service id, a query and a receiver of the data. Returns why the log is incomplete, or ""."""


class PieceQueue:
    """Joins the waiting pieces of each log. The engine sends single lines, and a message for each is slow."""

    def __init__(self) -> None:
        self._queue: asyncio.Queue[tuple[LogPiece, bytearray]] = asyncio.Queue(AHEAD)
        self._last: dict[str, bytearray] = {}  # by task id: the data of its newest waiting piece
        self._joins = 0

    async def put(self, piece: LogPiece) -> None:
        data = self._last.get(piece.task_id)
        if data is None or piece.done or len(data) + len(piece.data) > MAX_JOINED:
            data = self._last[piece.task_id] = bytearray(piece.data)
            await self._queue.put((piece, data))
            return
        data += piece.data
        self._joins += 1
        if not self._joins % JOINS_PER_TURN:
            await asyncio.sleep(0)

    async def get(self) -> LogPiece:
        piece, data = await self._queue.get()
        if self._last.get(piece.task_id) is data:
            del self._last[piece.task_id]
        return replace(piece, data=bytes(data))


class LogSender:
    def __init__(self, engine: Engine, managers: ManagerClients) -> None:
        self._engine = engine
        self._managers = managers
        self.send_access_log: SendAccessLog | None = None

    async def send(self, wanted: LogsWanted) -> None:
        """Send the logs until all have ended or the manager stops reading."""
        try:
            async with self._managers.use(wanted.addr) as client:
                call = client.upload("Logs")
                await first_to_end(self._upload(call, wanted), call.ended())
        except SwarmError as err:
            log.debug("the manager at %s stopped reading logs: %s", wanted.addr, err)

    async def _upload(self, call: Call, wanted: LogsWanted) -> None:
        queue = PieceQueue()
        readers = [asyncio.create_task(self._read(wanted.request_id, one, queue)) for one in wanted.logs]
        try:
            await call.write(LogPiece(wanted.request_id, ""))
            left = len(readers)
            while left:
                piece = await queue.get()
                await call.write(piece)
                left -= piece.done
            await call.reply()
        finally:
            await cancel_tasks(readers)

    async def _read(self, request_id: str, wanted: TaskLog, queue: PieceQueue) -> None:
        try:
            error = await self._follow(request_id, wanted, queue)
        except EngineError as err:
            error = "" if err.status == 404 else str(err)  # removed, and its log with it
        except EngineUnreachable as err:
            error = str(err)
        await queue.put(LogPiece(request_id, wanted.task_id, done=True, error=error))

    async def _follow(self, request_id: str, wanted: TaskLog, queue: PieceQueue) -> str:
        """Queue the log. Returns why it is incomplete; "" if it is not.

        The engine does not follow the log of a container that is yet to be started: as long as there is nothing to read, it is asked again.
        """
        if wanted.access_log:
            if self.send_access_log is None:
                return "this node keeps no access log"
            return await self.send_access_log(
                wanted.access_log,
                wanted.query,
                lambda data: queue.put(LogPiece(request_id, wanted.task_id, data)),
            )
        follows = wanted.query.get("follow") == "1"
        while True:
            last = not follows or await self._has_ended(wanted.container)
            said = False
            path = f"/containers/{wanted.container}/logs"
            async with self._engine.stream("GET", path, query=wanted.query) as pieces:
                async for data in pieces:
                    said = True
                    await queue.put(LogPiece(request_id, wanted.task_id, data))
                    await asyncio.sleep(GATHER_S if len(data) < MAX_JOINED // 2 else 0)
            if last:
                return ""
            if said:
                complete = await self._has_ended(wanted.container)
                return "" if complete else "its engine stopped following the log"
            await asyncio.sleep(LOOK_S)

    async def _has_ended(self, container: str) -> bool:
        found = await self._engine.call("GET", f"/containers/{container}/json")
        return found["State"]["Status"] in ENDED
