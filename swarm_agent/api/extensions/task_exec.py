"""Running commands in tasks on any node: Docker's calls for ``docker exec``, which the engine of the task's node answers.

Refused until the swarm's label ``options.EXEC`` allows it: with it, access to one manager's API is access to every container.
"""

from __future__ import annotations

import re

from swarm_agent.api.backend import Backend, Reader
from swarm_agent.api.leader.execute import note
from swarm_agent.api.resolve import resolve, the_cluster
from swarm_agent.http.client import MAX_HEAD, EngineConnection, TunnelSocket
from swarm_agent.http.connection_limiter import open_streams
from swarm_agent.http.proxy import pass_to
from swarm_agent.http.server import HttpError, Request
from swarm_agent.objects.labels.options import EXEC, swarm_label
from swarm_agent.objects.spec.normalise import parse_json
from swarm_agent.objects.stored.records import Task

SHOWN = 100  # characters of a program's name in the audit log
_EXEC_ID = re.compile(r"[0-9a-f]{64}")


async def create(backend: Backend, request: Request, wanted: str) -> object:
    """``POST /swarm-agent/tasks/{id}/exec``, as Docker's ``POST /containers/{id}/exec``."""
    task = _task(backend, wanted)
    container = task.status.container
    if container is None or not container.container_id:
        raise HttpError(409, f"task {task.id} has no container: it is {task.status.state.word}")
    asked = parse_json(await request.body())
    command = asked.get("Cmd") if isinstance(asked, dict) else None
    program = str(command[0])[:SHOWN] if isinstance(command, list) and command else "a command"
    # not its arguments and environment, which may hold secrets
    await note(backend, request, f"ran {program} in task {task.name} ({task.id})")
    return await _pass(backend, request, task, f"/containers/{container.container_id}/exec")


async def start(backend: Backend, request: Request, wanted: str, exec_id: str) -> object:
    return await _about_exec(backend, request, wanted, exec_id, "start")


async def resize(backend: Backend, request: Request, wanted: str, exec_id: str) -> object:
    return await _about_exec(backend, request, wanted, exec_id, "resize")


async def inspect(backend: Backend, request: Request, wanted: str, exec_id: str) -> object:
    return await _about_exec(backend, request, wanted, exec_id, "json")


async def _about_exec(backend: Backend, request: Request, wanted: str, exec_id: str, verb: str) -> object:
    """``exec_id`` becomes part of a path on the engine, so it has to be what it seems."""
    task = _task(backend, wanted)
    if not _EXEC_ID.fullmatch(exec_id):
        raise HttpError(404, f"No such exec instance: {exec_id[:80]}")
    return await _pass(backend, request, task, f"/exec/{exec_id}/{verb}")


def _task(backend: Reader, wanted: str) -> Task:
    if not swarm_label(the_cluster(backend.store).spec.labels, EXEC):
        raise HttpError(
            403, "running commands in tasks is not allowed in this swarm; swarmctl exec --allow changes that"
        )
    return resolve(backend.store, Task, wanted)


async def _pass(backend: Backend, request: Request, task: Task, path: str) -> object:
    query = request.target.partition("?")[2]
    target = f"{path}{'?' if query else ''}{query}".encode("latin-1")
    return await pass_to(await connect_engine(backend, task.node_id), request, target)


async def connect_engine(backend: Backend, node_id: str) -> EngineConnection:
    if node_id == backend.node_id:
        return await EngineConnection.open(backend.engine.socket_path)
    sock = await backend.engine_of(node_id)
    engine = EngineConnection(*await open_streams(sock, limit=MAX_HEAD))
    engine.is_broken = lambda: isinstance(sock, TunnelSocket) and sock.broken
    return engine
