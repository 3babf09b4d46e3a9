"""The client's end of ``multiplexing``: one connection with a manager carries all forwarded ones."""

from __future__ import annotations

import asyncio
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import cache
from typing import Generic, TypeVar

from swarm_agent.cli.client import PATIENCE_S, Failed
from swarm_agent.cli.links.link import LinkChannel, LinkError
from swarm_agent.cli.tasks import disconnect, open_stream
from swarm_agent.core.http.multiplexing import PROTOCOL, WINDOW, MultiplexedStream, Multiplexer, StreamBroken

_T = TypeVar("_T")


class SharedCall(Generic[_T]):
    """Threads that call it while it runs get the same result, so a burst of connections makes one request."""

    def __init__(self, work: Callable[[], _T]) -> None:
        self._work = work
        self._lock = threading.Lock()
        self._result: Future[_T] | None = None

    def __call__(self) -> _T:
        with self._lock:
            if is_first := self._result is None or self._result.done():
                self._result = Future()
            result = self._result
        assert result is not None
        if is_first:
            try:
                result.set_result(self._work())
            except Exception as err:  # noqa: BLE001 - each caller raises it
                result.set_exception(err)
        return result.result()


@cache
def _start_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


class PendingStream:
    """A connection to a task that has been requested. Call one of its methods."""

    def __init__(self, opening: Future[MultiplexedStream]) -> None:
        self._opening = opening

    def wait(self) -> Callable[[socket.socket], None]:
        """Return a function that carries a local connection, or raises OSError. Raises Failed."""
        stream = self._opening.result()

        async def carry(local: socket.socket) -> None:
            with stream:
                await stream.attach(local)

        return lambda local: asyncio.run_coroutine_threadsafe(carry(local), _start_loop()).result()

    def abandon(self) -> None:
        def close(opened: Future[MultiplexedStream]) -> None:
            if opened.exception() is None:
                _start_loop().call_soon_threadsafe(opened.result().close, "")

        self._opening.add_done_callback(close)


class ForwardCarrier:
    """Opens the connection, or raises Failed. Any thread may call its methods."""

    def __init__(self, path: str) -> None:
        self._sock, self._response = open_stream(
            path, "/swarm-agent/forward", None, failure="cannot connect", protocol=PROTOCOL
        )
        self.loss = ""  # why it has ended
        self._loop = _start_loop()
        asyncio.run_coroutine_threadsafe(self._start(), self._loop).result()

    def close(self) -> None:
        disconnect(self._sock)

    def connect(self, task_id: str, port: int) -> PendingStream:
        return PendingStream(asyncio.run_coroutine_threadsafe(self._open(f"{port} {task_id}"), self._loop))

    async def _open(self, request: str) -> MultiplexedStream:
        if self.loss:
            raise Failed(self.loss)
        stream = self._multiplexer.open(request.encode())
        try:
            async with asyncio.timeout(PATIENCE_S):
                await stream.wait_until_opened()
        except (StreamBroken, TimeoutError) as err:
            stream.close("")
            raise Failed(str(err) or f"the manager has not responded within {PATIENCE_S:g} s") from err
        return stream

    async def _start(self) -> None:
        copy = socket.socket(fileno=socket.dup(self._sock.fileno()))
        self._reader, self._writer = await asyncio.open_connection(sock=copy, limit=WINDOW)
        self._multiplexer = Multiplexer(self._read, self._writer)
        self._running = asyncio.create_task(self._run())

    async def _read(self, count: int) -> bytes:
        data = await self._reader.readexactly(count)
        if isinstance(self._sock, LinkChannel):  # postpones the heartbeats, which would wait behind the data
            self._sock.link.received_at = time.monotonic()
        return data

    async def _run(self) -> None:
        with self._sock, self._response:
            try:
                self.loss = await self._multiplexer.run()
                if isinstance(self._sock, LinkChannel):
                    self._sock.check_end()
            except (LinkError, ConnectionError) as err:
                self.loss = str(err)
            finally:
                self._multiplexer.fail(self.loss)
                self._writer.close()
