"""Connects a client to a TCP port of a task on any node. It needs the same rights as ``task_exec``."""

from __future__ import annotations

import asyncio
import logging
import re
from weakref import WeakKeyDictionary

import h11

from swarm_agent.core.agent.tasks.task_ports import connect_port
from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.api.leader.execute import note
from swarm_agent.core.api.native.task_exec import authorize_task, get_container
from swarm_agent.core.http.hijacked_streams import splice
from swarm_agent.core.http.server import HANDED_OVER, HttpError, Request, Response
from swarm_agent.core.objects.features import LEVEL_14
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.rpc.messages import ContainerPort
from swarm_agent.core.store import Store

log = logging.getLogger(__name__)

AUDIT_EVERY_S = 600.0  # a browser's connections would push all other entries out of the audit log
_SWITCH = [("Connection", "Upgrade"), ("Upgrade", "tcp")]
_audited: WeakKeyDictionary[Store, dict[tuple[str, str], float]] = WeakKeyDictionary()  # until when


async def forward(backend: Reader, request: Request, wanted: str) -> object:
    """``POST /swarm-agent/tasks/{id}/forward``. Without the header Upgrade, it only checks the request."""
    task = authorize_task(backend, request, wanted)
    port = request.query.get("port", "")
    if not (re.fullmatch("[0-9]{1,5}", port) and 0 < int(port) < 1 << 16):
        raise HttpError(400, "port must be a number from 1 to 65535")
    target, own = ContainerPort(get_container(task), int(port)), get_unscoped(backend)
    _check_level(own.store, task)
    if not request.header("upgrade"):
        return Response(204)
    await request.body()
    await _audit(backend, request, f"forwarded port {target.port} of task {task.name} ({task.id})")
    is_local, client = task.node_id == own.node_id, request.connection
    with await (
        connect_port(own.engine, target) if is_local else own.engine_of(task.node_id, target)
    ) as sock:
        sock.setblocking(False)
        await client.send(h11.InformationalResponse(status_code=101, headers=_SWITCH, reason=b"UPGRADED"))
        await splice(client.reader, client.writer, sock, client.http.trailing_data[0])
        await client.finish_output()
    return HANDED_OVER


def _check_level(store: Store, task: Task) -> None:
    if store.feature_level < LEVEL_14:
        advice = "upgrade all managers, and unset swarm_agent_feature_level"
        raise HttpError(501, f"port forwarding needs feature level 14: {advice}")
    node = store.nodes.get(task.node_id)
    if node is not None and node.feature_level < LEVEL_14:
        name = node.description.hostname
        raise HttpError(501, f"the agent of node {name} is too old to forward ports: upgrade it to 0.12")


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
    if not backend.leaderless_s():  # otherwise the entry is lost
        recent[user, text] = now + AUDIT_EVERY_S
    await note(backend, request, text)
