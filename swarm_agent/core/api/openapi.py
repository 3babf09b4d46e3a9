"""The OpenAPI document of the calls that are answered here, made from the table of routes, the specs and the answers. ``GET /swarm-agent/openapi.json`` returns it.

Calls that go to the engine as they are have Docker's own document.
"""

from __future__ import annotations

import functools
import re
from types import GenericAlias
from typing import Any

import msgspec

from swarm_agent import __version__
from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.api.routing import ApiRoute, RouteTable, SchemaName, Where
from swarm_agent.core.api.write_keys import KEY_HEADER
from swarm_agent.core.http.server import Request, Response, json_response
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.system.deferred import resolve_name


class RebalanceRequest(msgspec.Struct, rename="pascal"):
    services: list[str] = []
    parallel: int = 1
    apply: bool = False


class ContentRequest(msgspec.Struct, rename="pascal"):
    data: bytes


_ABOUT = (
    "Docker's swarm API and swarm-agent's extensions. Other requests are proxied to the Docker Engine, "
    "which has its own API reference."
)


async def serve(backend: Reader, request: Request) -> Response:  # noqa: ARG001 - the same everywhere
    return json_response(document(get_unscoped(backend).extensions.api.routes))


def resolve_body(body: Any) -> Any:
    """Return the type that a route's ``takes`` or ``gives`` stands for, importing it if necessary."""
    if isinstance(body, list):
        return GenericAlias(list, resolve_body(body[0]))
    if isinstance(body, SchemaName):
        return getattr(resolve_name(body.module), body.name)
    return body


@functools.cache
def document(table: RouteTable) -> Json:
    bodies = (resolve_body(body) for call in table.routes for body in (call.takes, call.gives))
    types = [body for body in bodies if body is not None and not isinstance(body, str)]
    shapes, components = msgspec.json.schema_components(types, ref_template="#/components/schemas/{name}")
    schemas = iter(shapes)

    def content(of: Any) -> Json:
        media, schema = ("application/json", next(schemas)) if not isinstance(of, str) else (of, {})
        return {"content": {media: {"schema": schema}}}

    paths: dict[str, Json] = {}
    for call in table.routes:
        operation: Json = {"summary": call.what, "parameters": _parameters(call)}
        if call.takes is not None:
            operation["requestBody"] = {"required": True, **content(call.takes)}
        answer = {"description": "Success", **(content(call.gives) if call.gives is not None else {})}
        operation["responses"] = {
            str(call.status): answer,
            "default": {"$ref": "#/components/responses/Error"},
        }
        paths.setdefault(call.path, {})[call.method.lower()] = operation
    cause = {"type": "string", "description": "A code, such as no_leader or leaves_data."}
    remedies = {"type": "array", "items": {"type": "object", "required": ["Action"]}}
    fields = {name: {"type": "string"} for name in ("Reason", "Kind", "Name", "Holder")}
    conflicts = {"type": "array", "items": {"type": "object", "properties": fields}}
    error = {
        "type": "object",
        "properties": {
            "message": {"type": "string"},
            "cause": cause,
            "conflicts": conflicts,
            "remedies": remedies,
        },
        "required": ["message"],
    }
    whole: Json = {
        "openapi": "3.1.0",
        "info": {"title": "swarm-agent", "version": __version__, "description": _ABOUT},
        "servers": [{"url": "http://localhost/v1.41", "description": "The socket /run/swarm-agent/docker.sock; any version from v1.24 on"}],
        "paths": paths,
        "components": {
            "schemas": components,
            "responses": {"Error": {"description": "Error", "content": {"application/json": {"schema": error}}}},
        },
    }  # fmt: skip
    # there, a name can have a second meaning
    plain: Json = msgspec.json.decode(re.sub(r'(?<=\w)View"', '"', msgspec.json.encode(whole).decode()))
    return plain


def _parameters(call: ApiRoute) -> list[Json]:
    text = {"type": "string"}
    inside = [
        {"name": name, "in": "path", "required": True, "schema": text}
        for name in re.findall(r"{(\w+)}", call.path)
    ]
    query = [{"name": name, "in": "query", "schema": text} for name in call.query]
    is_write = call.where is Where.LEADER and call.method != "GET"
    headers = (*call.headers, KEY_HEADER) if is_write else call.headers
    return [*inside, *query, *({"name": name, "in": "header", "schema": text} for name in headers)]
