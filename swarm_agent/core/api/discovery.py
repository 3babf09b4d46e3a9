"""The API of the discovery socket. It reads a redacted snapshot and has no access to the engine or a leader.

Only ``GET`` of the paths in ``_PATH``, and ``HEAD /_ping``, is served. Everything else gets 403.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple

from swarm_agent.core.api import versions, views
from swarm_agent.core.api.docker import networks, nodes, services, tasks
from swarm_agent.core.api.filters import RowFilter, keep, parse_filters
from swarm_agent.core.api.resolve import resolve_as_docker
from swarm_agent.core.api.task_view import render_task
from swarm_agent.core.discovery.snapshot import DiscoveryView
from swarm_agent.core.http.server import HttpError, Request, Response, json_list, json_response
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.options import DISCOVERY, SOCKET_LABEL
from swarm_agent.core.objects.limits import DISCOVERY_FILTER_VALUES
from swarm_agent.core.objects.stored.records import Network, Node, Service, Task
from swarm_agent.version import compute_version

_PATH = re.compile(
    r"(?:/v(?P<version>[0-9]{1,4}\.[0-9]{1,4}))?"
    r"/(?:(?P<plain>_ping|version)|(?P<kind>services|tasks|nodes|networks)(?:/(?P<id>[A-Za-z0-9][\w.-]*))?)",
    re.ASCII,
)
_NEWEST, _OLDEST = (".".join(map(str, version)) for version in (versions.NEWEST, versions.OLDEST))
_REFUSAL = (
    f"this socket only serves service discovery ({SOCKET_LABEL}={DISCOVERY}), which allows GET of /_ping, "
    "/version, /services, /tasks, /nodes and /networks"
)


class _Kind(NamedTuple):
    record: type[Record]
    filters: Mapping[str, RowFilter[Any]]
    render: Callable[[Any, DiscoveryView, Json], Json]  # with a cache for one response


def _render_task(task: Task, view: DiscoveryView, cache: Json) -> Json:
    return render_task(task, view.store.revisions.get(task.revision_id), view.store, "", cache)


_KINDS = {
    "services": _Kind(Service, services.FILTERS, lambda row, _view, _cache: views.service(row)),
    "tasks": _Kind(Task, tasks.FILTERS, _render_task),
    "nodes": _Kind(Node, nodes.FILTERS, lambda row, view, _: views.node(row, {}, view.managers.get(row.id))),
    "networks": _Kind(
        Network,
        {},
        lambda row, _view, _cache: views.network(row),
    ),
}


async def handle(get_view: Callable[[], Awaitable[DiscoveryView]], request: Request) -> Response:
    match = _PATH.fullmatch(request.path)
    if match is None or not (
        request.method == "GET" or (request.method, match["plain"]) == ("HEAD", "_ping")
    ):
        raise HttpError(403, _REFUSAL)
    if match["plain"] == "_ping":
        headers = (("Api-Version", _NEWEST), ("Ostype", "linux"), ("Content-Type", "text/plain"))
        return Response(200, b"OK", headers)
    if match["version"]:
        versions.served(versions.parse(match["version"]), None)
    if match["plain"]:
        return json_response(
            {
                "Platform": {"Name": "swarm-agent"},
                "Version": compute_version(),
                "ApiVersion": _NEWEST,
                "MinAPIVersion": _OLDEST,
                "Os": "linux",
            }
        )
    kind, view = _KINDS[match["kind"]], await get_view()
    if match["id"]:
        return json_response(kind.render(resolve_as_docker(view.store, kind.record, match["id"]), view, {}))
    cache: Json = {}
    return await json_list(await _select(kind, view, request), lambda row: kind.render(row, view, cache))


async def _select(kind: _Kind, view: DiscoveryView, request: Request) -> list[Any]:
    keys = set(networks.FILTERS) - {"dangling"} if kind.record is Network else kind.filters
    filters = parse_filters(request.query.get("filters", ""), keys)
    if sum(map(len, filters.values())) > DISCOVERY_FILTER_VALUES:
        raise HttpError(400, f"invalid filter: more than {DISCOVERY_FILTER_VALUES} values")
    if kind.record is Task:
        return tasks.select(view.store, filters)
    if kind.record is Network:
        return await networks.select(view.store.networks.all(), filters)
    return keep(view.store.tables[kind.record].all(), filters, kind.filters)
