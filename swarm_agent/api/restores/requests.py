"""The requests with which a client has a restore planned (feature level 13), and their responses."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from swarm_agent.api.answers import ApiAnswer
from swarm_agent.api.backend import Reader
from swarm_agent.api.extensions.volume_operations import parse_restore, require_restore_plans
from swarm_agent.api.volume_views import VolumeBackupView
from swarm_agent.control.restore import plans
from swarm_agent.control.restore.plans import Presence, RestoreRemark, RestoreSelection
from swarm_agent.http.server import HttpError, Request, Response, json_response
from swarm_agent.objects.commands import StartVolumeOperation

PLAN = "plan-restore"  # as the operation of a command


class PlannedVolumeView(ApiAnswer, frozen=True, kw_only=True):
    """``Present``: the data that is replaced, on ``Host``. ``BackupOf``: the name of the backup's repository.

    ``Backup`` is null for a kept copy. ``SavedAt``: the time of the backup or copy, if it is known.
    """

    name: str
    present: Presence
    host: str
    backup: VolumeBackupView | None = None
    backup_of: str = ""
    saved_at: str | None = None


class RestorePlanView(ApiAnswer, frozen=True, kw_only=True):
    """The ``Volumes`` that are restored together on ``Node``, or else the ``Refusal`` of ``OnlyLost``.

    ``BackupProblem``: why no backup was found. The restore can start anyway, because its own node may reach
    a repository that the listing did not.
    """

    volumes: list[PlannedVolumeView] = []
    node: str = ""
    warnings: list[RestoreRemark] = []
    refusal: RestoreRemark | None = None
    backup_problem: RestoreRemark | None = None


async def select(backend: Reader, request: Request) -> Response:
    """``scope``: auto, lost or all. Without ``stack``, all volumes with backups are considered."""
    require_restore_plans(backend)
    if (scope := request.query.get("scope", "auto")) not in plans.SCOPES:
        raise HttpError(400, f"scope {scope!r} is none of {', '.join(plans.SCOPES)}")
    selection: RestoreSelection = plans.select_volumes(backend.store, request.query.get("stack", ""), scope)
    return json_response(msgspec.to_builtins(selection))


async def parse_plan(backend: Reader, request: Request, wanted: str) -> StartVolumeOperation:
    require_restore_plans(backend)
    return replace(await parse_restore(backend, request, wanted), operation=PLAN, dry_run=True)
