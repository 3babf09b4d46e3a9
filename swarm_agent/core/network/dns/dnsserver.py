"""The DNS server: one UDP and one TCP listener per gateway, and forwarding to the host's own servers.

Owns sockets, timeouts and limits. Which names exist is up to ``resolver``, the wire format to ``dnswire``.
Standard library only; runs on netd's loop. The listeners are in ``ov-node``; queries are forwarded from the host's own namespace, so any
server that the host uses works, even one at 127.0.0.53.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import functools
import logging
import secrets
import socket
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

from swarm_agent.core.network.dns import dnswire
from swarm_agent.core.network.dns.resolver import read_engine_servers, upstreams
from swarm_agent.core.network.kernel import namespaces
from swarm_agent.core.system import slowness
from swarm_agent.core.system.waiting import cancel_tasks

log = logging.getLogger(__name__)

IP_FREEBIND: Final = 15
_CHAOS: Final = 3
UPSTREAM_TIMEOUT: Final = 4.0
"""Seconds to wait for each server, as the engine's resolver does."""
NEXT_SERVER_AFTER: Final = 1.5
"""Seconds until the next server is queried as well, so that three are tried before the client gives up."""
FORWARDS_AT_ONCE: Final = 512
DATAGRAMS_AT_ONCE: Final = 64
"""Of one socket, before the others get their turn."""
LARGEST_DATAGRAM: Final = 65535
TCP_CLIENTS: Final = 256
TCP_IDLE: Final = 10.0


async def answers(server: str, seconds: float = 3.0, port: int = 53) -> bool:
    """Whether a name server like ours answers at this address. It refuses the query, of a class that nobody uses, without asking anybody else."""
    loop = asyncio.get_running_loop()
    query = dnswire.query(secrets.randbelow(1 << 16), "test", dnswire.A)[:-2] + struct.pack("!H", _CHAOS)
    udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    with udp, contextlib.suppress(TimeoutError):
        async with slowness.timeout(seconds):
            while True:
                try:
                    udp.connect((server, port))
                    await loop.sock_sendall(udp, query)
                    async with asyncio.timeout(seconds / 4):
                        return (await loop.sock_recv(udp, 512))[:2] == query[:2]
                except OSError:  # also a refusal: after a reboot, netd finds the namespace at its next tick
                    await asyncio.sleep(seconds / 30)
    return False


class Forwarder:
    """Forwards queries to the engine's servers, or else the host's, each with a new socket, port and id."""

    def __init__(
        self,
        resolv_conf: Path = Path("/etc/resolv.conf"),
        port: int = 53,
        engine_config: Path = Path("/etc/docker/daemon.json"),
        timeout: float | None = None,
    ) -> None:
        self._path = resolv_conf
        self._port = port
        self._engine_config = engine_config
        self._timeout = timeout or UPSTREAM_TIMEOUT
        self._stamp: object = None
        self._servers: list[str] = []
        self._busy = 0
        self.own: set[str] = set()  # our own listeners' addresses: skipped, to avoid forwarding loops

    def servers(self) -> list[str]:
        stamp = (_stat(self._path), _stat(self._engine_config))
        if stamp != self._stamp:
            self._stamp = stamp
            self._servers = read_engine_servers(self._engine_config) or upstreams(self._path)
        return [server for server in self._servers if server not in self.own]

    def open_socket(self, server: str, kind: int) -> socket.socket:
        return socket.socket(
            socket.AF_INET6 if ":" in server else socket.AF_INET, kind | socket.SOCK_NONBLOCK
        )

    async def ask(
        self, data: bytes, question: dnswire.Question, *, stream: bool, wanted: tuple[str, ...] = ()
    ) -> bytes:
        """The answer to a query. ``wanted``: servers to ask instead of the host's."""
        servers = [server for server in wanted if server not in self.own] or self.servers()
        if not servers:
            return dnswire.failure(question, dnswire.NXDOMAIN)
        if self._busy >= FORWARDS_AT_ONCE:
            return dnswire.failure(question, dnswire.SERVFAIL)
        self._busy += 1
        pending: set[asyncio.Task[bytes]] = set()
        try:
            while servers or pending:
                if servers:
                    pending.add(asyncio.create_task(self._try(servers.pop(0), data, question, stream=stream)))
                done, pending = await asyncio.wait(
                    pending,
                    timeout=NEXT_SERVER_AFTER if servers else None,
                    return_when=asyncio.FIRST_COMPLETED,
                )
                for task in done:
                    if reply := task.result():
                        return reply
        finally:
            self._busy -= 1
            for task in pending:
                task.cancel()
        return dnswire.failure(question, dnswire.SERVFAIL)

    async def _try(self, server: str, data: bytes, question: dnswire.Question, *, stream: bool) -> bytes:
        """One server's response; empty if another server should be tried."""
        reply = await self._exchange(server, data, question, stream=stream)
        return b"" if dnswire.is_failure(reply) else reply

    async def _exchange(self, server: str, data: bytes, question: dnswire.Question, *, stream: bool) -> bytes:
        """One server's response; empty if there is none."""
        with contextlib.suppress(OSError, TimeoutError, asyncio.IncompleteReadError):
            async with asyncio.timeout(self._timeout):
                return await (self._ask_stream if stream else self._ask_datagram)(server, data, question)
        return b""

    async def _ask_datagram(self, server: str, data: bytes, question: dnswire.Question) -> bytes:
        loop = asyncio.get_running_loop()
        identifier = secrets.token_bytes(2)
        with self.open_socket(server, socket.SOCK_DGRAM) as udp:
            udp.connect((server, self._port))
            await loop.sock_sendall(udp, identifier + data[2:])
            while True:
                reply = await loop.sock_recv(udp, LARGEST_DATAGRAM)
                # Accept only the answer to this query; anything else is late or forged.
                if (
                    reply[:2] == identifier
                    and reply[12 : 12 + len(question.section)].lower() == question.section.lower()
                ):
                    return data[:2] + reply[2:]

    async def _ask_stream(self, server: str, data: bytes, question: dnswire.Question) -> bytes:
        tcp = self.open_socket(server, socket.SOCK_STREAM)
        try:
            await asyncio.get_running_loop().sock_connect(tcp, (server, self._port))
        except BaseException:
            tcp.close()
            raise
        reader, writer = await asyncio.open_connection(sock=tcp)
        try:
            writer.write(struct.pack("!H", len(data)) + data)
            await writer.drain()
            reply = await reader.readexactly(struct.unpack("!H", await reader.readexactly(2))[0])
        finally:
            writer.close()
        if reply[:2] != data[:2]:
            return dnswire.failure(question, dnswire.SERVFAIL)
        return reply


class NameSource(Protocol):
    """As ``resolver.Zone``."""

    def answer(self, question: dnswire.Question, asker: str, limit: int, /) -> bytes | None: ...

    def servers(self, asker: str, /) -> tuple[str, ...]: ...


def _send(udp: socket.socket, client: tuple[str, int], reply: bytes) -> None:
    try:
        udp.sendto(reply, client)
    except OSError as error:  # the socket is full or closed, and the client will repeat its query
        log.debug("cannot send a response to %s: %s", client[0], error)


class NameServer:
    """Listens on the given addresses, and again when a namespace was recreated."""

    def __init__(self, zone: NameSource, forwarder: Forwarder, port: int = 53) -> None:
        self._zone = zone
        self._forwarder = forwarder
        self._port = port
        self._open: dict[tuple[str, str], tuple[int, Callable[[], None]]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._clients = 0

    def listening(self) -> list[tuple[str, str]]:
        return sorted(self._open)

    async def listen(self, wanted: tuple[tuple[str, str], ...]) -> None:
        """Open and close listeners to match ``wanted``, pairs of (namespace, address). Missing namespaces are retried with the next call."""
        for place in list(self._open):
            identity, close = self._open[place]
            if place not in wanted or _identity(place[0]) != identity:
                del self._open[place]
                close()
                log.info(f"no longer listening on {place[1]} in {place[0]}")
        self._forwarder.own = {address for _, address in wanted}
        for place in wanted:
            if place not in self._open:
                await self._listen(*place)

    async def drain(self, timeout_s: float) -> None:
        """Wait for the responses to forwarded datagrams."""
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=timeout_s)

    async def close(self) -> None:
        for _, close in self._open.values():
            close()
        self._open.clear()
        await cancel_tasks(self._tasks)

    async def _listen(self, netns: str, address: str) -> None:
        identity = _identity(netns)
        if netns and not identity:
            return
        try:
            udp, tcp = open_sockets(netns, address, self._port)
        except OSError as error:
            if error.errno not in {errno.ENOENT, errno.EINVAL}:
                log.error(f"cannot listen for DNS queries on {address} in {netns}, trying again: {error}")
            return
        self._open[netns, address] = (identity, await self.serve(udp, tcp))
        log.info(f"answering DNS queries on {address} in {netns or 'this namespace'}")

    async def serve(self, udp: socket.socket, tcp: socket.socket) -> Callable[[], None]:
        """Answer queries on bound sockets. Returns a function that closes them."""
        loop = asyncio.get_running_loop()
        server = await asyncio.start_server(self._stream, sock=tcp)
        udp.setblocking(False)
        loop.add_reader(udp.fileno(), self._read_datagrams, udp)

        def close() -> None:
            if udp.fileno() >= 0:
                loop.remove_reader(udp.fileno())
            udp.close()
            server.close()

        return close

    # --- answering

    def _read_datagrams(self, udp: socket.socket) -> None:
        """Answer the waiting queries. asyncio's transport reads only one in each turn of the loop."""
        for _ in range(DATAGRAMS_AT_ONCE):
            try:
                data, source = udp.recvfrom(LARGEST_DATAGRAM)
            except OSError:  # none is left, or the kernel reports an earlier response as undeliverable
                return
            self.datagram(data, source, functools.partial(_send, udp, source))

    def datagram(self, data: bytes, source: tuple[str, int], reply: Callable[[bytes], None]) -> None:
        try:
            question = dnswire.read_question(data)
        except dnswire.NotAQuestion as error:
            if error.reply:
                reply(error.reply)
            return
        known = self._zone.answer(question, source[0], question.size)
        if known is not None:
            reply(known)
            return
        if len(self._tasks) >= 2 * FORWARDS_AT_ONCE:
            reply(dnswire.failure(question, dnswire.SERVFAIL))
            return
        wanted = self._zone.servers(source[0])
        task = asyncio.get_running_loop().create_task(self._forward(data, question, wanted, reply))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _forward(
        self,
        data: bytes,
        question: dnswire.Question,
        wanted: tuple[str, ...],
        reply: Callable[[bytes], None],
    ) -> None:
        reply(await self._forwarder.ask(data, question, stream=False, wanted=wanted))

    async def _stream(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._clients += 1
        try:
            source = writer.get_extra_info("peername")[0]
            with contextlib.suppress(OSError, TimeoutError, asyncio.IncompleteReadError):
                while self._clients <= TCP_CLIENTS:
                    async with asyncio.timeout(TCP_IDLE):
                        data = await reader.readexactly(struct.unpack("!H", await reader.readexactly(2))[0])
                        answer = await self._answer_stream(data, source)
                        if not answer:
                            return
                        writer.write(struct.pack("!H", len(answer)) + answer)
                        await writer.drain()
        finally:
            self._clients -= 1
            writer.close()

    async def _answer_stream(self, data: bytes, source: str) -> bytes:
        try:
            question = dnswire.read_question(data)
        except dnswire.NotAQuestion as error:
            return error.reply
        known = self._zone.answer(question, source, dnswire.LARGEST_TCP)
        if known is not None:
            return known
        wanted = self._zone.servers(source)
        return await self._forwarder.ask(data, question, stream=True, wanted=wanted)


def _stat(path: Path) -> tuple[int, ...]:
    try:
        status = path.stat()
    except OSError:
        return ()
    return status.st_ctime_ns, status.st_ino, status.st_size


def _identity(netns: str) -> int:
    return namespaces.identity(netns) if netns else 0


def _require_addresses() -> None:
    """A socket that is bound before its namespace has any route responds from the wrong address."""
    with Path("/proc/thread-self/net/fib_trie").open("rb") as routes:
        if not routes.read(1):
            raise OSError(errno.EINVAL, "the namespace has no address yet")


def open_sockets(netns: str, address: str, port: int) -> tuple[socket.socket, socket.socket]:
    with contextlib.ExitStack() as stack:
        if netns:
            stack.enter_context(namespaces.entered(netns))
        _require_addresses()
        udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        tcp = socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    try:
        for one in (udp, tcp):
            one.setsockopt(socket.SOL_IP, IP_FREEBIND, 1)  # the address may not be configured yet
            one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # an old listener may still be closing
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
        udp.bind((address, port))
        tcp.bind((address, port))
    except OSError:
        udp.close()
        tcp.close()
        raise
    return udp, tcp
