"""The join server over real TLS sockets: client and server, friends and strangers."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest

from swarm_agent.core.ca import ca, join_server, tls
from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.join_server import (
    Anchor,
    Https,
    Issued,
    IssueRequest,
    JoinRefused,
    JoinServer,
    ManagerAddress,
    ReissueRequest,
    ask_for_certificate,
    ask_for_reissue,
    fetch_root,
)
from swarm_agent.core.ca.root import make_root
from swarm_agent.core.ca.tokens import new_token
from swarm_agent.core.objects.errors import InvalidSpec, NoLeader, Unavailable
from swarm_agent.core.objects.stored.records import RootCA

HOUR = 3600 * 10**9
ISSUED = Issued(
    "n2", "c", "worker", b"pem", (ManagerAddress("n1", "10.0.0.1:2377", "10.0.0.1:2378"),), b"root"
)
REQUEST = IssueRequest(b"csr", "token", hostname="h", clock=7)


def identity_of(root: RootCA, role: str = "manager", life: int = HOUR) -> NodeIdentity:
    key, csr = ca.make_request()
    return NodeIdentity(key, ca.sign(root, csr, Subject("n1", role, "c"), life)[0], root.cert)


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port


class House(NamedTuple):
    addr: str
    root: RootCA
    token: str
    asked: list[IssueRequest]
    door: JoinServer


@asynccontextmanager
async def house(
    answer: Issued | Exception = ISSUED, identity: Callable[[RootCA], NodeIdentity] = identity_of
) -> AsyncIterator[House]:
    root = make_root()
    shown = identity(root)
    asked: list[IssueRequest] = []

    async def issue(request: Any) -> Issued:
        asked.append(request)
        if isinstance(answer, Exception):
            raise answer
        return answer

    authority: Any = SimpleNamespace(issue=issue, reissue=issue, root=lambda: shown.root)
    front = JoinServer(lambda: shown, authority, Https())
    port = free_port()
    await front.start("127.0.0.1", port)
    try:
        yield House(f"127.0.0.1:{port}", root, new_token(root.digest), asked, front)
    finally:
        await front.stop()


async def raw(addr: str, data: bytes, *, eof: bool = False) -> bytes:
    """What the door answers to these bytes."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    host, _, port = addr.partition(":")
    reader, writer = await asyncio.open_connection(host, int(port), ssl=context)
    writer.write(data)
    if eof:
        writer.close()
        return b""
    try:
        return await reader.read()
    finally:
        writer.close()
        await writer.wait_closed()


def test_joining() -> None:
    async def run() -> None:
        async with house() as home:
            assert await fetch_root(Https(), home.addr, home.token) == home.root.cert
            assert await ask_for_certificate(Https(), home.addr, home.root.cert, REQUEST) == ISSUED
            assert home.asked == [REQUEST]

    asyncio.run(run())


def test_a_token_of_another_cluster() -> None:
    async def run() -> None:
        async with house() as home:
            with pytest.raises(JoinRefused, match="remote CA does not match fingerprint") as err:
                await fetch_root(Https(), home.addr, new_token(make_root().digest))
            assert home.addr in str(err.value)
            assert home.asked == [], "the token was not sent"

    asyncio.run(run())


class LongAgo(ca.Source):
    def now(self) -> int:
        return super().now() - 21 * 365 * 24 * HOUR


def test_expired_root_still_identifies_its_managers() -> None:
    old, request = make_root(LongAgo()), ReissueRequest(b"cert", b"csr", b"proof")

    async def ask(shown: NodeIdentity, *, expired: bool = True) -> Issued:
        async with house(identity=lambda _: shown) as home:
            return await ask_for_reissue(Https(), home.addr, Anchor(old.cert, expired), request)

    assert asyncio.run(ask(identity_of(old))) == ISSUED
    with pytest.raises(JoinRefused, match="certificate has expired"):
        asyncio.run(ask(identity_of(old), expired=False))
    with pytest.raises(JoinRefused, match=r"certificate of the manager at .* has expired"):
        asyncio.run(ask(identity_of(old, life=-HOUR // 2)))
    for other in (identity_of(make_root()), identity_of(old, "worker")):
        with pytest.raises(JoinRefused, match="cannot verify"):
            asyncio.run(ask(other))


def test_join_at_a_port_for_members_names_the_join_port() -> None:
    async def run() -> None:
        root = make_root()
        context = tls.mutual_server(identity_of(root))
        async with await asyncio.start_server(lambda *_: None, "127.0.0.1", 0, ssl=context) as server:
            port = server.sockets[0].getsockname()[1]
            with pytest.raises(Unavailable, match=f"Check that {port} is the join port"):
                await fetch_root(Https(), f"127.0.0.1:{port}", new_token(root.digest))

    asyncio.run(run())


def test_a_manager_that_is_none() -> None:
    """A worker's certificate, or one of another root, gets no token sent."""

    async def run(identity: Callable[[RootCA], NodeIdentity]) -> None:
        async with house(identity=identity) as home:
            with pytest.raises(JoinRefused, match="cannot verify that the manager"):
                await ask_for_certificate(Https(), home.addr, home.root.cert, REQUEST)
            assert home.asked == []

    asyncio.run(run(lambda root: identity_of(root, "worker")))
    asyncio.run(run(lambda _: identity_of(make_root())))
    asyncio.run(run(lambda root: identity_of(root, life=-HOUR // 2)))


@pytest.mark.parametrize(
    ("error", "status", "text"),
    [
        (InvalidSpec("A valid join token is necessary to join this cluster"), 400, "rpc error: code = InvalidArgument desc = A valid join"),
        (NoLeader(), 500, "The swarm does not have a leader"),
        (Unavailable("busy"), 503, "busy"),
    ],
)  # fmt: skip
def test_the_managers_no_reaches_the_joiner(error: Exception, status: int, text: str) -> None:
    async def run() -> None:
        async with house(error) as home:
            with pytest.raises(JoinRefused, match=text) as err:
                await ask_for_certificate(Https(), home.addr, home.root.cert, REQUEST)
            assert (err.value.http_status, err.value.code) == (status, "")

    asyncio.run(run())


@pytest.mark.parametrize(
    ("head", "body", "status"),
    [
        (b"GET /v1/nothing HTTP/1.1", b"", 404),
        (b"POST /v1/root HTTP/1.1", b"", 404),
        (b"POST /v1/issue HTTP/1.1", b"", 400),
        (b"POST /v1/issue HTTP/1.1", b"{", 400),
        (b"POST /v1/issue HTTP/1.1", b"[]", 400),
        (b"POST /v1/issue HTTP/1.1", b'{"csr":"%%%","token":1}', 400),
        (b"POST /v1/issue HTTP/1.1", b'{"token":"\xff"}', 400),
        (b"POST /v1/issue HTTP/1.1", b"[" * 50_000, 400),
    ],
)
def test_malformed_calls_are_answered(head: bytes, body: bytes, status: int) -> None:
    async def run() -> None:
        async with house() as home:
            answer = await raw(
                home.addr, head + b"\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % len(body) + body
            )
            assert answer.startswith(b"HTTP/1.1 %d " % status), answer
            assert b'"message"' in answer
            assert home.asked == []
            assert await fetch_root(Https(), home.addr, home.token), "the door still works"

    asyncio.run(run())


@pytest.mark.parametrize(
    "data",
    [
        b"\x00\x01\x02\r\n\r\n",
        b"GET /v1/root\r\n\r\n",
        b"POST /v1/issue HTTP/1.1\r\nHost: x\r\nContent-Length: 70000\r\n\r\n" + b"x" * 70_000,
        b"GET / HTTP/1.1\r\n" + b"X: " + b"y" * 200_000,
    ],
)
def test_noise_ends_the_connection(data: bytes) -> None:
    async def run() -> None:
        async with house() as home:
            assert await raw(home.addr, data) == b""
            await raw(
                home.addr, b"POST /v1/issue HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nab", eof=True
            )
            assert home.asked == []
            assert await fetch_root(Https(), home.addr, home.token)

    asyncio.run(run())


def test_too_many_calls_from_one_address(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(join_server, "CALLS_A_MINUTE", 3)

    async def run() -> None:
        async with house() as home:
            for _ in range(3):
                await fetch_root(Https(), home.addr, home.token)
            with pytest.raises(JoinRefused, match="too many calls") as err:
                await fetch_root(Https(), home.addr, home.token)
            assert err.value.http_status == 429

    asyncio.run(run())


def test_nobody_there() -> None:
    async def run() -> None:
        async with house() as home:
            addr, token = home.addr, home.token
        with pytest.raises(Unavailable, match="cannot reach a manager at"):
            await fetch_root(Https(), addr, token)

    asyncio.run(run())


def test_a_manager_that_says_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(join_server, "CALL_TIMEOUT_S", 0.05)

    async def run() -> None:
        held: list[asyncio.StreamWriter] = []
        server = await asyncio.start_server(lambda _, w: held.append(w), "127.0.0.1", 0)
        addr = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with pytest.raises(Unavailable, match="did not answer within"):
            await fetch_root(Https(), addr, new_token("a" * 50))
        for writer in held:
            writer.close()
        server.close()

    asyncio.run(run())


def test_a_renewed_certificate_is_shown() -> None:
    async def run() -> None:
        root = make_root()
        shown = identity_of(make_root())
        async with house(identity=lambda _: shown) as home:
            with pytest.raises(JoinRefused):
                await ask_for_certificate(Https(), home.addr, root.cert, REQUEST)
            home.door._identity = lambda: identity_of(root)
            await home.door.renewed()
            assert await ask_for_certificate(Https(), home.addr, root.cert, REQUEST) == ISSUED

    asyncio.run(run())


def test_somebody_elses_server() -> None:
    """A web server, say: TLS and HTTP, but not ours."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 404 Not Found\r\nContent-Length: 6\r\n\r\n<html>")
        await writer.drain()
        writer.close()

    async def run() -> None:
        context = join_server.server_context(identity_of(make_root()))
        server = await asyncio.start_server(answer, "127.0.0.1", 0, ssl=context)
        addr = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with pytest.raises(JoinRefused, match="is not a swarm-agent manager"):
            await fetch_root(Https(), addr, new_token("a" * 50))
        server.close()
        await server.wait_closed()

    asyncio.run(run())


class OnePort:
    """A port on which one can listen at a time, and that takes a moment to be free again."""

    def __init__(self) -> None:
        self.taken = 0

    async def listen(self, *_: object) -> Callable[[], Awaitable[None]]:
        if self.taken:
            raise OSError("Address already in use")
        self.taken += 1
        held = [self]

        async def close() -> None:
            if held:
                held.clear()
                await asyncio.sleep(0)
                self.taken -= 1

        return close

    async def call(self, *_: object) -> tuple[int, bytes]:
        raise AssertionError


def test_two_renewals_at_once() -> None:
    """As when a node becomes a manager of a locked swarm: its role and the lock each ask for a certificate."""

    async def story() -> None:
        port = OnePort()
        shown = identity_of(make_root())

        nobody: Any = None
        server = JoinServer(lambda: shown, nobody, port)
        await server.start("", 2377)
        await asyncio.gather(server.renewed(), server.renewed())
        assert port.taken == 1
        await asyncio.gather(server.renewed(), server.stop())
        assert port.taken == 0

    asyncio.run(story())
