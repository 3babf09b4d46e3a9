"""Carries many TCP connections over one upgraded API connection, for both swarmctl and the agent.

A frame has a kind, a stream's number and a payload. The client sends ``OPEN``, and the agent responds with
``OPENED`` or ``RESET``. Each side may be ``WINDOW`` bytes ahead of the other's ``CREDIT``, so a slow reader
stalls only its own stream. ``END`` closes one direction, and the agent's also closes the stream.

A stream that ends in any other way resets its socket, so that a partial download never looks complete.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import socket
import struct
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Self

from swarm_agent.core.system.sockets import TunnelSocket, reset_on_close
from swarm_agent.core.system.waiting import cancel_tasks

PROTOCOL = "swarm-agent-streams"
SUPPORT_HEADER = "Swarm-Forward"  # names the protocol in the response to a check
WINDOW = 2 << 20  # as OpenSSH's
MAX_PAYLOAD = 256 << 10
MAX_STREAMS = 1000
FLUSH_S = 5.0  # for the data that has preceded a reset
HEAD = struct.Struct(">BII")


class StreamFrame(enum.IntEnum):
    OPEN = 1
    OPENED = 2
    DATA = 3
    CREDIT = 4
    END = 5
    RESET = 6


class StreamBroken(ConnectionError):
    """The message names the cause."""


class MultiplexedStream:
    """One connection. Leaving its ``with`` block resets it, unless it has ended."""

    def __init__(self, multiplexer: Multiplexer, number: int) -> None:
        self._multiplexer, self._number = multiplexer, number
        self._input = bytearray()
        self._unconfirmed = 0  # bytes received since the last credit
        self._credit = WINDOW
        self._changed = asyncio.Event()
        self._is_opened = self._has_input_ended = self._is_over = False
        self._write_error: OSError | None = None
        self._failure: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self.close(str(error or ""))

    def close(self, cause: str) -> None:
        if self._multiplexer.streams.pop(self._number, None) and not (self._is_over or self._failure.done()):
            self._send(StreamFrame.RESET, cause.encode(errors="replace")[:MAX_PAYLOAD])

    def receive(self, kind: int, payload: bytes) -> None:
        """Raises StreamBroken if the other side violates the protocol."""
        if kind == StreamFrame.DATA and self._unconfirmed + len(payload) <= WINDOW:
            self._unconfirmed += len(payload)
            self._input += payload
        elif kind == StreamFrame.CREDIT:
            self._credit += int.from_bytes(payload[:4], "big")
        elif kind == StreamFrame.OPENED:
            self._is_opened = True
        elif kind == StreamFrame.END:
            self._has_input_ended = True
        elif kind != StreamFrame.RESET:
            raise StreamBroken("the other side has sent an invalid frame")
        elif not self._failure.done():
            self._failure.set_result(payload.decode(errors="replace") or "the other side has reset it")
        self._changed.set()

    async def wait_until_opened(self) -> None:
        """Raises StreamBroken."""
        await self._wait(lambda: self._is_opened)

    async def serve(self, sock: socket.socket) -> None:
        """Carry the agent's end until the server closes it. Raises OSError."""
        self._send(StreamFrame.OPENED)
        await self._carry(sock, is_client=False)

    async def attach(self, sock: socket.socket) -> None:
        """Carry the client's end until it has all output. Raises OSError."""
        await self._carry(sock, is_client=True)

    async def _carry(self, sock: socket.socket, *, is_client: bool) -> None:
        sock.setblocking(False)
        reset_on_close(sock, enabled=True)  # also if this process is killed
        sending, delivering = (
            asyncio.create_task(self._upload(sock)),
            asyncio.create_task(self._deliver(sock)),
        )
        last = delivering if is_client else sending
        pending: set[asyncio.Future[Any]] = {sending, last, self._failure}
        try:
            while not last.done():
                _, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                if self._failure.done():
                    await asyncio.wait({delivering}, timeout=FLUSH_S)
                    if not last.done():
                        raise StreamBroken(self._failure.result())
                elif sending.done():
                    sending.result()
            last.result()
        finally:
            await cancel_tasks([sending, delivering])
        self._is_over = True
        reset_on_close(sock, enabled=False)

    async def _upload(self, sock: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await self._wait(lambda: self._credit > 0)
            if not (data := await loop.sock_recv(sock, min(self._credit, MAX_PAYLOAD))):
                break
            self._credit -= len(data)
            self._send(StreamFrame.DATA, data)
            await self._multiplexer.drain()
            await asyncio.sleep(0)  # neither call has to wait
        if isinstance(sock, TunnelSocket) and sock.broken:
            raise StreamBroken("the task has reset it, or its node was lost")
        if isinstance(self._write_error, ConnectionResetError):  # the kernel reports a reset only once
            raise self._write_error
        self._send(StreamFrame.END)

    async def _deliver(self, sock: socket.socket) -> None:
        delivered = 0
        while True:
            await self._wait(lambda: bool(self._input) or self._has_input_ended)
            data, self._input = self._input, bytearray()
            if not data:
                break
            try:
                await asyncio.get_running_loop().sock_sendall(sock, data)
            except OSError as err:
                self._write_error = err
                raise
            if (delivered := delivered + len(data)) >= WINDOW // 4:
                self._send(StreamFrame.CREDIT, delivered.to_bytes(4, "big"))
                self._unconfirmed, delivered = self._unconfirmed - delivered, 0
                await self._multiplexer.drain()
        with contextlib.suppress(OSError):
            sock.shutdown(socket.SHUT_WR)

    async def _wait(self, is_ready: Callable[[], bool]) -> None:
        while not is_ready():
            if self._failure.done():
                raise StreamBroken(self._failure.result())
            self._changed.clear()
            await self._changed.wait()

    def _send(self, kind: StreamFrame, payload: bytes = b"") -> None:
        self._multiplexer.send(kind, self._number, payload)


Accept = Callable[[MultiplexedStream, bytes], Coroutine[Any, Any, None]]
"""Serves a stream that the client has opened with this request."""


class Multiplexer:
    """One side of the connection. ``read`` returns that many bytes, or raises EOFError or OSError."""

    def __init__(self, read: Callable[[int], Awaitable[bytes]], writer: asyncio.StreamWriter) -> None:
        self._read, self._writer = read, writer
        self.streams: dict[int, MultiplexedStream] = {}
        self._opened = 0
        self._serving: set[asyncio.Task[None]] = set()

    def open(self, request: bytes) -> MultiplexedStream:
        self._opened += 1
        stream = self.streams[self._opened] = MultiplexedStream(self, self._opened)
        self.send(StreamFrame.OPEN, self._opened, request)
        return stream

    def send(self, kind: StreamFrame, number: int, payload: bytes = b"") -> None:
        if not self._writer.is_closing():
            self._writer.write(HEAD.pack(kind, number, len(payload)) + payload)

    async def drain(self) -> None:
        with contextlib.suppress(OSError):  # ``run`` reports the loss
            await self._writer.drain()

    async def run(self, accept: Accept | None = None) -> str:
        """Pass frames to their streams until the connection ends, and return why. Only the agent accepts."""
        try:
            while True:
                await self._receive(accept)
        except (EOFError, OSError) as err:
            return "the manager has closed the connection" if isinstance(err, EOFError) else str(err)
        finally:
            await cancel_tasks(self._serving)

    def fail(self, cause: str) -> None:
        for stream in self.streams.values():
            stream.receive(StreamFrame.RESET, cause.encode())

    async def _receive(self, accept: Accept | None) -> None:
        kind, number, size = HEAD.unpack(await self._read(HEAD.size))
        if size > MAX_PAYLOAD:
            raise StreamBroken("the other side has sent an oversized frame")
        payload = await self._read(size)
        if number in self.streams:
            self.streams[number].receive(kind, payload)
        elif kind == StreamFrame.OPEN and accept is not None:
            await self.drain()  # otherwise a client that never reads could pile up responses
            if len(self.streams) >= MAX_STREAMS:
                self.send(StreamFrame.RESET, number, b"one command may forward %d connections" % MAX_STREAMS)
                return
            stream = self.streams[number] = MultiplexedStream(self, number)
            task = asyncio.create_task(accept(stream, payload), name="forwarded connection")
            self._serving.add(task)
            task.add_done_callback(self._serving.discard)
