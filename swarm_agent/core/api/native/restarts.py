"""Announces a planned restart of this host's agent to the leader."""

from __future__ import annotations

import re

from swarm_agent.core.api.backend import Backend
from swarm_agent.core.http.server import HttpError, Request, Response
from swarm_agent.core.objects.limits import LONGEST_RESTART_S


async def announce(backend: Backend, request: Request) -> Response:
    """``POST /swarm-agent/announce-restart?seconds=N``."""
    text = request.query.get("seconds", "")
    if not re.fullmatch("[0-9]{1,9}", text) or not 1 <= int(text) <= LONGEST_RESTART_S:
        raise HttpError(400, f"seconds must be a number from 1 to {LONGEST_RESTART_S:.0f}, not {text!r}")
    await backend.host.announce_restart(int(text))
    return Response()
