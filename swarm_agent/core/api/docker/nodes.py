"""``/nodes``."""

from __future__ import annotations

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.filters import (
    RowFilter,
    by_labels,
    by_prefix,
    by_value,
    keep,
    one_of,
    parse_filters,
)
from swarm_agent.core.api.query import flag, version_of
from swarm_agent.core.api.resolve import resolve_as_docker, the_cluster
from swarm_agent.core.http.server import HttpError, Request, Response, json_list, json_response
from swarm_agent.core.objects.commands import RemoveNode, UpdateNode
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.records import Node

FILTERS: dict[str, RowFilter[Node]] = {
    "id": by_prefix(lambda n: n.id),
    "name": by_prefix(lambda n: n.description.hostname),
    "label": by_labels(lambda n: n.description.engine_labels),
    "node.label": by_labels(lambda n: n.spec.labels),
    "role": by_value(lambda n: n.spec.role, str.lower),
    "membership": by_value(lambda _: "accepted", str.lower),  # there are no pending nodes
}


async def list_(backend: Reader, request: Request) -> Response:
    filters = parse_filters(request.query.get("filters", ""), FILTERS)
    for role in filters.get("role", ()):
        one_of(role.lower(), ("manager", "worker"), "role")
    for membership in filters.get("membership", ()):
        one_of(membership.lower(), ("accepted", "pending"), "membership")
    rows = keep(backend.store.nodes.all(), filters, FILTERS)
    roots = views.roots(the_cluster(backend.store))
    health = await backend.manager_health()
    return await json_list(rows, lambda node: views.node(node, roots, health.get(node.id)))


async def inspect(backend: Reader, request: Request, wanted: str) -> Response:  # noqa: ARG001
    node = resolve_as_docker(backend.store, Node, wanted)
    roots = views.roots(the_cluster(backend.store))
    health = await backend.manager_health()
    return json_response(views.node(node, roots, health.get(node.id)))


async def parse_update(backend: Reader, request: Request, wanted: str) -> UpdateNode:  # noqa: ARG001
    version = version_of(request, "node")
    raw = parse_json(await request.body())
    if isinstance(raw, dict):
        for key in ("Role", "Availability"):
            found = next((k for k in raw if k.lower() == key.lower()), None)
            if found is None or not raw[found]:
                raise HttpError(400, f'invalid {key}: ""')
    return UpdateNode(wanted, version, normalise(raw, NodeSpec))


async def parse_remove(backend: Reader, request: Request, wanted: str) -> RemoveNode:  # noqa: ARG001
    return RemoveNode(wanted, flag(request, "force"))
