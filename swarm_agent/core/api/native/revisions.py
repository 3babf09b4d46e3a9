"""Calls that the docker command has no verb for: revisions, rolling back to them, pausing updates, running jobs again, rebalancing."""

from __future__ import annotations

from typing import Any

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.api.views import time_text
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import (
    PauseUpdate,
    Rebalance,
    RetryService,
    RollBackToRevision,
    RunJob,
    SetRegistryAuth,
)
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.normalise import parse_json
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.shared.hidden_values import HIDDEN

MAX_PARALLEL = 1000  # tasks of one service that may move at a time


async def list_(backend: Reader, request: Request, wanted: str) -> Response:
    """``GET /swarm-agent/services/{id}/revisions``: the kept revisions, newest first."""
    # An id is a digest of the environment, with which a viewer could check guesses.
    is_viewer = request.identity is not None and request.identity.role == "viewer"
    service = resolve(backend.store, Service, wanted)
    found = sorted(
        backend.store.revisions.by("service", service.id),
        key=lambda r: (r.number, r.created_at),
        reverse=True,
    )
    tasks: dict[str, int] = {}
    for task in backend.store.tasks.by("service", service.id):
        if not task.status.state.terminal:
            tasks[task.revision_id] = tasks.get(task.revision_id, 0) + 1
    return json_response(
        [
            {
                "Number": r.number,
                "ID": HIDDEN if is_viewer else r.id,
                "CreatedAt": time_text(r.created_at),
                "Image": defaults.container(r.template).image or "",
                "Tasks": tasks.get(r.id, 0),
                "Current": r.id == service.revision_id,
                "Previous": r.id == service.previous_revision_id,
            }
            for r in found
        ]
    )


async def parse_roll_back(backend: Reader, request: Request, wanted: str) -> RollBackToRevision:  # noqa: ARG001
    """``POST /swarm-agent/services/{id}/rollback?to=N``."""
    return RollBackToRevision(wanted, request.query.get("to", ""))


async def parse_pause(backend: Reader, request: Request, wanted: str) -> PauseUpdate:  # noqa: ARG001
    """``POST /swarm-agent/services/{id}/pause``."""
    return PauseUpdate(wanted)


async def parse_registry_auth(backend: Reader, request: Request, wanted: str) -> SetRegistryAuth:  # noqa: ARG001
    """``POST /swarm-agent/services/{id}/registry-auth``."""
    header = request.header("x-registry-auth")
    if not header:
        raise HttpError(400, "the header X-Registry-Auth is required")
    return SetRegistryAuth(wanted, header)


async def parse_retry(backend: Reader, request: Request, wanted: str) -> RetryService:  # noqa: ARG001
    """``POST /swarm-agent/services/{id}/retry``."""
    return RetryService(wanted)


async def parse_run(backend: Reader, request: Request, wanted: str) -> RunJob:  # noqa: ARG001
    """``POST /swarm-agent/services/{id}/run``."""
    return RunJob(wanted, force=flag(request, "force"))


async def parse_rebalance(backend: Reader, request: Request) -> Rebalance:  # noqa: ARG001
    """``POST /swarm-agent/rebalance``: the tasks that would move; ``{"Apply": true}`` moves them.

    ``Services``: names or ids; all services if there are none. ``Parallel``: how many tasks of a service move at a time (default 1).
    """
    raw = parse_json(await request.body())
    if not isinstance(raw, dict):
        raise HttpError(400, "the body must be a JSON object with Services, Parallel and Apply")
    asked: dict[str, Any] = raw
    unknown = set(asked) - {"Services", "Parallel", "Apply"}
    if unknown:
        raise HttpError(400, f"unknown field {min(unknown)}: the fields are Services, Parallel, Apply")
    parallel = asked.get("Parallel", 1)
    if not isinstance(parallel, int) or isinstance(parallel, bool) or not 0 < parallel <= MAX_PARALLEL:
        raise HttpError(400, f"Parallel: {parallel!r} is not a number from 1 to {MAX_PARALLEL}")
    if not isinstance(asked.get("Apply") or False, bool):
        raise HttpError(400, f"Apply: {asked['Apply']!r} is neither true nor false")
    names = asked.get("Services") or []
    if not isinstance(names, list) or not all(isinstance(n, str) for n in names):
        raise HttpError(400, "the field Services must be a list of names or ids")
    return Rebalance(tuple(names), parallel, bool(asked.get("Apply")))
