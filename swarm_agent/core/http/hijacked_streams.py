"""Proxies the raw streams of exec and attach, and records which of them were interrupted.

Such a stream has no end marker. When the proxy dies, the docker CLI takes the EOF for the end of the output
and exits with the code from a second call: exec inspect, or container wait. That call has to fail.

So each stream has a file, locked by the proxying process and removed once all output is delivered. A file
without a lock belongs to an interrupted stream. The agent and ``swarm-agent-net`` share the directory.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import logging
import os
import re
import socket
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import BinaryIO
from urllib.parse import parse_qs, urlsplit

import h11

from swarm_agent.core.system.sockets import read_batches

log = logging.getLogger(__name__)

INTERRUPTED = (
    "the connection to the command was interrupted, because swarm-agent stopped or lost the task's node. "
    "Its input and output may be incomplete, and it may still be running"
)
CHUNK = 1 << 20
POLL_S = 0.02
EXIT_S = 0.5  # a dying process may close its sockets before it releases its locks
RETENTION_S = 7 * 24 * 3600

_CALL = re.compile(r"/(exec|runs|containers)/([\w.-]{1,200})/(start|json|attach|wait)\Z", re.ASCII)


def _derive_name(request: h11.Request, kind: str, verb: str) -> str:
    """Return the file name of the stream that the request concerns, or "" if it is another call."""
    match = _CALL.search(request.target.decode("latin-1").partition("?")[0])
    if match is None or (match[1], match[3]) != (kind, verb):
        return ""
    # Other clients may wait for a container before they read its output, and would deadlock.
    if kind == "containers" and not dict(request.headers).get(b"user-agent", b"").startswith(
        b"Docker-Client/"
    ):
        return ""
    return f"{kind}-{match[2]}"


def _is_locked(file: BinaryIO) -> bool:
    try:
        fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    return False


def _is_complete(file: BinaryIO) -> bool:
    return os.fstat(file.fileno()).st_size > 0


def _is_same(one: BinaryIO | None, other: BinaryIO | None) -> bool:
    return one is not None and other is not None and os.path.sameopenfile(one.fileno(), other.fileno())


class StreamLedger:
    """The streams that are served at ``api_socket``. Without a socket, nothing is recorded."""

    def __init__(self, api_socket: str = "") -> None:
        self._folder = Path(f"{api_socket}.streams") if api_socket else None
        self._own: set[str] = set()
        self._pruned = False

    @contextlib.contextmanager
    def track(self, request: h11.Request) -> Iterator[Callable[[], None]]:
        """Record the request's stream as interrupted, unless the yielded function is called."""
        name = _derive_name(request, "exec", "start") or _derive_name(request, "containers", "attach")
        name = name or _derive_name(request, "runs", "attach")
        file = self._create(name)
        if file is None:
            yield lambda: None
            return

        def complete() -> None:
            with contextlib.suppress(OSError):
                file.truncate(1)  # for those who have it open
            with contextlib.suppress(OSError):
                path = Path(file.name).with_name(name)
                if os.path.samestat(path.stat(), os.fstat(file.fileno())):  # else a later attach owns it
                    path.unlink()

        self._own.add(name)
        try:
            yield complete
        finally:
            self._own.discard(name)
            file.close()

    async def is_interrupted(self, request: h11.Request) -> bool:
        """Whether the request inspects an exec or a one-off task whose stream was interrupted."""
        name = _derive_name(request, "exec", "json") or _derive_name(request, "runs", "json")
        with self._open("" if name in self._own else name) as file:
            if file is None:
                return False
            if _is_locked(file):
                await asyncio.sleep(EXIT_S)
            return not _is_locked(file) and not _is_complete(file)

    @contextlib.contextmanager
    def guard_exit_code(self, request: h11.Request) -> Iterator[Callable[[], Awaitable[None]]]:
        """Yield a function to await before the response's body is sent.

        For a container wait, it returns once the client has the container's output, and raises
        ``ConnectionAbortedError`` if that was interrupted.
        """
        name = _derive_name(request, "containers", "wait")

        async def wait_for_output() -> None:
            if not name:
                return
            condition = parse_qs(urlsplit(request.target.decode("latin-1")).query).get("condition")
            with self._open(name) as later:
                # `run` and `start` attach before they wait, `attach` afterwards, and `wait` never.
                if condition in (["next-exit"], ["removed"]):
                    await _wait_until_complete(earlier)
                elif not _is_same(earlier, later):
                    await _wait_until_complete(later)

        with self._open(name) as earlier:
            yield wait_for_output

    def _open(self, name: str) -> contextlib.AbstractContextManager[BinaryIO | None]:
        if name and self._folder is not None:
            with contextlib.suppress(FileNotFoundError):
                return (self._folder / name).open("rb")
        return contextlib.nullcontext()

    def _create(self, name: str) -> BinaryIO | None:
        if not name or self._folder is None:
            return None
        try:
            with contextlib.ExitStack() as stack:
                self._folder.mkdir(mode=0o700, exist_ok=True)
                self._prune(self._folder)
                temporary = self._folder / f".{os.getpid()}"
                file = stack.enter_context(temporary.open("wb"))
                fcntl.flock(file, fcntl.LOCK_EX)
                temporary.replace(self._folder / name)
                stack.pop_all()
        except OSError as err:  # exec is needed to repair a host, so it goes ahead
            log.warning("cannot record a stream, so its interruption would go unnoticed: %s", err)
            return None
        return file

    def _prune(self, folder: Path) -> None:
        if self._pruned:
            return
        self._pruned = True
        for path in folder.iterdir():
            with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                if time.time() - path.stat().st_mtime > RETENTION_S and not _is_locked(file):
                    path.unlink()


async def _wait_until_complete(file: BinaryIO | None) -> None:
    while file is not None:
        locked = _is_locked(file)
        if _is_complete(file):
            return
        if not locked:
            raise ConnectionAbortedError(INTERRUPTED)
        await asyncio.sleep(POLL_S)


async def detach_socket(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> tuple[socket.socket, bytes]:
    """Close the streams, and return their socket and what they had received.

    Streams discard unread output when the engine closes a connection without having read all input.
    """
    sock: socket.socket = writer.get_extra_info("socket").dup()
    try:
        writer.close()
        return sock, await reader.read()
    except BaseException:
        sock.close()
        raise


async def splice(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, engine: socket.socket, first: bytes
) -> None:
    """Send ``first`` to the engine, then copy bytes between it and a client in both directions.

    Returns when all output has left this process, or the client has disconnected. Closes nothing.
    """
    sending = asyncio.create_task(_send_input(reader, engine, first))
    try:
        writer.transport.set_write_buffer_limits(0)
        with contextlib.suppress(ConnectionError):
            await writer.drain()
            async for data in read_batches(engine, CHUNK):
                writer.write(data)
                await writer.drain()
    finally:
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)


async def _send_input(reader: asyncio.StreamReader, engine: socket.socket, data: bytes) -> None:
    loop = asyncio.get_running_loop()
    while True:
        await loop.sock_sendall(engine, data)
        try:
            data = await reader.read(CHUNK)
        except ConnectionError:  # the client was killed, and the stream may stay idle forever
            engine.shutdown(socket.SHUT_RDWR)
            return
        if not data:
            engine.shutdown(socket.SHUT_WR)
            return
