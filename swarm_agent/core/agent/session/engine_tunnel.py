"""Connects this node's engine with a manager whose client wants to run something in a task. The manager asks for it through the session; nothing listens here."""

from __future__ import annotations

import asyncio
import logging
import socket

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.agent.session.manager_clients import ManagerClients
from swarm_agent.core.agent.session.session import first_to_end
from swarm_agent.core.agent.tasks.task_ports import connect_port
from swarm_agent.core.http.client import EngineConnection
from swarm_agent.core.http.hijacked_streams import detach_socket
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.rpc.grpc import Call
from swarm_agent.core.rpc.messages import TunnelPiece, TunnelWanted
from swarm_agent.core.system.sockets import read_batches, reset_on_close
from swarm_agent.shared.api_errors import strip_rpc_prefix

log = logging.getLogger(__name__)


async def open_tunnel(engine: EngineClient, managers: ManagerClients, wanted: TunnelWanted) -> None:
    """Carry bytes until the engine, the wanted port of a container or the manager closes the connection."""
    log.debug("the manager at %s uses this node's engine for a command in a task", wanted.addr)
    try:
        async with managers.use(wanted.addr) as client:
            call = client.bidirectional("Tunnel")
            try:
                sock = await _connect(engine, wanted)
            except SwarmError as err:
                await call.write(TunnelPiece(request_id=wanted.request_id, error=strip_rpc_prefix(str(err))))
                await call.ended()
                return
            with sock:
                await call.write(TunnelPiece(request_id=wanted.request_id, target=wanted.target))
                await first_to_end(_carry(call, sock, wanted), call.ended())
    except SwarmError as err:
        log.debug("the manager at %s ended its connection with this node's engine: %s", wanted.addr, err)


async def _connect(engine: EngineClient, wanted: TunnelWanted) -> socket.socket:
    if wanted.target is not None:
        return await connect_port(engine, wanted.target)
    connection = await EngineConnection.open(engine.socket_path)
    sock, _ = await detach_socket(connection.reader, connection.writer)
    return sock


async def _carry(call: Call, engine: socket.socket, wanted: TunnelWanted) -> None:
    to_engine = asyncio.create_task(_to_engine(call, engine), name="tunnel to the engine")
    try:
        reset_on_close(engine, enabled=True)
        try:
            async for data in read_batches(engine, limits.TUNNEL_PIECE):
                await call.write(TunnelPiece(data))
            # The kernel reports a reset only once, possibly to the writer.
            is_reset = to_engine.done() and isinstance(to_engine.exception(), ConnectionResetError)
        except ConnectionError:
            is_reset = True
        reset_on_close(engine, enabled=False)
        # The engine's reset only means that a command has not read all input.
        await call.write(TunnelPiece(error="reset" if is_reset and wanted.target else ""))
        await call.ended()  # the manager has all of it
    finally:
        to_engine.cancel()
        await asyncio.gather(to_engine, return_exceptions=True)


async def _to_engine(call: Call, engine: socket.socket) -> None:
    while True:
        piece: TunnelPiece = await call.read()
        if not piece.data:
            engine.shutdown(socket.SHUT_WR)
            return
        await asyncio.get_running_loop().sock_sendall(engine, piece.data)
