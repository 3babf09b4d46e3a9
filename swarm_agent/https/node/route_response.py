"""Decides whether a task that listens also responds well enough to get requests. The first rule decides:

1. It has a health check, and its label names no path: ready.
2. Each request has had a response with a status below 500: ready. Redirects are not followed.
3. It replaces a task that did not fail these requests, or a release that this check has stopped: it waits,
   and its update fails at the deadline.
4. It waits for ``GRACE_S``, and is then ready. Its database may be late, or the path may always fail,
   and keeping it from traffic would protect no working release.

A status of 4xx where the old task gave 2xx passes too, because it may be intended, but it is reported.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import h11

from swarm_agent.core.objects.labels.readiness import LABEL, ReadyCheck, ReadyRequest, format_status
from swarm_agent.core.system import slowness

RESPONSE_S = 10.0
GRACE_S = 20.0
_MAX_HEADERS = 64 << 10  # as in the proxy


class ReadyResult(NamedTuple):
    failure: str = ""
    is_connected: bool = True
    status: int = 0


SendRequest = Callable[[str, ReadyRequest], Awaitable[ReadyResult]]
"""Takes the task's address."""


async def send_request(address: str, request: ReadyRequest) -> ReadyResult:
    """Read only the response's head. The failure quotes nothing of it, because viewers can read that."""
    writer = None
    try:
        async with slowness.timeout(RESPONSE_S):
            reader, writer = await asyncio.open_connection(address, request.port)
            if request.protocol == "https":
                await writer.start_tls(_build_tls_context(), server_hostname=request.host)
            status = await _exchange(reader, writer, request)
    except TimeoutError:
        return ReadyResult(f"gets no response within {RESPONSE_S:.0f}s", writer is not None)
    except (OSError, h11.ProtocolError):
        return ReadyResult("gets no valid response", writer is not None)
    finally:
        if writer is not None:
            writer.transport.abort()  # closing TLS would wait for the server
    return ReadyResult(format_status(status) if status >= 500 else "", status=status)


def _build_tls_context() -> ssl.SSLContext:
    """Like the proxy, verify no certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


async def _exchange(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, request: ReadyRequest) -> int:
    """The proxy's headers matter: without them, many programs only redirect to HTTPS or refuse the host."""
    client = writer.get_extra_info("sockname")[0]
    headers = {
        "Host": request.host,
        "User-Agent": "swarm-agent-ready",
        "Accept": "*/*",
        "Connection": "close",
        "X-Forwarded-For": client,
        "X-Real-IP": client,
        "X-Forwarded-Proto": "https",
        "X-Forwarded-Host": request.host,
        "X-Forwarded-Port": "443",
        **({"X-Forwarded-Prefix": request.prefix} if request.prefix else {}),
    }
    connection = h11.Connection(h11.CLIENT, _MAX_HEADERS)
    writer.write(connection.send(h11.Request(method="GET", target=request.path, headers=[*headers.items()])))
    connection.send(h11.EndOfMessage())
    while not isinstance(event := connection.next_event(), h11.Response):
        if event is h11.NEED_DATA:
            connection.receive_data(await reader.read(_MAX_HEADERS))
        elif not isinstance(event, h11.InformationalResponse):
            raise ConnectionResetError
    return event.status_code


class ResponseGate:
    """Of one task. The leader replaces ``check`` when the label changes or the old task stops."""

    def __init__(self, send: SendRequest, address: str) -> None:
        self._send = send
        self._address = address
        self.check: ReadyCheck | None = None
        self.has_health_check = False
        self._passed: set[ReadyRequest] = set()
        self._excused: set[ReadyRequest] = set()  # the old task fails them too
        self._grace_until: float | None = None
        self._old_statuses: dict[ReadyRequest, int] = {}
        self.refusal = ""  # a request that the old task served, and that gets 4xx

    async def observe_old_task(self) -> None:
        """Call it while the task is prepared, because with stop-first the old one is gone afterwards."""
        await asyncio.gather(*map(self._ask_old_task, self._list_open()))

    async def find_obstacle(self) -> tuple[int, str] | None:
        """Return a port and why the task is not ready there."""
        now = asyncio.get_running_loop().time
        if self._grace_until is None:
            self._grace_until = now() + GRACE_S
        for request in self._list_open():
            failure, _, status = await self._send(self._address, request)
            path = request.path.partition("?")[0]  # the query may have a token
            if failure and (now() < self._grace_until or await self._is_required(request)):
                return request.port, f"GET {path} {failure} (the label {LABEL} sets another path, or none)"
            if status // 100 == 4 and (old := self._old_statuses.get(request, 0)) // 100 == 2:
                self.refusal = (
                    f"GET {path} for {request.host} got status {status}, but the previous task responded "
                    f"with {old}"
                )
            self._passed.add(request)
        return None

    def _list_open(self) -> list[ReadyRequest]:
        if self.check is None or (self.has_health_check and not self.check.is_stated):
            return []
        return [request for request in self.check.requests if request not in self._passed]

    async def _is_required(self, request: ReadyRequest) -> bool:
        if request in self._excused:  # its outage may be over
            await self._ask_old_task(request)
        return self.check is not None and self.check.replaces and request not in self._excused

    async def _ask_old_task(self, request: ReadyRequest) -> None:
        if self.check is None or not self.check.old_address:
            return
        result = await self._send(self.check.old_address, request)
        self._old_statuses[request] = result.status
        if not result.failure:
            self._excused.discard(request)
        elif result.is_connected:
            self._excused.add(request)
