"""Connections from this manager, whether it leads or not, with the engines of other nodes. The leader passes the request on, and the node opens the connection."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable

from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.rpc.messages import ContainerPort, TunnelPiece, TunnelWanted
from swarm_agent.core.system import slowness
from swarm_agent.core.system.sockets import TunnelSocket, enlarge_buffer, read_batches
from swarm_agent.core.system.waiting import await_shielded

OPEN_S = 10.0  # how long a node may take to connect its engine

Ask = Callable[[str, TunnelWanted], Awaitable[bool]]
"""Pass a request on to the node with this id; returns whether it has a session with the leader. Raises SwarmError if there is no leader."""


class _Request:
    """``sock`` is the manager's end; the client of the engine has the other one."""

    def __init__(
        self, node_id: str, sock: socket.socket, peer: TunnelSocket, target: ContainerPort | None
    ) -> None:
        self.target = target
        self.peer = peer
        self.node_id = node_id
        self.sock = sock
        self.answer: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        """Why there is no connection; "" if there is one, which then owns ``sock``."""


class NodeTunnels:
    """``addr``: the RPC address of this manager. ``get_name``: returns a node's name for its id."""

    def __init__(
        self, addr: str, new_id: Callable[[], str], ask: Ask, get_name: Callable[[str], str] = str
    ) -> None:
        self._get_name = get_name
        self._addr = addr
        self._new_id = new_id
        self._ask = ask
        self._requests: dict[str, _Request] = {}

    async def open(self, node_id: str, target: ContainerPort | None = None) -> socket.socket:
        """A connection with a node's engine, or with ``target`` on that node. Raises SwarmError."""
        ours, other = socket.socketpair()
        theirs = TunnelSocket(fileno=other.detach())
        ours.setblocking(False)
        for sock in (ours, theirs):
            enlarge_buffer(sock, limits.TUNNEL_PIECE)
        request_id = self._new_id()
        request = self._requests[request_id] = _Request(node_id, ours, theirs, target)
        try:
            await self._connected(request, TunnelWanted(request_id, self._addr, target))
        except BaseException:
            theirs.close()
            if not request.answer.done() or request.answer.cancelled() or request.answer.result():
                ours.close()
            raise
        finally:
            del self._requests[request_id]
        return theirs

    async def _connected(self, request: _Request, wanted: TunnelWanted) -> None:
        node = f"node {self._get_name(request.node_id)}"
        if not await self._ask(request.node_id, wanted):
            raise Unavailable(
                f"{node} is unreachable, because it has no session with the leader. See swarmctl doctor"
            ).with_cause(Cause.NO_LEADER)
        try:
            async with slowness.timeout(OPEN_S):
                trouble = await await_shielded(request.answer)
        except TimeoutError as err:
            raise Unavailable(f"{node} has not answered within {OPEN_S:g} s") from err
        if trouble:
            raise Unavailable(f"{node}: {trouble}")

    async def serve(
        self, caller: Subject, pieces: AsyncIterator[TunnelPiece]
    ) -> AsyncGenerator[TunnelPiece, None]:
        """Carry bytes between a node and the client for which it has opened this connection."""
        first = await anext(pieces, None)
        request = self._requests.get(first.request_id) if first is not None else None
        if first is None or request is None or request.node_id != caller.node_id or request.answer.done():
            return  # the client has given up, or never was
        # An agent that does not know the field has connected its engine, which the client must not get.
        error = first.error or ("" if first.target == request.target else "its agent cannot forward ports")
        request.answer.set_result(error)
        if error:
            return
        receiving = asyncio.create_task(_receive(request, pieces), name=f"tunnel of {caller.node_id}")
        try:
            with contextlib.suppress(ConnectionError):
                async for data in read_batches(request.sock, limits.TUNNEL_PIECE):
                    yield TunnelPiece(data)
            if not (receiving.done() or request.peer.is_reset()):
                yield TunnelPiece()
                await receiving
        finally:
            receiving.cancel()
            await asyncio.gather(receiving, return_exceptions=True)
            request.sock.close()


async def _receive(request: _Request, pieces: AsyncIterator[TunnelPiece]) -> None:
    """Until the engine has closed the connection, or the node is gone."""
    loop = asyncio.get_running_loop()
    sock, broken = request.sock, True
    try:
        async for piece in pieces:
            if not piece.data:
                broken = bool(piece.error)
                return
            await loop.sock_sendall(sock, piece.data)
    except ConnectionError:
        broken = False  # the client has left
    finally:
        request.peer.broken = broken
        with contextlib.suppress(OSError):
            sock.shutdown(socket.SHUT_WR)
