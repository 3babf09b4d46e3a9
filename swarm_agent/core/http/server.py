"""HTTP/1.1 server on asyncio and h11.

The requests of a connection are served one after another. A handler returns a :class:`Response`, a :class:`Streamed`, or
:data:`HANDED_OVER` if it has used the connection itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import http
import logging
import socket
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Any, TypeVar
from urllib.parse import parse_qsl, urlsplit

import h11
import msgspec

from swarm_agent.core.http.client import IdleConnections
from swarm_agent.core.http.connection_limiter import Gate, Visitor, open_streams
from swarm_agent.core.http.hijacked_streams import StreamLedger
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import InvalidSpec, SwarmError, UserError
from swarm_agent.core.objects.limits import API_BODY, API_HEAD, API_IDLE, API_SOCKET
from swarm_agent.core.objects.notices import Notice, list_views
from swarm_agent.core.objects.remedies import get_syntax
from swarm_agent.core.objects.stored.identity_records import ClientCredential, Identity

log = logging.getLogger(__name__)

T = TypeVar("T")

CHUNK = 64 * 1024
ROWS_AT_ONCE = 200  # of a list: a few milliseconds


class Response(msgspec.Struct):
    """A complete response."""

    status: int = 200
    body: bytes = b""
    headers: tuple[tuple[str, str], ...] = ()


class Streamed(msgspec.Struct):
    """A response whose body is sent piece by piece."""

    pieces: AsyncGenerator[bytes, None]
    status: int = 200
    headers: tuple[tuple[str, str], ...] = ()


HANDED_OVER = object()
_GENERAL_CAUSES: dict[int, str] = {400: Cause.INVALID, 403: Cause.DENIED, 404: Cause.NOT_FOUND}
_STATUSES = frozenset(map(int, http.HTTPStatus))


def _encode_notice(value: object) -> str:
    if not isinstance(value, Notice):
        raise TypeError(f"Encoding objects of type {type(value).__name__} is unsupported")
    return str(value)


_json = msgspec.json.Encoder(enc_hook=_encode_notice)


def json_response(value: Any, status: int = 200) -> Response:
    """An object with typed ``Warnings`` also gets their ``Notices``, if the client reads them."""
    warnings = value.get("Warnings") if isinstance(value, dict) and "Notices" not in value else None
    if any(isinstance(one, Notice) for one in warnings or ()) and (notices := list_views(warnings or ())):
        value = {**value, "Notices": notices}
    return Response(status, _json.encode(value) + b"\n", (("Content-Type", "application/json"),))


async def json_list(rows: Sequence[T], show: Callable[[T], Any]) -> Response:
    """An array of what ``show`` makes of each row. Other work of the event loop is done in between, as many rows take long."""
    pieces = []
    for start in range(0, len(rows), ROWS_AT_ONCE):
        if start:
            await asyncio.sleep(0)
        pieces.append(_json.encode([show(row) for row in rows[start : start + ROWS_AT_ONCE]])[1:-1])
    return Response(200, b"[" + b",".join(pieces) + b"]\n", (("Content-Type", "application/json"),))


class HttpError(UserError):
    """An error response with plain text, as Docker's HTTP layer gives it."""

    code = ""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.http_status = status
        self.general_cause = _GENERAL_CAUSES.get(status, "")


def error_response(err: SwarmError) -> Response:
    """Docker's error body, and the path to the field of the spec that is refused. Errors that come from gRPC in Docker have the prefix that clients
    match on."""
    text = str(err)
    if err.code:
        text = f"rpc error: code = {err.code} desc = {text}"
    path = err.path if isinstance(err, InvalidSpec) else ""
    details = {"path": path, "cause": err.cause_code, "conflicts": err.conflicts}
    if get_syntax().reads_codes:
        details |= {"cause": err.refusal_code, "remedies": err.remedies}
    extras = {key: value for key, value in details.items() if value}
    return json_response({"message": text, **extras}, err.http_status)


class Request:
    """One request. Its body is read from ``connection`` on demand; without a connection, it is ``body``."""

    def __init__(self, head: h11.Request, connection: ClientConnection | None, body: bytes = b"") -> None:
        self.head = head
        self._connection = connection
        self._whole = body if connection is None else None
        self._is_unmeasured = self._whole is not None
        self.method = head.method.decode()
        self.target = head.target.decode("latin-1")
        try:
            split = urlsplit(self.target)
        except ValueError as err:
            raise HttpError(400, f"malformed request target {self.target[:200]!r}: {err}") from err
        self.path = split.path
        self.api_version: tuple[int, ...] = ()  # () if the path names none
        self.query: dict[str, str] = dict(parse_qsl(split.query, keep_blank_values=True))
        self.credential = connection.credential if connection is not None else None
        self.relayed_for: tuple[str, str] | None = None  # ``Order.by`` and ``account``, if it came in one
        self.client = connection.client if connection is not None else "this process"  # for people
        self.serve: Handler | None = None  # the API that has received it
        self.identity: Identity | None = None  # set once the credential is checked
        self.check_body: Callable[[bytes], None] = lambda _body: None  # raises to refuse it
        self.record_refusal: Callable[[str], Awaitable[None]] | None = None  # for those after an upgrade

    @property
    def connection(self) -> ClientConnection:
        if self._connection is None:
            raise HttpError(501, "this request needs a connection of its own, so it cannot be relayed")
        return self._connection

    @property
    def has_connection(self) -> bool:
        return self._connection is not None

    async def forward(self, method: str, target: str, body: bytes, headers: Mapping[str, str]) -> Response:
        """Serve another request as if this one's client had sent it. Raises SwarmError."""
        assert self.serve is not None
        fields = [
            (name.encode(), value.encode("latin-1")) for name, value in {"Host": "agent", **headers}.items()
        ]
        inner = Request(h11.Request(method=method, target=target, headers=fields), None, body)
        inner.client, inner.credential, inner.relayed_for = self.client, self.credential, self.relayed_for
        response: Response = await self.serve(inner)
        return response

    def header(self, name: str) -> str:
        wanted = name.lower().encode()
        return next((v.decode("latin-1") for k, v in self.head.headers if k == wanted), "")

    async def body(self, most: int = API_BODY) -> bytes:
        """The whole body; further calls return the same. More than ``most`` bytes are refused."""
        if self._whole is None:
            self._whole = await self._read_body(most)
        elif self._is_unmeasured and len(self._whole) > most:
            raise HttpError(413, f"request body is larger than {most >> 20} MiB")
        self._is_unmeasured = False
        self.check_body(self._whole)
        return self._whole

    async def parse_body(self, parse: Callable[[bytes], T], most: int = API_BODY) -> T:
        """Apply a pure function to the body, in a thread if the body is large."""
        body = await self.body(most)
        return parse(body) if len(body) <= CHUNK else await asyncio.to_thread(parse, body)

    async def body_pieces(self) -> AsyncIterator[bytes]:
        """The body as it arrives, or at once if :meth:`body` was called before."""
        if self._whole is not None:
            yield self._whole
            return
        async for piece in self.connection.request_body():
            yield piece

    async def _read_body(self, most: int) -> bytes:
        pieces, size = [], 0
        async for piece in self.connection.request_body():
            size += len(piece)
            if size > most:
                raise HttpError(413, f"request body is larger than {most >> 20} MiB")
            pieces.append(piece)
        return b"".join(pieces)


Handler = Callable[[Request], Awaitable[Any]]


class ClientConnection:
    """One client connection. ``client``: who it is, for the log."""

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        client: str,
        streams: StreamLedger,
        engines: IdleConnections,
    ) -> None:
        self.client = client
        self.credential: ClientCredential | None = None  # None: an admin without an identity
        self.streams = streams
        self.engines = engines
        self.relayed: asyncio.Event | None = None  # behind a TLS tunnel: set once that has sent all output
        self.reader = reader
        self.writer = writer
        self.http = h11.Connection(h11.SERVER, max_incomplete_event_size=API_HEAD)

    def is_reusable(self) -> bool:
        """Return whether the exchange is complete, and another request may follow."""
        return self.http.our_state is h11.DONE and self.http.their_state is h11.DONE

    async def finish_output(self) -> None:
        """Wait until the output has also left the TLS tunnel, if there is one. Nothing may be sent later."""
        if self.relayed is not None and not self.writer.is_closing():
            self.writer.write_eof()
            await self.relayed.wait()

    async def next_event(self) -> Any:
        while True:
            event = self.http.next_event()
            if event is not h11.NEED_DATA:
                return event
            if self.http.they_are_waiting_for_100_continue:
                await self.send(h11.InformationalResponse(status_code=100, headers=[]))
            self.http.receive_data(await self.reader.read(CHUNK))

    async def request_body(self) -> AsyncIterator[bytes]:
        while self.http.their_state is h11.SEND_BODY:
            event = await self.next_event()
            if isinstance(event, h11.Data):
                yield bytes(event.data)
            elif isinstance(event, h11.EndOfMessage):
                return
            else:
                raise h11.RemoteProtocolError("the client closed the connection early")

    async def send(self, *events: h11.Event) -> None:
        if data := b"".join([self.http.send(event) or b"" for event in events]):
            self.writer.write(data)
        await self.writer.drain()

    async def gone(self) -> None:
        """Return when the client has closed its side."""
        while True:
            data = await self.reader.read(CHUNK)
            if not data:
                return
            self.http.receive_data(data)


def _head(status: int, headers: list[tuple[str, str]]) -> h11.Response:
    """The head of a response, with the reason phrase, which some clients show."""
    reason = http.HTTPStatus(status).phrase if status in _STATUSES else ""
    return h11.Response(status_code=status, headers=headers, reason=reason.encode())


class HttpServer:
    """Serves a unix socket, and connections that others accept.

    ``headers``: added to each response, unless the handler uses the connection itself.
    """

    def __init__(
        self,
        handler: Handler,
        streams: StreamLedger | None = None,
        headers: Sequence[tuple[str, str]] = (),
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._tls = tls
        self._headers = headers
        self._streams = streams or StreamLedger()
        self._engines = IdleConnections()
        self._handler = handler
        self._gate = Gate("api socket", self.serve, API_SOCKET)
        self._idle: dict[asyncio.StreamWriter, None] = {}  # between two requests, idle for longest first

    def listen(self, listener: socket.socket) -> None:
        """Accept connections on ``listener``, which this server owns from now on."""
        self._gate.listen(listener)

    async def stop(self) -> None:
        await self._gate.close()
        self._engines.close()

    async def serve(
        self,
        sock: socket.socket,
        visitor: Visitor,
        client: str = "",
        relayed: asyncio.Event | None = None,
        credential: ClientCredential | None = None,
    ) -> None:
        """Answer the requests of one connection, until it ends. ``client``: who it is, if more is known than where it comes from."""
        reader, writer = await open_streams(sock, self._tls, API_HEAD)
        connection = ClientConnection(reader, writer, client or visitor.source, self._streams, self._engines)
        connection.relayed, connection.credential = relayed, credential
        try:
            first = await connection.next_event()
            visitor.proved()
            while await self._one(connection, first):
                connection.http.start_next_cycle()
                first = await self._next_request(connection)
        except h11.RemoteProtocolError as err:
            log.debug("client connection ended: %s", err)
            await self._refuse(connection, err)
        except (OSError, h11.ProtocolError, EOFError) as err:
            log.debug("client connection ended: %s", err)
        except asyncio.CancelledError:
            pass
        finally:
            writer.close()

    async def _next_request(self, connection: ClientConnection) -> Any:
        """Wait for the next request. An idle connection stays open as long as there are not too many of them."""
        self._idle[connection.writer] = None
        if len(self._idle) > API_IDLE:
            oldest = next(iter(self._idle))
            del self._idle[oldest]
            oldest.close()
        try:
            return await connection.next_event()
        finally:
            self._idle.pop(connection.writer, None)

    async def _refuse(self, connection: ClientConnection, err: h11.RemoteProtocolError) -> None:
        """Report what is wrong with the request, if the response has not begun yet."""
        if connection.http.our_state not in (h11.IDLE, h11.SEND_RESPONSE):
            return
        body = f"400 Bad Request: {err}".encode()
        headers = [
            ("Content-Type", "text/plain"),
            ("Connection", "close"),
            ("Content-Length", str(len(body))),
        ]
        with contextlib.suppress(OSError, h11.ProtocolError):
            await connection.send(
                _head(err.error_status_hint, headers), h11.Data(data=body), h11.EndOfMessage()
            )

    async def _one(self, connection: ClientConnection, event: Any) -> bool:
        """Serve one request. Returns whether another one may follow."""
        if not isinstance(event, h11.Request):
            return False
        try:
            request = Request(event, connection)
            answer = await self._handler(request)
        except SwarmError as err:
            answer = error_response(err)
        except (OSError, h11.ProtocolError):
            raise
        except Exception as err:  # a bug must not close the connection without a response
            log.exception("%s %s", event.method, event.target)
            answer = json_response({"message": f"internal error: {err!r}"}, 500)
        if answer is HANDED_OVER:
            return connection.is_reusable()
        async for _ in connection.request_body():
            pass
        if isinstance(answer, Streamed):
            await self._send_stream(connection, event, answer)
        else:
            await self._send_whole(connection, event, answer)
        return connection.is_reusable()

    async def _send_whole(self, connection: ClientConnection, request: h11.Request, answer: Response) -> None:
        headers = [*answer.headers, *self._headers, ("Content-Length", str(len(answer.body)))]
        events: list[h11.Event] = [_head(answer.status, headers)]
        if answer.body and request.method != b"HEAD":
            events.append(h11.Data(data=answer.body))
        await connection.send(*events, h11.EndOfMessage())

    async def _send_stream(
        self, connection: ClientConnection, request: h11.Request, answer: Streamed
    ) -> None:
        """Send pieces as they are produced, until the source ends or the client disconnects. The source is closed in any case."""
        try:
            await self._send_pieces(connection, request, answer)
        finally:
            await answer.pieces.aclose()

    async def _send_pieces(
        self, connection: ClientConnection, request: h11.Request, answer: Streamed
    ) -> None:
        await connection.send(_head(answer.status, [*answer.headers, *self._headers]))
        gone = asyncio.create_task(connection.gone())
        source = asyncio.create_task(self._pump(connection, answer.pieces))
        try:
            await asyncio.wait({gone, source}, return_when=asyncio.FIRST_COMPLETED)
            if source.done():
                source.result()
                gone.cancel()
                await asyncio.gather(gone, return_exceptions=True)
                await connection.send(h11.EndOfMessage())
            else:
                log.debug("client of %s went away", request.target)
        finally:
            gone.cancel()
            source.cancel()
            await asyncio.gather(gone, source, return_exceptions=True)

    async def _pump(self, connection: ClientConnection, pieces: AsyncIterator[bytes]) -> None:
        async for piece in pieces:
            if piece:
                await connection.send(h11.Data(data=piece))
