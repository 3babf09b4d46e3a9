"""``/swarm-agent/backup``, ``state-backup`` and ``recover``: backing up and restoring a swarm."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator

import msgspec

from swarm_agent.core.api.backend import Backend, Reader
from swarm_agent.core.api.leader.execute import note
from swarm_agent.core.api.query import flag
from swarm_agent.core.http.server import HttpError, Request, Response, Streamed, json_response
from swarm_agent.core.manager.backup import parse_backup_key
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.commands import BackUpState
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.objects.spec.specs import RecoverOptions
from swarm_agent.core.store import rehearsal
from swarm_agent.data.backups.api.state_backup_views import show_state_backup

MAX_ARCHIVE = 1 << 30
KEY_HEADER = "x-backup-key"


class BackupRequest(Spec, frozen=True, kw_only=True, forbid_unknown_fields=True):
    key: str | None = None


async def backup(backend: Backend, request: Request) -> Streamed:
    """The body is ``{"Key": "SWMBAK-1-..."}``, the response an archive that is encrypted with this key. Any manager can make it."""
    key = parse_backup_key(normalise(parse_json(await request.body()), BackupRequest).key or "")
    if not backend.is_manager:
        raise HttpError(503, "This node is not a swarm manager. Make the backup on a manager.")
    pieces = await backend.host.backup(key)
    await note(backend, request, "made a backup of the swarm")
    return Streamed(_stream(pieces), headers=(("Content-Type", "application/octet-stream"),))


async def _stream(pieces: Iterator[bytes]) -> AsyncGenerator[bytes, None]:
    for piece in pieces:
        yield piece
        await asyncio.sleep(0)  # a piece takes a few milliseconds, and there may be thousands


async def inspect_target(backend: Reader, _request: Request) -> Response:
    return json_response(msgspec.to_builtins(show_state_backup(backend.store, backend.now())))


async def parse_target_backup(_backend: Reader, _request: Request) -> BackUpState:
    return BackUpState()


async def recover(backend: Backend, request: Request) -> Response:
    """The body is the archive, the header its key, the query this host's addresses. Responds with the new node's id."""
    return await _restore(backend, request, None)


async def rehearse(backend: Backend, request: Request) -> Response:
    """Like ``recover``, but the restored swarm is a rehearsal."""
    mode = rehearsal.CONNECTED if flag(request, "AllowCalls") else rehearsal.ISOLATED
    return await _restore(backend, request, mode)


async def _restore(backend: Backend, request: Request, mode: str | None) -> Response:
    if backend.state != "inactive":
        raise HttpError(
            503,
            "This node is part of a swarm. Recover the backup on a host that is in no swarm, or leave this swarm first.",
        )
    key = parse_backup_key(request.header(KEY_HEADER))
    given = {k: v for k, v in request.query.items() if v and k != "AllowCalls"}
    options = normalise({**given, "ByDefault": flag(request, "ByDefault"), "Rehearsal": mode}, RecoverOptions)
    return json_response(await backend.host.recover(options, await request.body(MAX_ARCHIVE), key))
