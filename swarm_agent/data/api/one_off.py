"""One-off tasks. A client creates one, waits until it is ready, attaches, starts it, and removes it."""

from __future__ import annotations

import msgspec

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.native.task_exec import (
    get_container,
    get_deployer,
    pass_to_engine,
    query_engine,
)
from swarm_agent.core.http.hijacked_streams import INTERRUPTED
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import CreateOneOff, RenewOneOff
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.normalise import parse_json
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.data.api.one_off_writes import find_task

MAX_BODY = 1 << 20


class OneOffRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """An empty Entrypoint removes the service's. Slot selects the replica whose data is used."""

    cmd: tuple[str, ...] = ()
    entrypoint: tuple[str, ...] | None = None
    env: tuple[str, ...] = ()
    user: str = ""
    working_dir: str = ""
    tty: bool = False
    slot: int = 0


async def parse_create(_backend: Reader, request: Request, wanted: str) -> CreateOneOff:
    try:
        body = msgspec.convert(parse_json(await request.body(MAX_BODY)), OneOffRequest)
    except msgspec.ValidationError as error:
        raise HttpError(400, f"invalid one-off task: {error}") from None
    if not any((body.entrypoint or body.cmd)[:1]):
        raise HttpError(400, "the command is empty")
    if not 0 <= body.slot < 1 << 31:
        raise HttpError(400, "the field Slot must be the number of a replica")
    return CreateOneOff(
        wanted, body.cmd, body.entrypoint, body.env, body.user, body.working_dir, body.tty, body.slot
    )


async def parse_renew(_backend: Reader, _request: Request, wanted: str) -> RenewOneOff:
    return RenewOneOff(wanted)


async def parse_start(_backend: Reader, _request: Request, wanted: str) -> RenewOneOff:
    return RenewOneOff(wanted, start=True)


async def attach(backend: Reader, request: Request, wanted: str) -> object:
    task = _find(backend, request, wanted)
    if task.desired_state != TaskState.READY:
        raise HttpError(409, "a one-off task can be attached only before it starts")
    path = f"/containers/{get_container(task)}/attach"
    return await pass_to_engine(backend, request, task, path, "stream=1&stdin=1&stdout=1&stderr=1")


async def resize(backend: Reader, request: Request, wanted: str) -> object:
    task = _find(backend, request, wanted)
    return await pass_to_engine(backend, request, task, f"/containers/{get_container(task)}/resize")


async def inspect(backend: Reader, request: Request, wanted: str) -> Response:
    """Return the container's exit code, or null. As for an exec, this fails if output was lost."""
    task = _find(backend, request, wanted)
    if await request.connection.streams.is_interrupted(request.head):
        raise HttpError(502, INTERRUPTED)
    found = await query_engine(backend, task, f"/containers/{get_container(task)}/json")
    if found is None:
        raise HttpError(404, "the container of the one-off task was removed")
    state = found["State"]
    has_ended = state["Status"] in ("exited", "dead") or state["ExitCode"] or task.status.state.terminal
    return json_response({"ExitCode": state["ExitCode"] if has_ended else None})


def _find(backend: Reader, request: Request, wanted: str) -> Task:
    return find_task(backend.store, wanted, get_deployer(request))
