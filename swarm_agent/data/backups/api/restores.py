"""The requests with which a client has a restore planned."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import StartVolumeOperation
from swarm_agent.data.api.volume_operations import parse_restore
from swarm_agent.data.backups.api.restore_views import PLAN
from swarm_agent.data.backups.restore import plans
from swarm_agent.data.backups.restore.plans import RestoreSelection


async def select(backend: Reader, request: Request) -> Response:
    """``scope``: auto, lost or all. Without ``stack``, all volumes with backups are considered."""
    if (scope := request.query.get("scope", "auto")) not in plans.SCOPES:
        raise HttpError(400, f"scope {scope!r} is none of {', '.join(plans.SCOPES)}")
    selection: RestoreSelection = plans.select_volumes(backend.store, request.query.get("stack", ""), scope)
    return json_response(msgspec.to_builtins(selection))


async def parse_plan(backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    return replace(await parse_restore(backend, request, wanted), operation=PLAN, dry_run=True)
