"""``/distribution/NAME/json``: the managers respond for uploaded images, and the engine for all others.

On a manager, a request without a login uses the swarm's.
"""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

from swarm_agent.core.api.backend import Backend
from swarm_agent.core.api.readiness import current, is_managing, must_be_manager
from swarm_agent.core.http.proxy import pass_through
from swarm_agent.core.http.server import Request, json_response
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.registries import login_for


async def inspect(backend: Backend, request: Request, wanted: str) -> Any:
    if not is_uploaded(wanted):
        given = request.header("X-Registry-Auth")
        swarms = "" if given or not is_managing(backend) else login_for(wanted, backend.store.logins.get)
        if request.has_connection and not swarms:
            return await pass_through(request, backend.engine.socket_path)
        headers = {"X-Registry-Auth": given or swarms} if given or swarms else {}
        path = f"/distribution/{quote(wanted)}/json"
        return json_response(await backend.engine.call("GET", path, headers=headers))
    await must_be_manager(backend)
    await current(backend)
    from swarm_agent.images.api.image_views import describe_distribution  # noqa: PLC0415 - workers never need it

    return json_response(describe_distribution(backend.store, wanted))
