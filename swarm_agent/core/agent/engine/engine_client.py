"""The only client of the Docker Engine's HTTP API, over its unix socket.

Short calls return the whole answer, long ones are streamed. Connections are reused. Calls use the newest API
version that both sides know. It is negotiated again after a lost connection or a rejected version, because
the engine may have been replaced.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, Protocol
from urllib.parse import urlencode

import h11
import msgspec

from swarm_agent.core.agent.engine.api_changes import NEWEST_KNOWN
from swarm_agent.core.http.client import EngineConnection, EngineUnreachable
from swarm_agent.core.objects.errors import UNDECODABLE, SwarmError

Headers = Sequence[tuple[bytes, bytes]]
OWN_CONNECTION = {"Connection": "close"}  # headers of a call that must not reuse a connection
_IDLE_CONNECTIONS = 8
_AROUND = b" \t\r\x1e"  # what may surround a JSON object on its line
_VERSION_REJECTED = re.compile(r"client version \S+ is too (old|new)")


class EngineError(SwarmError):
    """The engine answered with an error. ``status`` is its HTTP status, the text its message."""

    code = ""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = self.http_status = status


@contextlib.contextmanager
def missing_is_fine() -> Iterator[None]:
    """Ignore the engine's error that an object does not exist, or is in the desired state already."""
    try:
        yield
    except EngineError as err:
        if err.status not in (404, 304):
            raise


class ApiVersions(NamedTuple):
    """The range of API versions that an engine supports."""

    newest: tuple[int, ...]
    oldest: tuple[int, ...]

    def negotiate(self, preferred: tuple[int, ...] = ()) -> tuple[int, ...]:
        """Return the supported version closest to ``preferred``, by default to the newest one known here."""
        return max(min(preferred or NEWEST_KNOWN, self.newest), self.oldest)


class Answer(NamedTuple):
    status: int
    headers: Headers
    body: bytes

    def json(self) -> Any:
        return msgspec.json.decode(self.body) if self.body else None


class Engine(Protocol):
    """The interface to an engine, implemented by ``EngineClient`` and ``tests.lib.fake_engine``."""

    async def call(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, str] | None = None,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
        timeout_s: float | None = 60.0,
        api: tuple[int, int] = (0, 0),
    ) -> Any: ...

    async def versions(self) -> ApiVersions: ...

    def stream(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> contextlib.AbstractAsyncContextManager[AsyncIterator[bytes]]: ...


class EngineClient:
    """Calls one engine. Raises EngineUnreachable and EngineError."""

    def __init__(self, socket_path: str) -> None:
        self.socket_path = socket_path
        self._idle: list[EngineConnection] = []
        self._versions: ApiVersions | None = None

    async def call(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, str] | None = None,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
        timeout_s: float | None = 60.0,
        api: tuple[int, int] = (0, 0),
        client_api: tuple[int, ...] = (),
    ) -> Any:
        """Send one request and return the decoded JSON answer, None if it is empty. ``api``: the oldest version that supports the request.
        ``client_api``: the version of the client on whose behalf it is sent.

        Raises:
            EngineError: the engine answered with status 400 or above.
            EngineUnreachable: there was no answer, or not within ``timeout_s``.
        """
        answer = await self.answer(
            method,
            path,
            query=query,
            body=body,
            headers=headers,
            timeout_s=timeout_s,
            api=api,
            client_api=client_api,
        )
        if answer.status >= 400:
            raise EngineError(answer.status, _message(answer.body))
        try:
            return answer.json()
        except UNDECODABLE:
            return answer.body.decode(errors="replace")

    async def answer(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, str] | None = None,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
        timeout_s: float | None = 60.0,
        api: tuple[int, int] = (0, 0),
        client_api: tuple[int, ...] = (),
    ) -> Answer:
        """Send one request and return the answer, whatever its status."""

        async def send(*, fresh: bool) -> Answer:
            version = max((await self.versions(fresh=fresh)).negotiate(client_api), api)
            target = _target(version, path, query)
            return await self._exchange(method, target, body, headers or {})

        try:
            async with asyncio.timeout(timeout_s):
                answer = await send(fresh=False)
                if answer.status == 400 and _VERSION_REJECTED.match(_message(answer.body)):
                    return await send(fresh=True)  # safe for writes too: the engine did nothing
                return answer
        except TimeoutError as err:
            raise EngineUnreachable(
                f"the Docker Engine did not answer {method} {path} within {timeout_s:g} s"
            ) from err

    async def forward(self, method: str, target: str, body: bytes | None = None) -> Answer:
        """The answer to a client's own request, in the API version that its path names."""
        return await self._exchange(method, target, body, {})

    @contextlib.asynccontextmanager
    async def stream(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        """Send one request and stream its answer, without a time limit."""
        async with contextlib.AsyncExitStack() as stack:

            async def send(*, fresh: bool) -> AsyncIterator[bytes]:
                target = _target((await self.versions(fresh=fresh)).negotiate(), path, query)
                return (await stack.enter_async_context(self.opened(method, target, headers or {})))[1]

            try:
                chunks = await send(fresh=False)
            except EngineError as err:
                if not _VERSION_REJECTED.match(str(err)):
                    raise
                chunks = await send(fresh=True)
            yield chunks

    @contextlib.asynccontextmanager
    async def opened(
        self, method: str, target: str, headers: Mapping[str, str]
    ) -> AsyncIterator[tuple[dict[str, str], AsyncIterator[bytes]]]:
        """As :meth:`stream`, in the API version that the target names; also yields the answer's headers, with names in lower case."""
        connection = await self._connect()
        try:
            await connection.send(*_request(method, target, None, headers))
            response = await connection.response()
            if response.status_code >= 400:
                whole = b"".join([piece async for piece in connection.body()])
                raise EngineError(response.status_code, _message(whole))
            yield (
                {k.decode(): v.decode("latin-1") for k, v in response.headers},
                connection.stream_body(response),
            )
        except (OSError, h11.RemoteProtocolError) as err:
            raise EngineUnreachable(f"lost the connection to the Docker Engine: {err}") from err
        finally:
            connection.close()

    async def close(self) -> None:
        while self._idle:
            self._idle.pop().close()

    async def _connect(self) -> EngineConnection:
        try:
            return await EngineConnection.open(self.socket_path)
        except EngineUnreachable:
            self._versions = None
            raise

    def _take_idle(self) -> EngineConnection | None:
        """An idle connection that the engine has not closed, for example in a restart."""
        while self._idle:
            connection = self._idle.pop()
            if not connection.reader.at_eof():
                return connection
            connection.close()
            self._versions = None
        return None

    async def _exchange(self, method: str, target: str, body: Any, headers: Mapping[str, str]) -> Answer:
        while True:
            idle = None if headers == OWN_CONNECTION else self._take_idle()
            fresh = idle is None
            connection = idle or await self._connect()
            done = False
            try:
                await connection.send(*_request(method, target, body, headers))
                response = await connection.response()
                whole = b"".join([piece async for piece in connection.body()])
                done = True
            except (OSError, h11.ProtocolError, EngineUnreachable) as err:
                self._versions = None
                if fresh or method != "GET":
                    raise EngineUnreachable(f"lost the connection to the Docker Engine: {err}") from err
                continue  # the engine had closed this idle connection: retry on another one
            finally:
                if done and len(self._idle) < _IDLE_CONNECTIONS and connection.reusable():
                    self._idle.append(connection)
                else:
                    connection.close()
            return Answer(response.status_code, response.headers.raw_items(), whole)

    async def versions(self, *, fresh: bool = False) -> ApiVersions:
        """The engine's API versions, cached; ``fresh`` asks again, because the engine may have been upgraded."""
        restarted = bool(self._idle) and self._idle[-1].reader.at_eof()
        if self._versions is None or fresh or restarted:
            answer = await self._exchange("GET", "/version", None, {})
            if answer.status >= 400:  # still starting, or not a Docker Engine
                raise EngineError(answer.status, _message(answer.body))
            said = answer.json()
            self._versions = ApiVersions(
                parse_version(said["ApiVersion"]), parse_version(said.get("MinAPIVersion") or "1.12")
            )
        return self._versions


def parse_version(text: str) -> tuple[int, ...]:
    return tuple(int(part) for part in text.split("."))


def _target(version: tuple[int, ...], path: str, query: Mapping[str, str] | None) -> str:
    path = f"/v{'.'.join(map(str, version))}{path}"
    return f"{path}?{urlencode(query)}" if query else path


def _request(method: str, target: str, body: Any, headers: Mapping[str, str]) -> list[h11.Event]:
    payload = b"" if body is None else body if isinstance(body, bytes) else msgspec.json.encode(body)
    lines = [("Host", "docker"), ("Content-Length", str(len(payload))), *headers.items()]
    if payload:
        lines.append(("Content-Type", "application/json"))
    events: list[h11.Event] = [h11.Request(method=method, target=target, headers=lines)]
    if payload:
        events.append(h11.Data(data=payload))
    events.append(h11.EndOfMessage())
    return events


def _message(body: bytes) -> str:
    try:
        decoded = msgspec.json.decode(body)
        return str(decoded["message"])
    except (*UNDECODABLE, KeyError, TypeError):
        return body.decode(errors="replace").strip()


async def json_lines(pieces: AsyncIterator[bytes]) -> AsyncIterator[Any]:
    """Decode the engine's stream of JSON objects, one per line, in any of its forms: ``application/json-seq`` marks the beginning of each."""
    rest = b""
    async for piece in pieces:
        *lines, rest = (rest + piece).split(b"\n")
        for line in lines:
            if text := line.strip(_AROUND):
                yield msgspec.json.decode(text)
    if text := rest.strip(_AROUND):
        yield msgspec.json.decode(text)
