"""Reports what nodes would take with them, before a playbook drains them or removes them by force."""

from __future__ import annotations

from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.http.server import Request, Response, json_response
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.data.departures import staying_data, swarm_needs


class NodeDataView(ApiAnswer, frozen=True, kw_only=True):
    """``Refusal``: why the node must not be removed; empty if it may be.

    ``Held``: the volumes and host paths that a task uses on the node, or has left there.
    """

    drain_warnings: list[str]
    refusal: str
    removal_warnings: list[str]
    held: list[str]


class ProxyLossView(ApiAnswer, frozen=True, kw_only=True):
    """``Refusal``: why one of the nodes must stay a proxy host; empty if none must."""

    refusal: str


async def check_data(backend: Reader, request: Request, wanted: str) -> Response:
    """``leaving``: the ids of the nodes that are removed with this one."""
    store = backend.store
    node = resolve(store, Node, wanted)
    leaving = {node.id, *request.query.get("leaving", "").split(",")}
    is_reachable, is_drained = flag(request, "reachable"), flag(request, "drained")
    view = NodeDataView(
        drain_warnings=staying_data.list_drain_warnings(store, node),
        refusal=staying_data.describe_refusal(
            store, node, leaving, is_reachable=is_reachable, is_drained=is_drained
        ),
        removal_warnings=staying_data.list_removal_warnings(store, node),
        held=staying_data.list_held(store, node),
    )
    return json_response(view)


async def check_proxies(backend: Reader, request: Request) -> Response:
    leaving = request.query.get("leaving", "").split(",")
    return json_response(ProxyLossView(refusal=swarm_needs.describe_proxy_loss(backend.store, leaving)))
