"""Connects a client to a TCP port of a task on any node. It needs the same rights as ``task_exec``."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
import socket
from functools import partial
from weakref import WeakKeyDictionary

import h11

from swarm_agent.core.agent.tasks.task_ports import connect_port
from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.api.leader.execute import note
from swarm_agent.core.api.native.task_exec import authorize_task, get_container
from swarm_agent.core.api.readiness import current, must_be_manager
from swarm_agent.core.http.hijacked_streams import splice
from swarm_agent.core.http.multiplexing import PROTOCOL, SUPPORT_HEADER, MultiplexedStream, Multiplexer
from swarm_agent.core.http.server import HANDED_OVER, ClientConnection, HttpError, Request, Response
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.rpc.messages import ContainerPort
from swarm_agent.core.store import Store

log = logging.getLogger(__name__)

AUDIT_EVERY_S = 600.0  # a browser's connections would push all other entries out of the audit log
_audited: WeakKeyDictionary[Store, dict[tuple[str, str], float]] = WeakKeyDictionary()  # until when


async def forward(backend: Reader, request: Request, wanted: str) -> object:
    """``POST /swarm-agent/tasks/{id}/forward``. Without the header Upgrade, it only checks the request.

    With it, the route carries one connection.
    """
    task, target = _authorize(backend, request, wanted, request.query.get("port", ""))
    if not request.header("upgrade"):
        return Response(204, headers=((SUPPORT_HEADER, PROTOCOL),))
    await request.body()
    client = request.connection
    with await _connect(backend, request, task, target) as sock:
        sock.setblocking(False)
        await _switch(client, "tcp")
        await splice(client.reader, client.writer, sock, client.http.trailing_data[0])
        await client.finish_output()
    return HANDED_OVER


async def multiplex(backend: Reader, request: Request) -> object:
    """``POST /swarm-agent/forward``. Each stream is opened with a port, a space and a task's id."""
    if request.header("upgrade") != PROTOCOL:
        raise HttpError(400, f"this route needs the header Upgrade: {PROTOCOL}")
    await request.body()
    client = request.connection
    if client.http.trailing_data[0]:
        raise HttpError(400, "frames may only be sent after the response")
    await _switch(client, PROTOCOL)
    await Multiplexer(client.reader.readexactly, client.writer).run(partial(_serve_stream, backend, request))
    return HANDED_OVER


async def _serve_stream(backend: Reader, request: Request, stream: MultiplexedStream, opening: bytes) -> None:
    port, _, wanted = opening[:200].decode(errors="replace").partition(" ")
    with contextlib.suppress(SwarmError, OSError), stream:  # the stream's reset has the message
        await must_be_manager(backend)
        await current(backend)
        try:
            task, target = _authorize(backend, request, wanted, port)
        except SwarmError as err:
            if err.http_status == 403 and request.record_refusal is not None:
                await request.record_refusal(str(err))
            raise
        with await _connect(backend, request, task, target) as sock:
            await stream.serve(sock)


def _authorize(backend: Reader, request: Request, wanted: str, port: str) -> tuple[Task, ContainerPort]:
    task = authorize_task(backend, request, wanted)
    if not (re.fullmatch("[0-9]{1,5}", port) and 0 < int(port) < 1 << 16):
        raise HttpError(400, "port must be a number from 1 to 65535")
    return task, ContainerPort(get_container(task), int(port))


async def _connect(backend: Reader, request: Request, task: Task, target: ContainerPort) -> socket.socket:
    await _audit(backend, request, f"forwarded port {target.port} of task {task.name} ({task.id})")
    own = get_unscoped(backend)
    if task.node_id == own.node_id:
        return await connect_port(own.engine, target)
    return await own.engine_of(task.node_id, target)


async def _switch(client: ClientConnection, protocol: str) -> None:
    headers = [("Connection", "Upgrade"), ("Upgrade", protocol)]
    await client.send(h11.InformationalResponse(status_code=101, headers=headers, reason=b"UPGRADED"))


async def _audit(backend: Reader, request: Request, text: str) -> None:
    """Record a user's first connection to a port in the audit log, and further ones in the journal."""
    store, now = get_unscoped(backend).store, asyncio.get_running_loop().time()
    user = (
        request.credential.fingerprint if request.credential else re.sub(r"^process \d+", "", request.client)
    )
    recent = _audited[store] = {key: end for key, end in _audited.get(store, {}).items() if end > now}
    if (user, text) in recent:
        log.info("%s: %s", request.client, text)
        return
    recent[user, text] = now + AUDIT_EVERY_S  # first, so that a burst of connections makes one entry
    is_stored = False
    try:
        is_stored = await note(backend, request, text)
    finally:
        if not is_stored:
            _audited[store].pop((user, text), None)
