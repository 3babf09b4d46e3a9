"""``/swarm-agent/stats``: live resource usage, and its last hour."""

from __future__ import annotations

import asyncio
from collections.abc import Generator
from typing import TypeVar

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.limits import USAGE_HISTORIES
from swarm_agent.core.objects.samples import ALL_TASKS, UsagePoint
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.rpc.messages import UsageQuery
from swarm_agent.diagnostics.views.stats import collect_stats

T = TypeVar("T")
UsageHistory = dict[str, list[UsagePoint]]
SLICE_S = 0.005


async def run_in_slices(work: Generator[None, None, T]) -> T:
    """Return a generator's result without blocking the event loop for long."""
    clock = asyncio.get_running_loop().time
    while True:
        deadline = clock() + SLICE_S
        try:
            while clock() < deadline:
                next(work)
        except StopIteration as end:
            result: T = end.value
            return result
        await asyncio.sleep(0)


async def get_stats(backend: Reader, request: Request) -> Response:
    """Tasks are listed with ``tasks=1``, or those of a ``service`` or ``node``."""
    store, query = backend.store, request.query
    service = resolve(store, Service, query["service"]).id if query.get("service") else ""
    node = resolve(store, Node, query["node"]).id if query.get("node") else ""
    samples = (await backend.query_usage(UsageQuery())).nodes
    stats = await run_in_slices(collect_stats(store, samples, backend.now()))
    tasks = stats.tasks if service or node or flag(request, "tasks") else []
    stats.tasks = [row for row in tasks if service in ("", row.service_id) and node in ("", row.node_id)]
    stats.nodes = [row for row in stats.nodes if node in ("", row.id)]
    stats.services = [row for row in stats.services if service in ("", row.id)]
    return json_response(stats)


async def get_history(backend: Reader, request: Request) -> Response:
    """``ids``: full ids of nodes, services or tasks, separated by commas. An unknown id has no points."""
    ids = tuple((request.query.get("ids") or ALL_TASKS).split(","))
    if len(ids) > USAGE_HISTORIES or max(map(len, ids)) > 64:
        raise HttpError(
            400,
            f"the parameter ids takes up to {USAGE_HISTORIES} node, service or task ids, separated by commas",
        )
    return json_response((await backend.query_usage(UsageQuery(history=ids))).history)
