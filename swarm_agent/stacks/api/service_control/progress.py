"""``POST /swarm-agent/services/control/progress``: the outcome of a stop, start, restart or scaling."""

from __future__ import annotations

import re

import msgspec

from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.errors import UNDECODABLE
from swarm_agent.core.objects.spec.service_control import ControlServices
from swarm_agent.stacks.api.progress import describe_outcome, progress_of
from swarm_agent.stacks.api.service_control.requests import select_services
from swarm_agent.stacks.api.stack_views import OutcomeView, ProgressView
from swarm_agent.stacks.deployments.control_outcome import judge_control


class ControlProgressView(ApiAnswer, frozen=True, kw_only=True):
    services: list[ProgressView]
    outcome: OutcomeView


class AwaitedControl(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """Change is that of the response, and Services has the full names of the services to wait for."""

    change: str
    services: tuple[str, ...]


async def show_progress(backend: Reader, request: Request) -> Response:
    """The names are in the body, because those of a large stack would not fit into a URL."""
    try:
        given = msgspec.json.decode(await request.body(), type=AwaitedControl)
    except UNDECODABLE as err:
        raise HttpError(400, f"invalid request for the outcome of an action: {err}") from err
    match = re.fullmatch(r"(stop|start|restart|scale)-([0-9]{1,20})-([0-9]{1,20})", given.change)
    if match is None or not given.services:
        raise HttpError(
            400,
            "the request needs the field Change from the action's response, and at least one entry in "
            "Services",
        )
    store, now = backend.store, backend.now()
    listed = select_services(store, ControlServices("start", services=given.services))
    services = list({one.id: one for one in listed}.values())
    is_applied = store.index >= int(match[2])
    outcome = judge_control(store, services, match[1], int(match[3]), now, is_applied=is_applied)
    return json_response(
        {
            "Services": [progress_of(store, service, now) for service in services],
            "Outcome": await describe_outcome(backend, request, outcome),
        }
    )
