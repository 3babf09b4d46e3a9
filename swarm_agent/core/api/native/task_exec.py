"""Running commands in tasks on any node: Docker's calls for ``docker exec``, which the engine of the task's node answers.

Refused until the swarm's label ``options.EXEC`` allows it: with it, access to one manager's API is access to every container.
A deployer also needs its policy's permission, and reaches only containers that the policy allows.
"""

from __future__ import annotations

import asyncio
import re

import h11

from swarm_agent.core.api.backend import Backend, Reader, get_unscoped
from swarm_agent.core.api.leader.execute import note
from swarm_agent.core.api.resolve import resolve, the_cluster
from swarm_agent.core.http.client import MAX_HEAD, EngineConnection
from swarm_agent.core.http.connection_limiter import open_streams
from swarm_agent.core.http.proxy import pass_to
from swarm_agent.core.http.server import HttpError, Request
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.options import EXEC, swarm_label
from swarm_agent.core.objects.spec.normalise import parse_json
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.system.sockets import TunnelSocket

SHOWN = 100  # characters of a program's name in the audit log
QUERY_TIMEOUT_S = 15.0
_DEPLOYER_FIELDS = ("Cmd", "Env", "User", "WorkingDir", "Tty", "AttachStdin", "AttachStdout", "AttachStderr")
_EXEC_ID = re.compile(r"[0-9a-f]{64}")


async def create(backend: Reader, request: Request, wanted: str) -> object:
    """``POST /swarm-agent/tasks/{id}/exec``, as Docker's ``POST /containers/{id}/exec``."""
    task = authorize_task(backend, request, wanted)
    container = get_container(task)
    asked = parse_json(await request.body())
    if get_deployer(request) and not (isinstance(asked, dict) and asked.keys() <= set(_DEPLOYER_FIELDS)):
        raise HttpError(403, f"without the role admin, an exec may have only {', '.join(_DEPLOYER_FIELDS)}")
    command = asked.get("Cmd") if isinstance(asked, dict) else None
    program = str(command[0])[:SHOWN] if isinstance(command, list) and command else "a command"
    # not its arguments and environment, which may hold secrets
    await note(backend, request, f"ran {program} in task {task.name} ({task.id})")
    return await pass_to_engine(backend, request, task, f"/containers/{container}/exec")


async def start(backend: Reader, request: Request, wanted: str, exec_id: str) -> object:
    return await _about_exec(backend, request, wanted, exec_id, "start")


async def resize(backend: Reader, request: Request, wanted: str, exec_id: str) -> object:
    return await _about_exec(backend, request, wanted, exec_id, "resize")


async def inspect(backend: Reader, request: Request, wanted: str, exec_id: str) -> object:
    return await _about_exec(backend, request, wanted, exec_id, "json")


async def _about_exec(backend: Reader, request: Request, wanted: str, exec_id: str, verb: str) -> object:
    """``exec_id`` becomes part of a path on the engine, so it has to be what it seems."""
    task = authorize_task(backend, request, wanted)
    is_known = bool(_EXEC_ID.fullmatch(exec_id))
    if is_known and get_deployer(request):
        found = await query_engine(backend, task, f"/exec/{exec_id}/json")
        is_known = found is not None and found.get("ContainerID") == get_container(task)
    if not is_known:
        raise HttpError(404, f"No such exec instance: {exec_id[:80]}")
    return await pass_to_engine(backend, request, task, f"/exec/{exec_id}/{verb}")


def authorize_task(backend: Reader, request: Request, wanted: str) -> Task:
    """Return the task if the caller may run commands in it."""
    store = get_unscoped(backend).store
    if get_deployer(request):
        authorizer = get_unscoped(backend).extensions.api.load_manager().require_authorizer()
        authorizer.check_exec(store, resolve(backend.store, Task, wanted))
    if not swarm_label(the_cluster(store).spec.labels, EXEC):
        raise HttpError(
            403,
            "running commands in tasks is not allowed in this swarm; to allow it, run swarmctl exec --allow",
        )
    return resolve(backend.store, Task, wanted)


def get_deployer(request: Request) -> str:
    """Return the caller's identity, or "" for an admin."""
    return "" if request.identity is None or request.identity.is_admin else request.identity.id


def get_container(task: Task) -> str:
    container = task.status.container
    if container is None or not container.container_id:
        raise HttpError(409, f"task {task.id} has no container: it is {task.status.state.word}")
    return container.container_id


async def pass_to_engine(backend: Reader, request: Request, task: Task, path: str, query: str = "") -> object:
    """Let the engine of the task's node respond. ``query`` replaces the request's."""
    query = query or request.target.partition("?")[2]
    target = f"{path}{'?' if query else ''}{query}".encode("latin-1")
    return await pass_to(await connect_engine(get_unscoped(backend), task.node_id), request, target)


async def query_engine(backend: Reader, task: Task, path: str) -> Json | None:
    """Return an object of the engine of the task's node, or None if it does not exist."""
    engine = await connect_engine(get_unscoped(backend), task.node_id)
    try:
        async with asyncio.timeout(QUERY_TIMEOUT_S):
            head = h11.Request(method="GET", target=path, headers=[("Host", "docker")])
            await engine.send(head, h11.EndOfMessage())
            status = (await engine.response()).status_code
            body = b"".join([piece async for piece in engine.body()])
    except OSError as error:  # includes the timeout
        raise HttpError(504, f"the engine of task {task.id} did not respond") from error
    finally:
        engine.close()
    if status not in (200, 404):
        raise HttpError(502, f"the engine of task {task.id} responded with status {status}")
    return parse_json(body) if status == 200 else None


async def connect_engine(backend: Backend, node_id: str) -> EngineConnection:
    if node_id == backend.node_id:
        return await EngineConnection.open(backend.engine.socket_path)
    sock = await backend.engine_of(node_id)
    engine = EngineConnection(*await open_streams(sock, limit=MAX_HEAD))
    engine.is_broken = lambda: isinstance(sock, TunnelSocket) and sock.broken
    return engine
