"""Connections with the engines of other nodes: both ends, joined without a network, and a real socket for the engine."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.agent.session import engine_tunnel
from swarm_agent.core.agent.session.engine_tunnel import open_tunnel
from swarm_agent.core.agent.session.manager_clients import ManagerClients
from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.manager import node_tunnels
from swarm_agent.core.manager.node_tunnels import NodeTunnels
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.rpc.messages import ContainerPort, TunnelPiece, TunnelWanted

SIZE = 3_000_000


class Stream:
    """The node's end of a call that ``tunnels`` serves in the same loop."""

    def __init__(self, tunnels: NodeTunnels, node_id: str) -> None:
        self._sent: asyncio.Queue[TunnelPiece | None] = asyncio.Queue(4)
        self._got: asyncio.Queue[TunnelPiece] = asyncio.Queue(4)
        self._serving = asyncio.create_task(self._serve(tunnels, Subject(node_id, "worker", "c")))

    async def _serve(self, tunnels: NodeTunnels, caller: Subject) -> None:
        async for piece in tunnels.serve(caller, self._pieces()):
            await self._got.put(piece)

    async def _pieces(self) -> AsyncIterator[TunnelPiece]:
        while (piece := await self._sent.get()) is not None:
            yield piece

    async def write(self, piece: TunnelPiece) -> None:
        await self._sent.put(piece)

    async def read(self) -> TunnelPiece:
        return await self._got.get()

    async def ended(self) -> None:
        await asyncio.shield(self._serving)


class Home:
    """A manager and a node. ``wanted``: what the node was asked for."""

    def __init__(self, engine: str) -> None:
        self.tunnels = NodeTunnels("10.0.0.1:2378", lambda: "r1", self._ask)
        self.engine = engine
        self.caller = "n2"
        self.reached = True
        self.working: set[asyncio.Task[None]] = set()
        connect: Any = lambda addr: self  # noqa: E731
        self._managers = ManagerClients(connect)

    def bidirectional(self, name: str) -> Stream:
        assert name == "Tunnel"
        return Stream(self.tunnels, self.caller)

    async def close(self) -> None: ...

    async def _ask(self, node_id: str, wanted: TunnelWanted) -> bool:
        if self.reached:
            self.working.add(
                asyncio.create_task(open_tunnel(EngineClient(self.engine), self._managers, wanted))
            )
        return self.reached


def play(
    folder: Path, engine: Callable[[Any, Any], Awaitable[None]], story: Callable[[Home], Awaitable[None]]
) -> None:
    async def main() -> None:
        server = await asyncio.start_unix_server(engine, str(folder / "engine.sock"))
        async with asyncio.timeout(20):
            home = Home(str(folder / "engine.sock"))
            await story(home)
            await asyncio.gather(*home.working)
        server.close()

    asyncio.run(main())


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Until the input ends; then a last word."""
    while data := await reader.read(1000):
        writer.write(data)
        await writer.drain()
    writer.write(b"end")
    writer.close()


async def streams(sock: socket.socket) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    return await asyncio.open_connection(sock=sock)


def test_bytes_in_both_directions_and_the_end_of_each(tmp_path: Path) -> None:
    async def story(home: Home) -> None:
        reader, writer = await streams(await home.tunnels.open("n2"))
        getting = asyncio.create_task(reader.read())
        writer.write(b"x" * SIZE)
        writer.write_eof()
        assert await getting == b"x" * SIZE + b"end"
        writer.close()

    play(tmp_path, echo, story)


def test_a_client_that_leaves_takes_the_connection_with_it(tmp_path: Path) -> None:
    gone = asyncio.Event()

    async def talks_for_ever(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                writer.write(b"y" * 1000)
                await writer.drain()
        except ConnectionError:
            gone.set()

    async def story(home: Home) -> None:
        reader, writer = await streams(await home.tunnels.open("n2"))
        assert await reader.readexactly(5000)
        writer.close()
        await gone.wait()

    play(tmp_path, talks_for_ever, story)


def test_only_the_node_that_was_asked_may_answer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(home: Home) -> None:
        home.caller = "n3"
        with pytest.raises(Unavailable, match=r"node n2 has not answered within 0\.1 s"):
            await home.tunnels.open("n2")

    monkeypatch.setattr(node_tunnels, "OPEN_S", 0.1)
    play(tmp_path, echo, story)


def test_why_there_is_no_connection(tmp_path: Path) -> None:
    async def story(home: Home) -> None:
        home.engine = "/nowhere"
        with pytest.raises(
            Unavailable, match="node n2: cannot reach the Docker Engine at /nowhere: No such file"
        ):
            await home.tunnels.open("n2")
        home.reached = False
        named = NodeTunnels("10.0.0.1:2378", lambda: "r1", home._ask, {"n2": "host2"}.get)
        with pytest.raises(
            Unavailable, match="node host2 is unreachable, because it has no session with the"
        ):
            await named.open("n2")

    play(tmp_path, echo, story)


def test_port_of_a_container_is_connected_instead_of_the_engine(tmp_path, monkeypatch):
    async def connect(_engine, target):
        ours, theirs = socket.socketpair()
        with theirs:
            theirs.sendall(b"port %d" % target.port)
        ours.setblocking(False)
        return ours

    async def story(home):
        reader, writer = await streams(await home.tunnels.open("n2", ContainerPort("c", 80)))
        assert await reader.read() == b"port 80"
        writer.close()

    monkeypatch.setattr(engine_tunnel, "connect_port", connect)
    play(tmp_path, echo, story)


def test_pieces_fit_the_limit_of_the_manager(tmp_path, monkeypatch):
    sizes, write = [], Stream.write

    async def record(stream, piece):
        sizes.append(len(piece.data))
        await write(stream, piece)

    async def send(_reader, writer):
        writer.write(bytes(SIZE))
        writer.close()

    async def story(home):
        reader, writer = await streams(await home.tunnels.open("n2"))
        assert len(await reader.read()) == SIZE
        writer.close()

    monkeypatch.setattr(Stream, "write", record)
    play(tmp_path, send, story)
    assert 64 << 10 < max(sizes) <= limits.TUNNEL_PIECE


def test_reset_of_a_port_marks_the_tunnel_as_broken(tmp_path, monkeypatch):
    async def connect(_engine, _target):
        ours, theirs = socket.socketpair()
        with theirs:
            theirs.sendall(b"half")
            ours.sendall(b"unread")
        ours.setblocking(False)
        return ours

    async def story(home):
        sock = await home.tunnels.open("n2", ContainerPort("c", 80))
        reader, writer = await streams(sock)
        assert (await reader.read(), sock.broken) == (b"half", True)
        writer.close()

    monkeypatch.setattr(engine_tunnel, "connect_port", connect)
    play(tmp_path, echo, story)


def test_older_agent_does_not_expose_its_engine_as_a_port(tmp_path, monkeypatch):
    async def story(home):
        with pytest.raises(Unavailable, match="node n2: its agent cannot forward ports"):
            await home.tunnels.open("n2", ContainerPort("c", 80))

    monkeypatch.setattr(node_tunnels, "TunnelWanted", lambda id_, addr, *_: TunnelWanted(id_, addr))
    play(tmp_path, echo, story)
