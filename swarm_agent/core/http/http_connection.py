"""Reads requests and writes responses with h11, for the small servers that do not stream."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from http import HTTPStatus

import h11

_CHUNK = 1 << 16
_REASONS = {status.value: status.phrase for status in HTTPStatus}


class ServerConnection:
    """The server's side of one connection. The caller closes ``writer``.

    Reading raises ``h11.RemoteProtocolError`` for a malformed, truncated or oversized request, and
    ``EOFError`` if the client closes the connection between requests. Limits are in bytes.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, max_head: int) -> None:
        self.reader = reader
        self.writer = writer
        self._max_head = max_head
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=max_head)
        self._request: h11.Request | None = None
        self.received = bytearray()
        """What ``read_head`` consumed, for a proxy: the head and perhaps the start of what follows."""

    @property
    def unparsed(self) -> bytes:
        """The bytes that were received after the last head or body."""
        return self._http.trailing_data[0]

    async def read_head(self, *, require_host: bool = True) -> h11.Request:
        """Without ``require_host`` the request counts as HTTP/1.0, in which that header is optional."""
        self.received = bytearray(self.unparsed)
        while (event := self._http.next_event()) is h11.NEED_DATA:
            # h11 limits only an incomplete head, so never read past the limit.
            left = self._max_head - len(self.received)
            if left <= 0:
                raise h11.RemoteProtocolError(f"the request's headers are larger than {self._max_head} bytes")
            data = await self.reader.read(min(left, _CHUNK))
            self.received += data
            self._http.receive_data(data if require_host else data.replace(b" HTTP/1.1", b" HTTP/1.0", 1))
        if not isinstance(event, h11.Request):
            raise EOFError("the client closed the connection")  # noqa: TRY004 - not a caller's mistake
        self._request = event
        return event

    async def read_body(self, limit: int) -> bytes:
        assert self._request is not None
        declared = int(dict(self._request.headers).get(b"content-length", b"0"))
        body = bytearray()
        while max(declared, len(body)) <= limit:
            event = self._http.next_event()
            if event is h11.NEED_DATA:
                self._http.receive_data(await self.reader.read(_CHUNK))
            elif isinstance(event, h11.Data):
                body += event.data
            else:
                return bytes(body)
        raise h11.RemoteProtocolError(f"the body is larger than {limit} bytes")

    async def respond(
        self,
        status: int,
        content_type: str,
        body: bytes,
        headers: Sequence[tuple[str, str]] = (),
        *,
        keep_alive: bool = False,
    ) -> bool:
        """Send a whole response. Returns whether another request may follow."""
        assert self._request is not None
        fields = [("Content-Type", content_type), ("Content-Length", str(len(body))), *headers]
        if not keep_alive:
            fields.append(("Connection", "close"))
        events = (
            h11.Response(status_code=status, reason=_REASONS.get(status, ""), headers=fields),
            h11.Data(b"" if self._request.method == b"HEAD" else body),
            h11.EndOfMessage(),
        )
        self.writer.write(b"".join(self._http.send(event) or b"" for event in events))
        await self.writer.drain()
        if self._http.our_state is not h11.DONE or self._http.their_state is not h11.DONE:
            return False
        self._http.start_next_cycle()
        return True
