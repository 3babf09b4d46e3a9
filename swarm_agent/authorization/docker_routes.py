"""The Docker routes that involve the engine or the swarm's secrets, as viewers and deployers get them.

Nothing of such a client's request is forwarded. The engine is only asked for its version and its system
information, of which a few fields are copied, and for the digests of images that a policy allows.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from typing import Any, Final
from urllib.parse import quote

import msgspec

from swarm_agent.access.api.route_classes import require
from swarm_agent.access.api.scoped_backend import open_for_image
from swarm_agent.access.identities.authentication import AccessRefused
from swarm_agent.core.api import versions, views
from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.api.cluster_events import Event, EventListener, get_stack
from swarm_agent.core.api.docker import events as docker_events
from swarm_agent.core.api.docker import networks
from swarm_agent.core.api.docker.info import swarm_section
from swarm_agent.core.api.filters import parse_filters
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve_as_docker, the_cluster
from swarm_agent.core.api.routes import ROUTES
from swarm_agent.core.api.routing import ApiRoute, RouteClass, RouteHandler, Where, route
from swarm_agent.core.http.server import Request, Response, Streamed, json_response
from swarm_agent.core.objects.commands import CreateNetwork
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.registries import login_for
from swarm_agent.core.objects.spec.normalise import parse_json
from swarm_agent.core.objects.stored.records import Network
from swarm_agent.images.api.image_views import describe_distribution
from swarm_agent.images.api.routes import ROUTES as IMAGE_ROUTES

ENGINE_TIMEOUT_S: Final = 5.0
_VERSION_FIELDS: Final = ("Version", "ApiVersion", "MinAPIVersion", "Os", "Arch")
_INFO_FIELDS: Final = ("Name", "ServerVersion", "OSType", "Architecture", "NCPU", "MemTotal", "SystemTime")


async def ping(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    try:
        async with asyncio.timeout(ENGINE_TIMEOUT_S):
            newest = (await get_unscoped(backend).engine.versions()).newest
    except (SwarmError, TimeoutError):
        newest = versions.NEWEST
    headers = (
        ("Api-Version", ".".join(map(str, newest))),
        ("Ostype", "linux"),
        ("Swarm", "active/manager"),
        ("Content-Type", "text/plain; charset=utf-8"),
    )
    return Response(200, b"OK", headers)


async def get_version(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    api = ".".join(map(str, versions.NEWEST))
    return json_response({"ApiVersion": api} | await _copy_fields(backend, "/version", _VERSION_FIELDS))


async def get_info(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    swarm = swarm_section(backend)
    if "Cluster" in swarm:
        swarm["Cluster"]["Spec"]["Labels"] = {}
    return json_response(await _copy_fields(backend, "/info", _INFO_FIELDS) | {"Swarm": swarm})


async def inspect_swarm(backend: Reader, request: Request) -> Response:
    """Refuse a client that expects the join tokens, which would otherwise print empty ones."""
    assert request.identity is not None
    if not flag(request, "noTokens"):
        require(request.identity, RouteClass.ADMIN, "this request")
    shown = views.cluster(the_cluster(backend.store))
    shown["Spec"]["Labels"] = {}
    return json_response(shown)


async def _copy_fields(backend: Reader, path: str, fields: tuple[str, ...]) -> dict[str, Any]:
    """Empty while the engine is unavailable: clients call these before requests that do not need it."""
    try:
        async with asyncio.timeout(ENGINE_TIMEOUT_S):
            found = await get_unscoped(backend).engine.call("GET", path)
    except (SwarmError, TimeoutError):
        return {}
    return {name: found[name] for name in fields if name in found}


async def inspect_distribution(backend: Reader, request: Request, wanted: str) -> Response:
    if is_uploaded(wanted):
        return json_response(describe_distribution(backend.store, wanted))
    allowed = open_for_image(backend, wanted)
    login = request.header("X-Registry-Auth") or login_for(wanted, allowed.store.logins.get)
    found = await allowed.engine.call(
        "GET", f"/distribution/{quote(wanted)}/json", headers={"X-Registry-Auth": login} if login else {}
    )
    return json_response(found)


async def list_networks(backend: Reader, request: Request) -> Response:
    store = backend.store
    filters = parse_filters(request.query.get("filters", ""), networks.FILTERS)
    used = {n.target for s in store.services.all() for n in s.spec.task_template.networks or ()}
    rows = await networks.select(store.networks.all(), filters, used)
    carrier = views.carrier(store)
    return json_response([views.network(n, carrier) for n in rows])


async def inspect_network(backend: Reader, request: Request, wanted: str) -> Response:
    store = backend.store
    network = resolve_as_docker(store, Network, wanted)
    members = views.network_members(network, store, verbose=flag(request, "verbose"))
    return json_response(views.network(network, views.carrier(store)) | members)


async def parse_create_network(backend: Reader, request: Request) -> CreateNetwork:
    if not networks.is_for_the_swarm(parse_json(await request.body())):
        raise AccessRefused(
            "only an admin can create a network that is local to a node: use the driver overlay"
        )
    return await networks.parse_create(backend, request)


async def events(backend: Reader, request: Request) -> Streamed:
    """The swarm's events about nodes and the identity's stacks or services; none of the engine."""
    passes = docker_events.build_test(parse_filters(request.query.get("filters", ""), docker_events.FILTERS))
    window = docker_events.parse_window(request.query)
    identity, cluster = request.identity, backend.cluster_events()
    assert identity is not None
    assert cluster is not None

    def is_wanted(event: Event) -> bool:
        is_named = (
            event["Type"] == "service" and event["Actor"]["Attributes"].get("name") in identity.services
        )
        is_visible = event["Type"] == "node" or is_named or identity.covers(get_stack(event))
        return is_visible and window.holds(event["timeNano"]) and passes(event)

    async def produce() -> AsyncGenerator[bytes, None]:
        listener = EventListener(is_wanted)
        past = list(filter(is_wanted, cluster.past)) if window != (None, None) else []
        cluster.listeners.add(listener)
        try:
            yield b""
            for event in past:
                yield msgspec.json.encode(event) + b"\n"
            while not listener.lost:
                left_s = None if window.until is None else (window.until - backend.now()) / 1e9
                try:
                    async with asyncio.timeout(left_s):
                        new = await listener.queue.get()
                except TimeoutError:
                    return
                yield msgspec.json.encode(new) + b"\n"
        finally:
            cluster.listeners.discard(listener)

    pieces = produce()
    await anext(pieces)  # listen before the client gets the response's head
    return Streamed(pieces, headers=(("Content-Type", "application/json"),))


def _override(where: Where, method: str, path: str, serve: RouteHandler) -> ApiRoute:
    """Return one of Docker's routes with another handler. It keeps its access class."""
    (declared,) = (one for one in (*ROUTES, *IMAGE_ROUTES) if (one.method, one.path) == (method, path))
    return declared._replace(where=where, serve=serve)


RESTRICTED_ROUTES: Final[tuple[ApiRoute, ...]] = (
    _override(Where.NODE, "GET", "/_ping", ping),
    _override(Where.NODE, "HEAD", "/_ping", ping),
    route(Where.NODE, RouteClass.VIEWER, "GET /version", get_version, "Get the engine's version"),
    _override(Where.NODE, "GET", "/info", get_info),
    _override(Where.MANAGER, "GET", "/swarm", inspect_swarm),
    _override(Where.MANAGER, "GET", "/events", events),
    _override(Where.MANAGER, "GET", "/distribution/{id}/json", inspect_distribution),
    _override(Where.MANAGER, "GET", "/networks", list_networks),
    _override(Where.MANAGER, "GET", "/networks/{id}", inspect_network),
    _override(Where.LEADER, "POST", "/networks/create", parse_create_network),
    _override(Where.LEADER, "DELETE", "/networks/{id}", networks.parse_remove),
)
"""They take precedence over all other routes."""
