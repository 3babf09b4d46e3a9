"""Framing and limits of the small HTTP servers."""

import asyncio
from types import SimpleNamespace

import h11
import pytest

from swarm_agent.core.http.http_connection import ServerConnection

POST = b"POST / HTTP/1.1\r\nHost: x\r\n"
CHUNKED = POST + b"Transfer-Encoding: chunked\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 4\r\n"


def echo(data, **options):
    """Return the responses of a server that takes heads of 100 bytes and bodies of 4."""
    sent = []

    async def serve():
        reader = asyncio.StreamReader()
        reader.feed_data(data)
        reader.feed_eof()
        writer = SimpleNamespace(write=sent.append, drain=lambda: asyncio.sleep(0))
        connection = ServerConnection(reader, writer, max_head=100)
        while True:
            await connection.read_head(**options)
            if not await connection.respond(
                200, "text/plain", await connection.read_body(4), keep_alive=True
            ):
                return

    asyncio.run(serve())
    return sent


def test_connection_is_reused_until_the_client_asks_to_close():
    first = CHUNKED + b"2\r\nab\r\n2\r\ncd\r\n0\r\n\r\n"
    last = POST + b"Content-Length: 4\r\nConnection: close\r\n\r\nefgh"
    assert echo(first + last) == [OK + b"\r\nabcd", OK + b"Connection: close\r\n\r\nefgh"]


def test_response_to_head_has_no_body():
    assert echo(b"HEAD / HTTP/1.0\r\nContent-Length: 4\r\n\r\nabcd") == [OK + b"Connection: close\r\n\r\n"]


def test_host_header_can_be_optional():
    request = b"GET / HTTP/1.1\r\nContent-Length: 4\r\n\r\nabcd"
    assert echo(request, require_host=False) == [OK + b"Connection: close\r\n\r\nabcd"]


def test_close_between_requests_is_not_a_protocol_error():
    with pytest.raises(EOFError):
        echo(POST + b"\r\n")


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (POST + b"X: " + b"y" * 100 + b"\r\n\r\n", "request's headers are larger than 100"),
        (POST + b"Content-Length: 5\r\n\r\n", "body is larger than 4"),
        (CHUNKED + b"ffffff\r\nabcde", "body is larger than 4"),
        (POST + b"Content-Length: 4\r\n\r\nab", "complete message body"),
        (b"nonsense\r\n\r\n", "illegal request line"),
    ],
)
def test_invalid_request_is_rejected(data, message):
    with pytest.raises(h11.RemoteProtocolError, match=message):
        echo(data)
