"""The join server, 2377/tcp: HTTPS for hosts without a certificate that managers accept.

It has only three calls. ``GET /v1/root`` returns the root certificate; ``POST /v1/issue`` takes a signing request with a join token and
returns a node certificate. A joining host reads the root over an unverified connection, checks it against the token's digest, connects
again with that root as its trust anchor, and only then sends the token. ``POST /v1/reissue`` is for members whose certificate has expired, or is
of a former root: they prove that they own it, and get another one.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hashlib
import hmac
import logging
import socket
import ssl
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from typing import NamedTuple, Protocol, TypeVar

import h11
import msgspec

from swarm_agent.core.ca.ca import SERVER_NAME, life_of
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.tls import certificate_of_peer, load_pair, whatever_date
from swarm_agent.core.ca.tokens import parse_token, root_digest
from swarm_agent.core.http.connection_limiter import Gate, Visitor, open_streams, tcp_listener
from swarm_agent.core.http.http_connection import ServerConnection
from swarm_agent.core.objects import features
from swarm_agent.core.objects.errors import UNDECODABLE, NodeRemoved, SwarmError, Unavailable, UserError
from swarm_agent.core.objects.limits import JOIN_BODY, JOIN_PORT
from swarm_agent.core.objects.stored.records import HostNet
from swarm_agent.core.system import slowness

log = logging.getLogger(__name__)

CALLS_A_MINUTE = 60  # from one address; a whole rack can join at once
CLOSE_TIMEOUT_S = 1.0  # how long to wait for calls in progress
CALL_TIMEOUT_S = 10.0


class IssueRequest(msgspec.Struct):
    csr: bytes
    token: str
    availability: str = ""
    hostname: str = ""
    clock: int = 0  # of the joining host, nanoseconds since the epoch
    feature_level: int = features.CURRENT  # of the joining host
    host_net: HostNet = HostNet()  # of the joining host
    used_vxlan_port: int = 0  # by a Docker Swarm on the joining host


class ReissueRequest(msgspec.Struct):
    """``proof``: see ``ca.prove``."""

    cert: bytes
    csr: bytes
    proof: bytes
    clock: int = 0  # of the host, nanoseconds since the epoch


class ManagerAddress(msgspec.Struct, frozen=True):
    """A manager's join server (``addr``) and RPC server, as ``ip:port``."""

    node_id: str
    addr: str
    rpc_addr: str


class Issued(msgspec.Struct):
    node_id: str
    cluster_id: str
    role: str
    cert: bytes
    managers: tuple[ManagerAddress, ...]
    root: bytes  # the root certificate to trust from now on
    warnings: tuple[str, ...] = ()  # shown to the user who runs the join


class Root(msgspec.Struct):
    root: bytes


class Refusal(msgspec.Struct):
    message: str
    status: int = 500
    removed: bool = False  # the node that asks is no longer part of the swarm


class JoinRefused(UserError):
    """The manager refused, or does not belong to the token's cluster."""


A = TypeVar("A")


class Authority(Protocol):
    """Who issues certificates; it may ask the leader to."""

    async def issue(self, request: IssueRequest) -> Issued: ...
    async def reissue(self, request: ReissueRequest) -> Issued:
        """Raises NodeRemoved if the node is no longer part of the swarm."""
        ...

    def root(self) -> bytes:
        """The certificate of the root that join tokens are made for."""
        ...


# --- transport ---------------------------------------------------------------------------------------------------------
class Answering(Protocol):
    """What a transport needs of a join server: an answer, as (status, body)."""

    async def answer(self, method: str, target: str, body: bytes, address: str) -> tuple[int, bytes]: ...


class Anchor(NamedTuple):
    """The root certificate against which a client verifies a join server."""

    cert: bytes
    expired: bool = False  # only the dates of the server's own certificate count, not those of the CAs


class JoinTransport(Protocol):
    """How calls reach a join server. ``Https`` is the real one, ``tests.lib.fake_rpc`` its double."""

    async def listen(
        self, host: str, port: int, identity: NodeIdentity, door: Answering
    ) -> Callable[[], Awaitable[None]]:
        """Serve until the returned function is called. Raises OSError if the port is taken."""
        ...

    async def call(
        self, addr: str, root: Anchor | None, method: str, target: str, body: bytes
    ) -> tuple[int, bytes]:
        """Make one call. The connection is verified against ``root``, unless that is None. Raises JoinRefused, Unavailable."""
        ...


# --- server ----------------------------------------------------------------------------------------------------------
class JoinServer:
    """Serves hosts on a manager."""

    def __init__(
        self, identity: Callable[[], NodeIdentity], authority: Authority, transport: JoinTransport
    ) -> None:
        self._identity = identity
        self._authority = authority
        self._transport = transport
        self._close: Callable[[], Awaitable[None]] | None = None
        self._where = ("", 0)
        self._changing = asyncio.Lock()  # two renewals at once would both listen on the port
        self._calls: defaultdict[str, list[float]] = defaultdict(list)

    async def start(self, host: str, port: int) -> None:
        self._where = (host, port)
        self._close = await self._transport.listen(host, port, self._identity(), self)

    async def renewed(self) -> None:
        """Use the renewed certificate for new connections."""
        async with self._changing:
            if self._close is not None:
                await self._close()
                self._close = await self._transport.listen(*self._where, self._identity(), self)

    async def stop(self) -> None:
        async with self._changing:
            if self._close is not None:
                await self._close()
                self._close = None

    async def answer(self, method: str, target: str, body: bytes, address: str) -> tuple[int, bytes]:
        if not self._may(address):
            return _refusal(429, "too many calls from your address: wait a minute and join again")
        if (method, target) == ("GET", "/v1/root"):
            return 200, msgspec.json.encode(Root(self._authority.root()))
        if (method, target) == ("POST", "/v1/issue"):
            return await _issued(body, IssueRequest, self._authority.issue)
        if (method, target) == ("POST", "/v1/reissue"):
            return await _issued(body, ReissueRequest, self._authority.reissue)
        return _refusal(404, "page not found")

    def _may(self, address: str) -> bool:
        now = asyncio.get_running_loop().time()
        recent = [t for t in self._calls[address] if t > now - 60]
        allowed = len(recent) < CALLS_A_MINUTE
        self._calls[address] = [*recent, now] if allowed else recent  # refused calls do not count
        if len(self._calls) > 10_000:
            self._calls.clear()
        return allowed


async def _issued(body: bytes, kind: type[A], issue: Callable[[A], Awaitable[Issued]]) -> tuple[int, bytes]:
    try:
        asked = msgspec.json.decode(body, type=kind)
    except UNDECODABLE as err:
        return _refusal(400, f"malformed request: {err}")
    try:
        return 200, msgspec.json.encode(await issue(asked))
    except SwarmError as err:
        text = f"rpc error: code = {err.code} desc = {err}" if err.code else str(err)
        return _refusal(err.http_status, text, removed=isinstance(err, NodeRemoved))


class Https:
    """Implements ``JoinTransport``."""

    async def listen(
        self, host: str, port: int, identity: NodeIdentity, door: Answering
    ) -> Callable[[], Awaitable[None]]:
        gate = Gate("join server", functools.partial(_serve, door, server_context(identity)), JOIN_PORT)
        gate.listen(tcp_listener(host, port))
        return functools.partial(gate.close, CLOSE_TIMEOUT_S)

    async def call(
        self, addr: str, root: Anchor | None, method: str, target: str, body: bytes
    ) -> tuple[int, bytes]:
        return await _https(addr, root, method, target, body)


async def _serve(door: Answering, context: ssl.SSLContext, sock: socket.socket, visitor: Visitor) -> None:
    async with slowness.timeout(CALL_TIMEOUT_S):
        reader, writer = await open_streams(sock, context)
    try:
        async with slowness.timeout(CALL_TIMEOUT_S * 2):
            connection = ServerConnection(reader, writer, max_head=JOIN_BODY)
            request = await connection.read_head()
            asked = await connection.read_body(JOIN_BODY)
            visitor.proved()
            address = str(writer.get_extra_info("peername")[0])
            status, body = await door.answer(request.method.decode(), request.target.decode(), asked, address)
            await connection.respond(status, "application/json", body)
    except (OSError, TimeoutError, h11.ProtocolError, EOFError) as err:
        log.debug("join server: %s", err)
    finally:
        writer.close()
        with contextlib.suppress(OSError, ssl.SSLError, TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await writer.wait_closed()


def _refusal(status: int, message: str, *, removed: bool = False) -> tuple[int, bytes]:
    return status, msgspec.json.encode(Refusal(message, status, removed))


def server_context(identity: NodeIdentity) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    load_pair(context, identity)
    return context


# --- client ----------------------------------------------------------------------------------------------------------
def _client_context(root: Anchor | None) -> ssl.SSLContext:
    if root is None:
        unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        unverified.check_hostname = False
        unverified.verify_mode = ssl.CERT_NONE
        return unverified
    verified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    verified.load_verify_locations(cadata=root.cert.decode())
    if root.expired:
        whatever_date(verified)
    verified.minimum_version = ssl.TLSVersion.TLSv1_2
    return verified


async def fetch_root(transport: JoinTransport, addr: str, token: str) -> bytes:
    """The root certificate of the manager at ``addr``, checked against the token.

    Raises:
        InvalidJoinToken, JoinRefused (another cluster's token), Unavailable (no answer).
    """
    digest = parse_token(token).digest
    root = await shown_root(transport, addr)
    if not hmac.compare_digest(root_digest(root), digest):
        expected = hashlib.sha256(root).hexdigest()
        raise JoinRefused(
            f"remote CA does not match fingerprint. The root certificate of the manager at {addr} has the "
            f"digest {expected}, which does not match this token. The token belongs to another cluster, or "
            'the root CA was rotated. Get a new token with "docker swarm join-token" on a manager of the '
            "cluster you want to join"
        )
    return root


async def shown_root(transport: JoinTransport, addr: str) -> bytes:
    """The root certificate that the server at ``addr`` shows, not verified. Raises JoinRefused, Unavailable."""
    answer = await _call(transport, addr, None, "GET", "/v1/root", b"")
    return _decoded(addr, answer, Root).root


async def ask_for_reissue(
    transport: JoinTransport, addr: str, root: Anchor, request: ReissueRequest
) -> Issued:
    """A new certificate for a member that managers do not accept any more. ``root``: the one that it trusts; a manager of a later one proves its descent.

    Raises:
        NodeRemoved: the node is no longer part of the swarm.
        JoinRefused, Unavailable.
    """
    answer = await _call(transport, addr, root, "POST", "/v1/reissue", msgspec.json.encode(request))
    return _decoded(addr, answer, Issued)


async def ask_for_certificate(
    transport: JoinTransport, addr: str, root: bytes, request: IssueRequest
) -> Issued:
    """Send the token and the signing request, over a connection verified against ``root``."""
    answer = await _call(transport, addr, Anchor(root), "POST", "/v1/issue", msgspec.json.encode(request))
    return _decoded(addr, answer, Issued)


def _decoded(addr: str, answer: bytes, kind: type[A]) -> A:
    try:
        return msgspec.json.decode(answer, type=kind)
    except UNDECODABLE as err:
        raise JoinRefused(
            f"the server at {addr} is not a swarm-agent manager ({err}). Check the address and the port"
        ) from err


async def _call(
    transport: JoinTransport, addr: str, root: Anchor | None, method: str, target: str, body: bytes
) -> bytes:
    status, answer = await transport.call(addr, root, method, target, body)
    if status >= 400:
        refusal = _decoded(addr, answer, Refusal)
        if refusal.removed:
            raise NodeRemoved(refusal.message)
        error = JoinRefused(refusal.message)
        error.http_status = status
        error.code = ""
        raise error
    return answer


async def _https(addr: str, root: Anchor | None, method: str, target: str, body: bytes) -> tuple[int, bytes]:
    host, _, port = addr.rpartition(":")
    try:
        async with slowness.timeout(CALL_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(
                host.strip("[]"), int(port), ssl=_client_context(root), server_hostname=SERVER_NAME
            )
            try:
                if root is not None and root.expired:
                    _check_date(addr, writer.get_extra_info("ssl_object"))
                head = f"{method} {target} HTTP/1.1\r\nHost: {SERVER_NAME}\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n"
                writer.write(head.encode() + body)
                await writer.drain()
                return await _read_answer(reader)
            finally:
                writer.close()
    except ssl.SSLCertVerificationError as err:
        raise JoinRefused(
            f"cannot verify that the manager at {addr} belongs to the cluster: {err.verify_message}. "
            "If the clocks of the two hosts differ, correct them and join again"
        ) from err
    except TimeoutError as err:
        raise Unavailable(
            f"the manager at {addr} did not answer within {CALL_TIMEOUT_S:g} s: check that port {port} is open"
        ) from err
    except (ssl.SSLError, ConnectionResetError, h11.ProtocolError) as err:
        raise Unavailable(
            f"cannot reach a manager at {addr}: the server closed the connection without a valid response. Check that {port} is "
            "the join port (2377 by default), which docker swarm join-token shows"
        ) from err
    except OSError as err:
        raise Unavailable(
            f"cannot reach a manager at {addr}: {err}. Check the address, that swarm-agent runs there and that port {port} is open"
        ) from err


def _check_date(addr: str, session: ssl.SSLObject) -> None:
    """Raise JoinRefused unless the server's own certificate is valid now."""
    life = life_of(certificate_of_peer(session))
    if not life.begins <= time.time_ns() <= life.ends:
        raise JoinRefused(
            f"the certificate of the manager at {addr} has expired or is not valid yet: check the clocks of both hosts"
        )


async def _read_answer(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    connection = h11.Connection(h11.CLIENT)
    connection.send(h11.Request(method="GET", target="/", headers=[("Host", "x")]))
    connection.send(h11.EndOfMessage())
    status, body = 0, b""
    while True:
        event = connection.next_event()
        if event is h11.NEED_DATA:
            connection.receive_data(await reader.read(JOIN_BODY))
        elif isinstance(event, h11.Response):
            status = event.status_code
        elif isinstance(event, h11.Data):
            body += event.data
        elif isinstance(event, h11.EndOfMessage):
            return status, body
        else:
            raise h11.RemoteProtocolError("the manager closed the connection early")
