"""Who may use the API, and how clients on other hosts reach it: over TLS, with a certificate of a CA that was made for this purpose.

A certificate of the operator's CA is root on this host and in the swarm, as with Docker's own TCP socket. One of the store's client CA has the rights of its
identity. A node's certificate gives no access: a worker that was taken over must not command the swarm.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import logging
import socket
import ssl
import struct
import termios
from pathlib import Path
from typing import Any, Final, Protocol

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID

from swarm_agent.core.ca.ca import certificate_in, certificates_in, extension_of
from swarm_agent.core.ca.client_credentials import read_credential
from swarm_agent.core.ca.tls import certificate_of_peer, subject_of_peer
from swarm_agent.core.http.connection_limiter import Gate, Visitor, open_streams, tcp_listener
from swarm_agent.core.http.server import HttpError, HttpServer, Request
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec, Unavailable
from swarm_agent.core.objects.limits import API_PORT
from swarm_agent.core.system.shortages import is_shortage

log = logging.getLogger(__name__)

CA, CERT, KEY = FILES = ("ca.pem", "server-cert.pem", "server-key.pem")
"""What a folder must contain. Docker's documentation uses the same names."""

CHUNK: Final = 64 * 1024
POLL_S = 0.02
FAREWELL_S = 10.0  # for a client to take what was sent last
_ALIVE: Final = (  # a client that is gone without a word is noticed within a minute and a half
    (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 30),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 10),
    (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 60_000),
)


class ClientCa(Protocol):
    """A CA whose clients may connect besides those of the operator's."""

    def get_state(self) -> tuple[bytes, tuple[str, ...]] | None:
        """Return its certificate and this server's names; None while there is no CA."""

    def load_server_pair(self, context: ssl.SSLContext, hosts: tuple[str, ...]) -> None:
        """Issue a server certificate for these names, and load it."""


class TcpAccess:
    """The API at a TCP port. ``folder``: has ``FILES``, which are read again when they have changed.

    With ``authority``, identities may connect too. The folder may then be empty, and the port serves only them.
    """

    def __init__(self, server: HttpServer, folder: Path, authority: ClientCa | None = None) -> None:
        self._authority = authority
        self._port = 0
        self._server = server
        self._strangers = HttpServer(_refuse)
        self._folder = folder
        self._gate = Gate("api over TCP", self._serve, API_PORT)
        self._read_at: object = None  # the files' times and the authority's state, also if reading failed
        self._context: ssl.SSLContext | None = None

    def start(self, address: str) -> int:
        """Listen at ``address``, an IP address and a port, and return the port.

        Raises:
            InvalidSpec: the files are missing, do not fit together or are not safe.
            Unavailable: the port is taken, or the address is not this host's.
        """
        self._latest()
        host, _, port = address.rpartition(":")
        try:
            listener = tcp_listener(host, int(port))
        except OSError as err:
            raise Unavailable(
                f"cannot serve the API on {address}: {err.strerror}. Free the port or set api_addr in the agent's configuration"
            ) from err
        self._port = int(listener.getsockname()[1])
        self._gate.listen(listener)
        return self._port

    async def stop(self) -> None:
        await self._gate.close()
        await self._strangers.stop()

    def describe(self, host: str) -> tuple[int, str]:
        """As ``Backend.describe_tls_port``."""
        if not self._port:
            raise FailedPrecondition(
                "this manager does not serve the API over TLS: set swarm_agent_api_addr, such as 0.0.0.0:2376, "
                "or give the identity an SSH key instead"
            )
        if not self._has_files():
            return self._port, ""
        certificate = certificate_in((self._folder / CERT).read_bytes())
        extension = extension_of(certificate, x509.SubjectAlternativeName)
        names = [str(name.value).lower() for name in extension or ()]
        if not {host.lower(), f"*.{host.lower().partition('.')[2]}"} & {*names}:
            raise FailedPrecondition(
                f"{self._folder / CERT} is not valid for {host}: choose one of {', '.join(names)} as the address"
            )
        issuers = CA if _is_signed_by(certificate, self._folder / CA) else CERT
        found = certificates_in((self._folder / issuers).read_bytes())  # the file may also contain a key
        return self._port, "".join(one.public_bytes(Encoding.PEM).decode() for one in found)

    def _has_files(self) -> bool:
        return self._authority is None or any((self._folder / name).exists() for name in FILES)

    def _latest(self) -> ssl.SSLContext | None:
        """The context with the files as they are now. If they cannot be used, the one before goes on. None while nobody could connect."""
        try:
            times = [(self._folder / name).stat().st_mtime_ns for name in FILES if self._has_files()]
            trusted = self._authority.get_state() if self._authority is not None else None
            if (times, trusted) != self._read_at:
                self._read_at = times, trusted
                self._context = self._make_context(trusted, has_files=bool(times))
        except (OSError, ValueError) as err:
            if is_shortage(err):
                self._read_at = None
            what = f"api_addr needs {', '.join(FILES[:-1])} and {KEY} in {self._folder}, which cannot be used: {err}"
            if not self._port:
                raise InvalidSpec(what) from err
            log.warning("%s. Keeping the previous certificates", what)
        return self._context

    def _make_context(
        self, trusted: tuple[bytes, tuple[str, ...]] | None, *, has_files: bool
    ) -> ssl.SSLContext | None:
        context = server_context(self._folder) if has_files else None
        if trusted is not None and self._authority is not None:
            client_ca, hosts = trusted
            if context is None:
                context = _require_certificates()
                self._authority.load_server_pair(context, hosts)
            context.load_verify_locations(cadata=client_ca.decode())
        return context

    async def _serve(self, sock: socket.socket, visitor: Visitor) -> None:
        for option in _ALIVE:
            sock.setsockopt(*option)
        reader, writer = await open_streams(sock)
        try:
            if (context := self._latest()) is None:
                return
            tunnel = _Tunnel(reader, writer, context)
            await tunnel.shake_hands()
            await self._connect(tunnel, self._strangers if tunnel.is_node() else self._server, visitor)
        except (OSError, EOFError) as err:
            log.debug("connection from %s ended: %s", visitor.source, err)
        finally:
            writer.close()

    async def _connect(self, tunnel: _Tunnel, server: HttpServer, visitor: Visitor) -> None:
        credential = read_credential(tunnel.get_certificate())
        client = f"{'identity ' if credential else ''}{tunnel.subject()} at {visitor.source}"
        plain, ours = socket.socketpair()
        ours.setblocking(False)
        carrying = asyncio.create_task(tunnel.carry(ours), name="api over TCP")
        try:
            await server.serve(plain, visitor, client, tunnel.relayed, credential)
            this = asyncio.current_task()
            if this is not None and not this.cancelling():  # the server does not pass that on
                await carrying
        finally:
            carrying.cancel()
            await asyncio.gather(carrying, return_exceptions=True)
            ours.close()


def server_context(folder: Path) -> ssl.SSLContext:
    """Raises OSError, which ``ssl.SSLError`` is too, or ValueError."""
    certificate = certificate_in((folder / CERT).read_bytes())
    if _is_for_clients(certificate) and _is_signed_by(certificate, folder / CA):
        raise ValueError(
            f"{CERT} is also valid as a client certificate, so anyone who takes over one host could control "
            "all others. Create one with extendedKeyUsage=serverAuth"
        )
    context = _require_certificates()
    context.load_verify_locations(folder / CA)
    context.load_cert_chain(folder / CERT, folder / KEY)
    return context


def _require_certificates() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2  # what Docker's clients have spoken since 2016
    context.verify_mode = ssl.CERT_REQUIRED
    return context


def _is_for_clients(certificate: x509.Certificate) -> bool:
    usage = extension_of(certificate, x509.ExtendedKeyUsage)
    if usage is None:
        return True  # for everything
    return bool({ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE} & {*usage})


def _is_signed_by(certificate: x509.Certificate, authorities: Path) -> bool:
    for authority in certificates_in(authorities.read_bytes()):
        with contextlib.suppress(ValueError, TypeError, InvalidSignature):
            certificate.verify_directly_issued_by(authority)
            return True
    return False


async def _refuse(request: Request) -> object:  # noqa: ARG001
    raise HttpError(
        403,
        "a node's certificate gives no access to the API: use a certificate from a separate CA for clients",
    )


class _Tunnel:
    """TLS to a client, its content by way of a socket pair. Unlike asyncio's own TLS, it lets the client close its half and wait for the rest, as ``docker run
    -i`` does."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, context: ssl.SSLContext
    ) -> None:
        self._reader = reader
        self._writer = writer
        self.relayed = asyncio.Event()
        self._arrived, self._leaving = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._arrived, self._leaving, server_side=True)

    async def shake_hands(self) -> None:
        """Raises OSError or EOFError."""
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                await self._more()
            except ssl.SSLError:
                await self._flush()  # says what is wrong
                raise
            else:
                await self._flush()
                return

    def is_node(self) -> bool:
        try:
            subject_of_peer(self._tls)
        except ValueError:
            return False
        return True

    def get_certificate(self) -> bytes:
        return certificate_of_peer(self._tls)

    def subject(self) -> str:
        """The common name in the client's certificate."""
        parts: Any = (self._tls.getpeercert() or {}).get("subject", ())
        return next((value for part in parts for name, value in part if name == "commonName"), "a client")

    async def carry(self, plain: socket.socket) -> None:
        """``plain``: leads to the server, and does not block. Returns when the server has closed its end and the client has all of it. Raises OSError if the client is gone."""
        loop = asyncio.get_running_loop()
        up = asyncio.create_task(self._up(plain), name="api over TCP, up")
        try:
            # Go's TLS takes a plain FIN for the end of the output, so send a reset if this process stops.
            self._reset_on_close(enabled=True)
            self._writer.transport.set_write_buffer_limits(0)
            with contextlib.suppress(ConnectionResetError):  # it left something unread
                while data := await loop.sock_recv(plain, CHUNK):
                    self._tls.write(data)
                    await self._flush()
            with contextlib.suppress(ssl.SSLError):  # the client need not answer
                self._tls.unwrap()
            await self._flush()
            self._reset_on_close(enabled=False)
            up.cancel()
            await asyncio.gather(up, return_exceptions=True)
            self._writer.write_eof()
            await self._wait_until_received()
        finally:
            self.relayed.set()
            up.cancel()
            await asyncio.gather(up, return_exceptions=True)
        # The kernel throws away what the client has not got yet if the socket is closed while something of the client's is unread.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FAREWELL_S):
                while await self._reader.read(CHUNK):
                    pass

    async def _wait_until_received(self) -> None:
        """Discard input until the client has acknowledged all output, or can send nothing more.

        Input that reaches a closed socket causes a reset, which drops the unsent output. ``TCP_USER_TIMEOUT``
        ends the wait for a client that is gone.
        """
        sock = self._writer.get_extra_info("socket")
        while not self._writer.is_closing() and any(fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(4))):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    if not await self._reader.read(CHUNK):
                        return

    def _reset_on_close(self, *, enabled: bool) -> None:
        sock = self._writer.get_extra_info("socket")
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", enabled, 0))

    async def _up(self, plain: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        with contextlib.suppress(OSError, EOFError):  # gone without a word: the same as the end
            while data := await self._read():
                await loop.sock_sendall(plain, data)
        with contextlib.suppress(OSError):
            plain.shutdown(socket.SHUT_WR)

    async def _read(self) -> bytes:
        while True:
            try:
                return self._tls.read(CHUNK)
            except ssl.SSLWantReadError:
                await self._more()
            except ssl.SSLZeroReturnError:
                return b""

    async def _more(self) -> None:
        await self._flush()  # the client may wait for it
        data = await self._reader.read(CHUNK)
        if not data:
            raise EOFError("the client closed the connection")
        self._arrived.write(data)

    async def _flush(self) -> None:
        if self._leaving.pending:
            self._writer.write(self._leaving.read())
            await self._writer.drain()
