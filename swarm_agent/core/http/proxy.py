"""Passes every call that is not for the swarm to the local engine, byte for byte.

Heads are parsed once and forwarded, bodies are streamed in both directions. After a 101, or a response for which the engine hijacks the
connection, raw bytes are copied in both directions, with half-close.

Only a GET for a list or an object keeps both connections open. Every other call has its own connection to the
engine, so a write is never repeated.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Awaitable, Callable

import h11

from swarm_agent.core.http.client import EngineConnection, EngineUnreachable
from swarm_agent.core.http.hijacked_streams import INTERRUPTED, detach_socket, splice
from swarm_agent.core.http.server import CHUNK, HANDED_OVER, HttpError, Request

HOP_HEADERS = frozenset((b"connection", b"content-length", b"transfer-encoding", b"upgrade"))
"""Headers about one connection. They are left out when a complete response is passed on."""
_HIJACKED = (b"application/vnd.docker.raw-stream", b"application/vnd.docker.multiplexed-stream")
_DOCUMENT = re.compile(r".*/json|(/v[0-9.]+)?/(version|networks|volumes)(/[^/]+)?")  # these always end
_BODY_HEADERS = frozenset((b"content-length", b"transfer-encoding", b"upgrade"))


async def pass_through(request: Request, socket_path: str) -> object:
    """Let the engine answer the request, on the client's connection."""
    if not _reads_document(request):
        return await pass_to(await EngineConnection.open(socket_path), request, request.head.target)
    client = request.connection
    if await client.streams.is_interrupted(request.head):
        raise HttpError(502, INTERRUPTED)
    async for _ in client.request_body():  # only its end
        pass
    engine, response = await _get(request, socket_path)
    try:
        await _send_document(request, engine, response)
    except EngineUnreachable:
        if client.http.our_state is h11.SEND_RESPONSE:
            raise
        client.writer.transport.abort()  # with a clean close, an incomplete response could look complete
    finally:
        client.engines.release(socket_path, engine)
    return HANDED_OVER


def _reads_document(request: Request) -> bool:
    if request.method != "GET" or not _DOCUMENT.fullmatch(request.path):
        return False
    return _BODY_HEADERS.isdisjoint(name.lower() for name, _ in request.head.headers.raw_items())


def _list_headers(request: Request) -> list[tuple[bytes, bytes]]:
    """Return the request's headers for the engine, without ``Connection``."""
    headers = request.head.headers.raw_items()
    return [*((k, v) for k, v in headers if k.lower() not in (b"host", b"connection")), (b"Host", b"docker")]


async def _get(request: Request, socket_path: str) -> tuple[EngineConnection, h11.Response]:
    """Send a GET and return the response's head. If a kept connection fails, try a new one once."""
    head = h11.Request(method=b"GET", target=request.head.target, headers=_list_headers(request))
    if kept := request.connection.engines.take(socket_path):
        with contextlib.suppress(EngineUnreachable):
            return kept, await _exchange_heads(kept, head)
    engine = await EngineConnection.open(socket_path)
    return engine, await _exchange_heads(engine, head)


async def _exchange_heads(engine: EngineConnection, head: h11.Request) -> h11.Response:
    """Return the response's head, or close the connection and raise."""
    try:
        await engine.send(head, h11.EndOfMessage())
        return await engine.response()
    except BaseException as err:
        engine.close()
        if isinstance(err, OSError):
            raise EngineUnreachable(f"lost the connection to the Docker Engine: {err}") from err
        raise


async def _send_document(request: Request, engine: EngineConnection, response: h11.Response) -> None:
    """Forward a response, with one write for all that has arrived together."""
    if response.http_version != b"1.1":  # h11 sends no other
        response = h11.Response(
            status_code=response.status_code, headers=response.headers, reason=response.reason
        )
    events: list[h11.Event] = [response]
    while not isinstance(events[-1], h11.EndOfMessage):
        event = engine.poll_event()
        if event is h11.NEED_DATA:
            await request.connection.send(*events)
            events, event = [], await engine.next_event()
        assert isinstance(event, h11.Data | h11.EndOfMessage)
        events.append(event)
    await request.connection.send(*events)


async def pass_to(
    engine: EngineConnection, request: Request, target: bytes, extra: tuple[tuple[str, str], ...] = ()
) -> object:
    """Pass one call on, and close both connections. ``extra`` headers replace the engine's."""
    client = request.connection
    try:
        if await client.streams.is_interrupted(request.head):
            raise HttpError(502, INTERRUPTED)
        upgrade = bool(request.header("upgrade"))
        headers = [*_list_headers(request), (b"Connection", b"Upgrade" if upgrade else b"close")]
        await engine.send(h11.Request(method=request.head.method, target=target, headers=headers))
        if upgrade:
            await _send_body(request, engine)  # small: parameters of the stream that follows
            with client.streams.track(request.head) as complete:
                await _upgraded(request, engine)
                if not engine.is_broken():
                    await client.finish_output()
                    complete()
            return HANDED_OVER
        sending = asyncio.create_task(_send_body(request, engine))
        try:
            await _send_answer(request, engine, extra, sending)
        finally:
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)
    except EngineUnreachable:
        if client.http.our_state is h11.SEND_RESPONSE:
            raise  # the response has not begun, so the client can still get an error
        client.writer.transport.abort()  # with a clean close, an incomplete response would look complete
    finally:
        engine.close()
    client.writer.close()
    return HANDED_OVER


async def _send_body(request: Request, engine: EngineConnection) -> bool:
    """Returns whether the engine has taken all of it; if not, its response still counts. Raises when the client breaks off."""
    async for piece in request.body_pieces():
        if not await _taken(engine, h11.Data(data=piece)):
            return False
    return await _taken(engine, h11.EndOfMessage())


async def _taken(engine: EngineConnection, event: h11.Event) -> bool:
    try:
        await engine.send(event)
    except OSError:
        return False
    return True


async def _send_answer(
    request: Request,
    engine: EngineConnection,
    extra: tuple[tuple[str, str], ...],
    sending: asyncio.Task[bool],
) -> None:
    """Forward head and body, each piece as soon as it arrives."""
    response = await _response(engine, sending)
    client = request.connection
    headers = [
        (k, v) for k, v in response.headers.raw_items() if k.lower() not in (b"connection", b"keep-alive")
    ]
    ours = {k.lower().encode() for k, _ in extra}
    headers = [(k, v) for k, v in headers if k.lower() not in ours]
    headers += [(k.encode(), v.encode()) for k, v in extra]
    headers.append((b"Connection", b"close"))
    with client.streams.guard_exit_code(request.head) as before_body:
        await client.send(
            h11.Response(status_code=response.status_code, reason=response.reason, headers=headers)
        )
        await _pass_body(request, engine, sending, before_body)


async def _response(engine: EngineConnection, sending: asyncio.Task[bool]) -> h11.Response:
    """The head of the response. Raises when the client breaks off its request, for the rest of which the engine would wait."""
    receiving = asyncio.create_task(engine.response())
    try:
        await asyncio.wait({receiving, sending}, return_when=asyncio.FIRST_COMPLETED)
        if not receiving.done():
            sending.result()
        return await receiving
    finally:
        receiving.cancel()


async def _pass_body(
    request: Request,
    engine: EngineConnection,
    sending: asyncio.Task[bool] | None,
    before_body: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Forward the body until the engine's response ends or the client disconnects."""
    gone = asyncio.create_task(_client_gone(request, sending))
    copying = asyncio.create_task(_copy_body(request, engine, before_body))
    try:
        await asyncio.wait({gone, copying}, return_when=asyncio.FIRST_COMPLETED)
        if copying.done():
            copying.result()
    finally:
        gone.cancel()
        copying.cancel()
        await asyncio.gather(gone, copying, return_exceptions=True)


async def _copy_body(
    request: Request, engine: EngineConnection, before_body: Callable[[], Awaitable[None]] | None
) -> None:
    async for piece in engine.body():
        if before_body is not None:
            await before_body()
        if request.method != "HEAD" and piece:
            await request.connection.send(h11.Data(data=piece))
    await request.connection.send(h11.EndOfMessage())


async def _client_gone(request: Request, sending: asyncio.Task[bool] | None) -> None:
    """Return when the client has disconnected, so that an endless response can be stopped."""
    if sending is not None:
        await asyncio.wait({sending})
        if sending.exception() is not None:
            return
        if not sending.result():
            await asyncio.Event().wait()  # what it still sends is left unread
    with contextlib.suppress(ConnectionError):
        while await request.connection.reader.read(CHUNK):
            pass


# --- upgraded and hijacked connections ---------------------------------------------------------------------------------
async def _upgraded(request: Request, engine: EngineConnection) -> None:
    """The client has asked to take over the connection (attach, exec, build sessions)."""
    event = await engine.next_event()
    client = request.connection
    if isinstance(event, h11.InformationalResponse) and event.status_code == 101:
        await client.send(
            h11.InformationalResponse(status_code=101, headers=event.headers, reason=event.reason)
        )
        await _splice(request, engine)
        return
    if not isinstance(event, h11.Response):
        raise h11.RemoteProtocolError("the engine closed the connection early")
    hijacked = event.status_code == 200 and any(
        v in _HIJACKED for k, v in event.headers if k == b"content-type"
    )
    if hijacked:
        head = b"HTTP/1.1 %d %s\r\n" % (event.status_code, event.reason)
        head += b"".join(b"%s: %s\r\n" % item for item in event.headers.raw_items())
        client.writer.write(head + b"\r\n")
        await _splice(request, engine)
        return
    headers = [(k, v) for k, v in event.headers.raw_items() if k.lower() != b"connection"]
    await client.send(
        h11.Response(
            status_code=event.status_code, reason=event.reason, headers=[*headers, (b"Connection", b"close")]
        )
    )
    await _pass_body(request, engine, None)


async def _splice(request: Request, engine: EngineConnection) -> None:
    """Copy raw bytes in both directions until the engine closes its side."""
    client = request.connection
    sock, received = await detach_socket(engine.reader, engine.writer)
    with sock:
        client.writer.write(engine.http.trailing_data[0] + received)
        await splice(client.reader, client.writer, sock, client.http.trailing_data[0])
