"""Answers at the API's socket while the agent is away, so that containers stay manageable. Runs in ``swarm-agent-net``.

The agent hands its listening socket over at :data:`MEETING_POINT` and keeps that connection open for as long as it serves. When it ends, the stand-in accepts
clients itself. Calls about containers, images and volumes go to the engine. Calls about the swarm wait for an agent that restarts; they never reach the engine, which
would make a swarm of its own. The socket outlives the agent, because containers mount it. ``swarm_agent/core/api/api_socket.py`` is the agent's half.

Messages between the two, on a socket that keeps their boundaries: :class:`Offer` as JSON, with the listening socket if there is one; the answer is ``kept``, with
the listening socket of the agent before if the offer had none.

Standard library and h11 only, as all of ``swarm-agent-net``.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import json
import logging
import os
import re
import socket
import time
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote, unquote, urlsplit

import h11

from swarm_agent.core.http.hijacked_streams import INTERRUPTED, StreamLedger, detach_socket, splice
from swarm_agent.core.http.http_connection import ServerConnection
from swarm_agent.core.system import service_manager
from swarm_agent.core.system.waiting import cancel_tasks, wait_for_event

log = logging.getLogger(__name__)

MEETING_POINT: Final = "agent.sock"
"""The name of the socket in the folder of ``network.state_files``."""
KEPT: Final = b"kept"
AWAY_HEADER: Final = "Swarm-Agent"
_AWAY: Final = (
    "swarm-agent is not running on this host, so requests about the swarm fail. Containers keep running, "
    "and requests about them still work. See why with 'journalctl -u swarm-agent', and start it with "
    "'systemctl start swarm-agent'"
)
BACK_SOON_S = 20.0
"""For so long after it went, calls wait for the agent. One that goes again within this time was not really back."""
RECONNECT_S = 2.0  # longer than a running agent takes to find this process after its restart
MOST = 100  # clients at a time that have not got through to anybody; others wait
MAX_HEAD = 1 << 20  # it may hold credentials and filters
HEAD_S = 30.0
CHUNK = 1 << 16
REST_S = 0.1  # while there is no descriptor for another client


class Offer(NamedTuple):
    """What the agent says when it starts: where its API is served, and where its engine's."""

    path: str
    engine: str


class Whose(enum.Enum):
    AGENT = "agent"
    EITHER = "either"  # the agent's, but the engine can answer in its place
    ENGINE = "engine"


_VERSION: Final = re.compile(r"\A/v[0-9.]+(?=/)")
_AGENTS: Final = re.compile(
    r"/(?:swarm|nodes|services|tasks|secrets|configs|swarm-agent|info)(?:/.*)?|/networks/prune"
    r"|/distribution/(?i:swarm\.internal)/.*"
)
_EITHERS: Final = re.compile(r"/networks(?:/.*)?|/containers/create|/events")
_HOP_HEADERS: Final = (b"connection", b"upgrade", b"http2-settings")
_TAKES_OVER: Final = re.compile(r"/containers/[^/]+/attach|/exec/[^/]+/start|/session|/grpc")
"""Calls that may make their connection a stream of their own."""


def path_of(target: str) -> str:
    """The path in a request line, without the version of the API; "" if there is none, which the engine refuses."""
    try:
        return _VERSION.sub("", unquote(urlsplit(target).path), count=1)
    except ValueError:
        return ""


def whose(path: str) -> Whose:
    """Who answers a call."""
    if _AGENTS.fullmatch(path):
        return Whose.AGENT
    return Whose.EITHER if _EITHERS.fullmatch(path) else Whose.ENGINE


def identity(path: str) -> str:
    """Tells the socket at a path from those that were there before; "" if there is none."""
    try:
        found = Path(path).stat()
    except OSError:
        return ""
    return f"{found.st_dev}-{found.st_ino}"


class StandIn:
    """See the module. ``folder``: where the agent finds it."""

    def __init__(self, folder: Path) -> None:
        self._meeting_point = folder / MEETING_POINT
        self._meetings: socket.socket | None = None
        self._agent: socket.socket | None = None  # the connection of the one that serves
        self._offer = Offer("", "")
        self._identity = ""
        self._listener: socket.socket | None = None
        self._stored_as = ""  # the listener's name in systemd's descriptor store
        self._accepts = False
        self._back = asyncio.Event()
        self._came = self._went = float("-inf")  # monotonic
        self._serving: set[asyncio.Task[None]] = set()
        self._asking: set[asyncio.Task[None]] = set()  # those of them that have not got through yet

    def start(self) -> None:
        if self._listen():
            self._restore()

    def renew(self) -> None:
        """Bind the meeting point again if it was deleted, as on a host that has lost its state."""
        path = self._meeting_point
        if self._meetings is not None and not identity(str(path)) and os.access(path.parent, os.W_OK):
            asyncio.get_running_loop().remove_reader(self._meetings)
            self._meetings.close()
            self._listen()

    def _listen(self) -> bool:
        self._meetings = meetings = socket.socket(
            socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK
        )
        try:
            self._meeting_point.unlink(missing_ok=True)
            meetings.bind(str(self._meeting_point))
            self._meeting_point.chmod(0o600)
            meetings.listen(8)
        except OSError as error:  # containers have to start all the same
            log.error(f"cannot start the fallback proxy at {self._meeting_point}: {error}")
            return False
        asyncio.get_running_loop().add_reader(meetings, self._meet)
        return True

    def _restore(self) -> None:
        """Take the listening socket that systemd kept during a restart of this process."""
        for name, listener in service_manager.kept().items():
            stored_identity, _, engine = name.partition(",")
            path = listener.getsockname()
            if stored_identity != identity(path):
                listener.close()
                service_manager.forget(name)
                continue
            listener.setblocking(False)
            self._listener, self._identity, self._stored_as = listener, stored_identity, name
            self._offer = Offer(path, unquote(engine))
            self._went = time.monotonic()
            # An agent that is running reconnects first, and keeps its clients.
            asyncio.get_running_loop().call_later(RECONNECT_S, self._reconsider)

    def _store(self, listener: socket.socket) -> None:
        name = f"{self._identity},{quote(self._offer.engine)}"
        if name != self._stored_as:
            if self._stored_as:
                service_manager.forget(self._stored_as)
            service_manager.keep(name, listener)
            self._stored_as = name

    async def close(self) -> None:
        loop = asyncio.get_running_loop()
        self._set_accepting(accepts=False)
        self._forget()
        for sock in (self._meetings, self._agent):
            if sock is not None:
                loop.remove_reader(sock)
                sock.close()
        await cancel_tasks(self._serving)

    # --- the agent ----------------------------------------------------------------------------------------------------------
    def _meet(self) -> None:
        assert self._meetings is not None
        with contextlib.suppress(OSError):
            agent, _ = self._meetings.accept()
            agent.setblocking(False)
            asyncio.get_running_loop().add_reader(agent, self._hear, agent)

    def _hear(self, agent: socket.socket) -> None:
        try:
            said, descriptors, _, _ = socket.recv_fds(agent, 4096, 1)
        except BlockingIOError:
            return
        except OSError:
            said, descriptors = b"", []
        if not said:
            self._part(agent)
        else:
            offer = json.loads(said)
            self._take(agent, Offer(offer["path"], offer["engine"]), descriptors)

    def _take(self, agent: socket.socket, offer: Offer, descriptors: list[int]) -> None:
        """Take over the listening socket, or give it back to an agent that has none yet."""
        if agent is not self._agent:
            self._came = time.monotonic()
        self._agent = agent
        self._set_accepting(accepts=False)
        if descriptors:
            self._forget()
            self._listener = socket.socket(fileno=descriptors[0])
            self._listener.setblocking(False)
            self._offer, self._identity = offer, identity(offer.path)
            self._store(self._listener)
        elif offer.path != self._offer.path or identity(offer.path) != self._identity:
            self._forget()  # somebody took it away, or put another one there
        self._offer = offer
        with contextlib.suppress(OSError):
            mine = [self._listener.fileno()] if self._listener is not None and not descriptors else []
            socket.send_fds(agent, [KEPT], mine)
        if self._listener is not None:
            self._back.set()

    def _forget(self) -> None:
        if self._listener is not None:
            self._listener.close()
            self._listener = None

    def _part(self, agent: socket.socket) -> None:
        asyncio.get_running_loop().remove_reader(agent)
        agent.close()
        if agent is not self._agent:
            return  # its successor is there already
        self._agent = None
        now = time.monotonic()
        if now - self._came > BACK_SOON_S or self._went == float("-inf"):
            self._went = now
        log.info("the agent is unavailable: forwarding container requests to the engine")
        self._back.clear()
        self._reconsider()

    # --- its clients --------------------------------------------------------------------------------------------------------
    def _set_accepting(self, *, accepts: bool) -> None:
        """Accept clients, or leave them to the agent, which has the same listening socket."""
        loop = asyncio.get_running_loop()
        if self._listener is None or accepts == self._accepts:
            return
        self._accepts = accepts
        if accepts:
            loop.add_reader(self._listener, self._accept)
        else:
            loop.remove_reader(self._listener)

    def _accept(self) -> None:
        assert self._listener is not None
        try:
            client, _ = self._listener.accept()
        except BlockingIOError:  # somebody else was faster
            return
        except OSError as error:  # no descriptor is left
            log.warning(f"cannot accept clients of the API for the moment: {error}")
            self._set_accepting(accepts=False)
            asyncio.get_running_loop().call_later(REST_S, self._reconsider)
            return
        client.setblocking(False)
        task = asyncio.get_running_loop().create_task(self._serve(client))
        self._serving.add(task)
        self._asking.add(task)
        task.add_done_callback(self._serving.discard)
        task.add_done_callback(self._got_through)
        if len(self._asking) >= MOST:
            self._set_accepting(accepts=False)

    def _got_through(self, task: asyncio.Task[None] | None) -> None:
        if task is not None:
            self._asking.discard(task)
        self._reconsider()

    def _reconsider(self) -> None:
        """Accept clients, unless the agent does or there are too many."""
        if self._agent is None and len(self._asking) < MOST:
            self._set_accepting(accepts=True)

    async def _serve(self, client: socket.socket) -> None:
        reader, writer = await asyncio.open_unix_connection(sock=client)
        connection = ServerConnection(reader, writer, MAX_HEAD)
        try:
            async with asyncio.timeout(HEAD_S):
                request = await connection.read_head()
            head = bytes(connection.received)
            path = path_of(request.target.decode())
            who = whose(path)
            is_back = who is not Whose.ENGINE and await self._agent_is_back()
            self._got_through(asyncio.current_task())
            if is_back:
                await self._carry(connection, self._offer.path, head, request)
            elif who is Whose.AGENT:
                # our own clients treat it as if nobody answered
                await _refuse(connection, _AWAY, (AWAY_HEADER, "away"))
            elif await StreamLedger(self._offer.path).is_interrupted(request):
                await _refuse(connection, INTERRUPTED, status=502)
            else:
                if not _TAKES_OVER.fullmatch(path):
                    head = _for_one_call(request) + connection.unparsed
                carrying = self._carry(connection, self._offer.engine, head, request)
                await (self._until_back(carrying) if path == "/events" else carrying)
        except h11.ProtocolError:  # its text may quote a header with credentials
            log.debug("a client sent an invalid request")
        except (OSError, EOFError) as error:  # TimeoutError is an OSError
            log.debug(f"a client's connection ended: {error!r}")
        finally:
            writer.close()

    async def _agent_is_back(self) -> bool:
        left = self._went + BACK_SOON_S - time.monotonic()
        if left > 0:
            await wait_for_event(self._back, left)
        return self._back.is_set()

    async def _until_back(self, carrying: Coroutine[None, None, None]) -> None:
        """For a stream of which the engine has only a part: its client asks again when the agent is back."""
        tasks = asyncio.create_task(carrying), asyncio.create_task(self._back.wait())
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel_tasks(tasks)

    async def _carry(
        self, connection: ServerConnection, path: str, head: bytes, request: h11.Request
    ) -> None:
        """Send the request on to the socket at ``path``, with all that follows in both directions, until the answer ends."""
        try:
            there, onward = await asyncio.open_unix_connection(path)
        except OSError as error:
            await _refuse(
                connection,
                f"cannot connect to {path}: {error.strerror}. Is the Docker Engine running (systemctl "
                "status docker)?",
            )
            return
        streams, call = StreamLedger(self._offer.path), path_of(request.target.decode())
        if _TAKES_OVER.fullmatch(call):
            sock, _ = await detach_socket(there, onward)
            with sock, streams.track(request) as complete:
                await splice(connection.reader, connection.writer, sock, head)
                complete()
            return
        try:
            onward.write(head)
            up = asyncio.create_task(_copy(connection.reader, onward))
            up.add_done_callback(lambda done: _ended(done, onward))
            try:
                if call.endswith("/wait"):
                    with streams.guard_exit_code(request) as before_body:
                        await _begin_response(there, connection.writer, before_body)
                await _copy(there, connection.writer)
            finally:
                up.cancel()
                await asyncio.gather(up, return_exceptions=True)
        finally:
            onward.close()


async def _begin_response(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, before_body: Callable[[], Awaitable[None]]
) -> None:
    writer.write(await reader.readuntil(b"\r\n\r\n"))
    data = await reader.read(CHUNK)
    await before_body()
    writer.write(data)


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(CHUNK):
        writer.write(data)
        await writer.drain()
    writer.write_eof()


def _ended(up: asyncio.Task[None], onward: asyncio.StreamWriter) -> None:
    """A client that was killed may have left a stream that would never say anything more."""
    if not up.cancelled() and up.exception() is not None:
        onward.close()


def _for_one_call(request: h11.Request) -> bytes:
    """The request's head, changed so that the engine closes afterwards: the next call may be the agent's."""
    # Not encoded by h11, which sends only HTTP/1.1: the response has to suit the client's version.
    lines = [
        b"%s %s HTTP/%s" % (request.method, request.target, request.http_version),
        *(b"%s: %s" % field for field in request.headers.raw_items() if field[0].lower() not in _HOP_HEADERS),
    ]
    return b"\r\n".join([*lines, b"Connection: close", b"", b""])


async def _refuse(
    connection: ServerConnection, message: str, *headers: tuple[str, str], status: int = 503
) -> None:
    body = json.dumps({"message": message}).encode() + b"\n"
    await connection.respond(status, "application/json", body, headers)
