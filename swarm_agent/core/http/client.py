"""A connection to the Docker Engine's unix socket, with asyncio and h11, for one request after another."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable

import h11

from swarm_agent.core.http.chunks import ChunkDecoder
from swarm_agent.core.objects.errors import SwarmError

_CHUNK = 64 * 1024
MAX_HEAD = 1 << 20
MAX_IDLE = 4


class EngineUnreachable(SwarmError):
    """No answer from the engine's socket: it is down, restarting or not installed."""

    http_status = 503
    code = ""


class EngineConnection:
    """One connection, for one request after another."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.http = h11.Connection(h11.CLIENT, max_incomplete_event_size=MAX_HEAD)
        self.is_broken: Callable[[], bool] = lambda: False  # see TunnelSocket

    @classmethod
    async def open(cls, path: str) -> EngineConnection:
        try:
            reader, writer = await asyncio.open_unix_connection(path, limit=1 << 20)
        except OSError as err:
            raise EngineUnreachable(
                f"cannot reach the Docker Engine at {path}: {err.strerror or err}"
            ) from err
        return cls(reader, writer)

    async def send(self, *events: h11.Event) -> None:
        for event in events:
            data = self.http.send(event)
            if data:
                self.writer.write(data)
        await self.writer.drain()

    def poll_event(self) -> type[h11.NEED_DATA | h11.PAUSED] | h11.Event:
        """Return the next event of the data that was already read."""
        try:
            return self.http.next_event()
        except h11.RemoteProtocolError as err:
            raise EngineUnreachable(f"the Docker Engine ended its response early: {err}") from err

    async def next_event(self) -> type[h11.NEED_DATA | h11.PAUSED] | h11.Event:
        while True:
            event = self.poll_event()
            if event is not h11.NEED_DATA:
                return event
            data = await self.reader.read(_CHUNK)
            if not data and self.is_broken():
                raise EngineUnreachable("the connection to the task's node was lost")
            self.http.receive_data(data)

    async def response(self) -> h11.Response:
        """The head of the response. Informational responses (1xx) are skipped, except for an upgrade, which is an error."""
        while True:
            event = await self.next_event()
            if isinstance(event, h11.Response):
                return event
            if isinstance(event, h11.InformationalResponse) and event.status_code != 101:
                continue
            raise EngineUnreachable(f"the Docker Engine closed the connection ({event!r})")

    async def body(self) -> AsyncIterator[bytes]:
        while True:
            event = await self.next_event()
            if isinstance(event, h11.Data):
                yield bytes(event.data)
            elif isinstance(event, h11.EndOfMessage):
                return
            else:
                raise EngineUnreachable("the Docker Engine ended its response early")

    async def stream_body(self, response: h11.Response) -> AsyncIterator[bytes]:
        """Like ``body``, but yield all that has arrived together. The connection cannot be reused.

        The engine sends each line of a log as a chunk, and h11 needs ten times as long for one.
        """
        if (b"transfer-encoding", b"chunked") not in response.headers:
            async for piece in self.body():
                yield piece
            return
        decoder, data = ChunkDecoder(), self.http.trailing_data[0]
        while True:
            if piece := decoder.feed(data):
                yield piece
            if decoder.has_ended:
                return
            if decoder.is_invalid or not (data := await self.reader.read(_CHUNK)):
                raise EngineUnreachable("the Docker Engine ended its response early")

    def reusable(self) -> bool:
        """Whether another request may follow on this connection; prepares it for one."""
        if self.http.our_state is not h11.DONE or self.http.their_state is not h11.DONE:
            return False
        self.http.start_next_cycle()
        return not self.reader.at_eof()

    def close(self) -> None:
        self.writer.close()


class IdleConnections:
    """A few connections to the engine that wait for another request."""

    def __init__(self) -> None:
        self._by_path: dict[str, list[EngineConnection]] = {}

    def take(self, path: str) -> EngineConnection | None:
        """Return a connection that the engine is not known to have closed, as it does in a restart."""
        while self._by_path.get(path):
            connection = self._by_path[path].pop()
            if not connection.reader.at_eof() and not connection.writer.is_closing():
                return connection
            connection.close()
        return None

    def release(self, path: str, connection: EngineConnection) -> None:
        """Keep the connection if its exchange is complete and there is room, and otherwise close it."""
        idle = self._by_path.setdefault(path, [])
        if len(idle) < MAX_IDLE and connection.reusable():
            idle.append(connection)
        else:
            connection.close()

    def close(self) -> None:
        while self._by_path:
            for connection in self._by_path.popitem()[1]:
                connection.close()
