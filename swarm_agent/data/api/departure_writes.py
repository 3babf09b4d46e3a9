"""Plans, begins and cancels the departures of nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.dry_runs import try_commit
from swarm_agent.core.api.leader.writes import set_result
from swarm_agent.core.api.resolve import resolve, the_cluster
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import ChangeDepartures
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.stored.departure_records import LOST, DepartureRequest
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.store import Group, Put, rehearsal
from swarm_agent.data.departures import requests
from swarm_agent.data.departures.plan import DeparturePlan, find_reconnecting, plan_departures

RECONNECTION_S = 10.0
_POLL_S = 0.25


async def change_departures(backend: Leader, command: ChangeDepartures) -> Response:
    request = command.request
    await backend.read_barrier()
    if request.action == "show":
        return _show(backend, _plan(backend, []), is_stored=True)
    if request.action == "cancel":
        return await _cancel_departures(backend, request)
    await _wait_for_nodes(backend)
    while True:
        changed, plan = _plan_request(backend, request)
        if request.action == "plan":
            stored = [node for node in changed if backend.store.nodes.get(node.id)]  # not the assumed ones
            if stored and not requests.list_refusals(plan, changed):
                await _put_nodes(backend, stored, is_dry_run=True)
            return _show(backend, plan, changed, is_stored=False)
        if changed and (obstacles := requests.list_refusals(plan, changed)):
            raise FailedPrecondition("no node was removed:\n" + "\n".join(obstacles))
        response = _show(backend, plan, changed, is_stored=not changed)
        set_result(backend, response)
        if not changed or await _put_nodes(backend, changed):
            return response


async def _wait_for_nodes(backend: Leader) -> None:
    """After an election, the nodes take a moment to reconnect. A plan would reject them as targets."""
    for _ in range(int(RECONNECTION_S / _POLL_S)):
        if backend.controllers.usage.complete and not find_reconnecting(backend.store.nodes.all()):
            return
        await asyncio.sleep(_POLL_S)


def _plan_request(backend: Leader, request: DepartureRequest) -> tuple[list[Node], DeparturePlan]:
    """Return the nodes that the request changes or assumes, and the plan with them."""
    store, now = backend.store, backend.manager.replica.now()
    rehearsal.refuse(store, "remove nodes with their data")
    marked: dict[str, Node] = {}
    has_last = any(node.departure and node.departure.is_last for node in store.nodes.all())
    for node, mode in _resolve_all(backend, request):
        wanted = requests.mark(node, mode, now, is_last=node.id == request.origin and not has_last)
        if marked.setdefault(node.id, wanted) != wanted:
            raise InvalidSpec(f"node {node.description.hostname} cannot be both absent and lost")
    assumed = list(requests.sketch_nodes(store, request.assumed))
    plan = _plan(backend, [*marked.values(), *assumed])
    if request.leaves_data:
        marked = {id_: requests.abandon(node, plan) for id_, node in marked.items()}
        plan = _plan(backend, [*marked.values(), *assumed])
    return [*(node for node in marked.values() if node != store.nodes.get(node.id)), *assumed], plan


def _resolve_all(backend: Leader, request: DepartureRequest) -> list[tuple[Node, str]]:
    """A repeated request may name nodes that have been removed meanwhile."""
    store, cluster = backend.store, the_cluster(backend.store)
    present = {node.description.hostname for node in store.nodes.all()}
    lost = {one.hostname for one in cluster.lost_nodes} - present
    return [
        (resolve(store, Node, name), mode)
        for name, mode in request.modes.items()
        if name not in cluster.removed_nodes and not (mode == LOST and name in lost)
    ]


async def _cancel_departures(backend: Leader, request: DepartureRequest) -> Response:
    while True:
        named = [node for node, _ in _resolve_all(backend, request)]
        nodes = {node.id: node for node in (named if request.modes else backend.store.nodes.all())}
        changed = [requests.cancel(node) for node in nodes.values() if node.departure]
        left = plan_departures(
            backend.store, backend.controllers.usage, backend.now(), backend.new_id, changed
        )
        set_result(backend, _show(backend, left, changed, is_stored=True))
        if not changed or await _put_nodes(backend, changed):
            return _show(backend, _plan(backend, []), changed, is_stored=True)


async def _put_nodes(backend: Leader, nodes: list[Node], *, is_dry_run: bool = False) -> bool:
    writes = tuple(Put(node, node.version) for node in nodes)
    return await try_commit(backend, Group(f"node/{nodes[0].id}", writes), is_dry_run=is_dry_run)


def _plan(backend: Leader, changed: list[Node]) -> DeparturePlan:
    usage, now = backend.controllers.usage, backend.manager.replica.now()
    return plan_departures(backend.store, usage, now, backend.new_id, changed, is_request=bool(changed))


def _show(backend: Leader, plan: DeparturePlan, changed: Sequence[Node] = (), *, is_stored: bool) -> Response:
    view = requests.show(backend.store, plan, changed, is_stored=is_stored, now=backend.manager.replica.now())
    return json_response(msgspec.to_builtins(view))
