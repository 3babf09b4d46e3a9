"""Announces a planned restart of this host's agent to the leader."""

from __future__ import annotations

from swarm_agent.core.api.backend import Backend
from swarm_agent.core.http.server import HttpError, Request, Response
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.limits import LONGEST_RESTART_S
from swarm_agent.core.objects.spec.normalise import normalise, parse_json


class RestartAnnouncement(Spec, frozen=True, kw_only=True):
    seconds: int | None = None


async def announce(backend: Backend, request: Request) -> Response:
    """``POST /swarm-agent/announce-restart``."""
    seconds = normalise(parse_json(await request.body()), RestartAnnouncement).seconds or 0
    if not 1 <= seconds <= LONGEST_RESTART_S:
        raise HttpError(400, f"Seconds must be between 1 and {LONGEST_RESTART_S:.0f}, not {seconds}")
    await backend.host.announce_restart(seconds)
    return Response()
