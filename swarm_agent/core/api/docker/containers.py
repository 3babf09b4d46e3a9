"""``/containers``: everything is the engine's; networks of the swarm have their given names here, and ``create`` puts containers on attachable ones."""

from __future__ import annotations

from typing import Any
from urllib.parse import urlencode

import msgspec

from swarm_agent.core.api.backend import Backend
from swarm_agent.core.api.docker.container_filters import ContainerFilters
from swarm_agent.core.api.docker.given_names import GivenNames, given_names
from swarm_agent.core.api.docker.task_containers import restore_task_settings
from swarm_agent.core.http.proxy import HOP_HEADERS, pass_through
from swarm_agent.core.http.server import Request, Response


async def list_(backend: Backend, request: Request) -> Any:
    if backend.network_view() is None:
        return await pass_through(request, backend.engine.socket_path)
    names = given_names(backend)
    filters = ContainerFilters(request.query)
    query = filters.query
    if "filters" in query:
        query["filters"] = names.asked(query["filters"])
    return await _renamed(backend, request, names, query, filters if filters.active else None)


async def inspect(backend: Backend, request: Request, wanted: str) -> Any:  # noqa: ARG001 - the path has it
    """Never passes through, even before the node has joined again: a task may have secret variables."""
    return await _renamed(backend, request, given_names(backend), request.query)


async def _renamed(
    backend: Backend,
    request: Request,
    names: GivenNames,
    query: dict[str, str],
    filters: ContainerFilters | None = None,
) -> Any:
    target = f"{request.path}?{urlencode(query)}" if query else request.path
    answer = await backend.engine.forward("GET", target)
    headers = tuple(
        (k.decode(), v.decode("latin-1")) for k, v in answer.headers if k.lower() not in HOP_HEADERS
    )
    if answer.status != 200 or not (filters or names.concern(answer.body)):
        return Response(answer.status, answer.body, headers)
    found = answer.json()
    for container in found if isinstance(found, list) else [found]:
        names.container(container)
        restore_task_settings(container, backend.network_view())
    if filters:
        found = filters.apply(found)
    return Response(200, msgspec.json.encode(found) + b"\n", headers)
