"""Serves the plan of a drain.

Any manager does that with the leader's planner, because a new command could not be sent at the previous
feature level. The leader admits each move that a client then requests.
"""

from __future__ import annotations

from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.remedies import AcceptOutage, AnyRemedy, MoveData
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.data.departures.drains import DrainPlan, DrainQuestion, plan_drain
from swarm_agent.data.departures.requests import ObstacleView, TransferView, show_transfer

MAX_LINES = 20  # of replicas in a refusal


class DownReplicaView(ApiAnswer, frozen=True, kw_only=True):
    """``Code``: data, no-node, or blocked-move if it keeps running and the drain would not end."""

    service: str
    slot: int
    code: str
    text: str


class DrainPlanView(ApiAnswer, frozen=True, kw_only=True):
    """``Refusal`` describes the replicas that would stay down and the ``Remedies``; it is empty without any.

    ``Transfers``: the moves that take the data along. ``Obstacles``: why a replica's data cannot move.
    ``Unequipped``: the nodes that first need the tools for moves, and must admit the ``Addresses``.
    ``Waiting``: why the plan may be different in a moment.
    ``Expected``: for each service concerned, how many tasks run after the drain.
    """

    refusal: str
    remedies: list[AnyRemedy]
    down: list[DownReplicaView]
    transfers: list[TransferView]
    obstacles: list[ObstacleView]
    unequipped: list[str]
    addresses: list[str]
    waiting: str
    expected: dict[str, int]
    warnings: list[str]


async def show_plan(backend: Reader, request: Request) -> Response:
    """``nodes`` are drained together, and with ``move`` their data is moved first.

    ``equip``: the ids of the nodes that may get the tools for moves; by default all.
    """
    store, query = backend.store, request.query
    if not query.get("nodes"):
        raise HttpError(400, "the request names no node: list them in the parameter nodes")
    nodes = {(node := resolve(store, Node, name)).id: node for name in query["nodes"].split(",")}
    hosts = {node.id: node.description.hostname for node in store.nodes.all()}
    equippable = query["equip"].split(",") if "equip" in query else list(hosts)
    question = DrainQuestion(list(nodes.values()), flag(request, "move"), equippable)
    usage = ClusterUsage(store, get_unscoped(backend).extensions.load_manager().control.filters)
    plan = plan_drain(store, usage, backend.now(), backend.new_id, question)
    remedies = _list_remedies(plan, question)
    addresses = {one for node in store.nodes.all() for one in (node.status.addr, node.data_addr)}
    view = DrainPlanView(
        refusal=_format_refusal(plan, remedies),
        remedies=remedies,
        down=[DownReplicaView(service=d.service, slot=d.slot, code=d.code, text=d.text) for d in plan.down],
        transfers=[show_transfer(transfer, hosts) for transfer in plan.transfers],
        obstacles=[ObstacleView(hosts[one.node_id], one.code, one.text) for one in plan.obstacles],
        unequipped=plan.unequipped,
        addresses=sorted(addresses - {"", "0.0.0.0"}) if plan.unequipped else [],
        waiting=plan.waiting,
        expected=plan.expected,
        warnings=plan.warnings,
    )
    return json_response(view)


def _list_remedies(plan: DrainPlan, question: DrainQuestion) -> list[AnyRemedy]:
    hosts = tuple(node.description.hostname for node in question.nodes)
    moves = tuple((one.volumes[0], one.target) for one in plan.transfers)
    remedies: list[AnyRemedy] = [MoveData(moves)] if any(one.can_move for one in plan.down) else []
    return [*remedies, AcceptOutage(hosts)] if plan.down else []


def _format_refusal(plan: DrainPlan, remedies: list[AnyRemedy]) -> str:
    if not plan.down:
        return ""
    lines = [f"- {one.text}" for one in plan.down[:MAX_LINES]]
    lines += [f"- and {len(plan.down) - MAX_LINES} more"] if plan.down[MAX_LINES:] else []
    lines += (f"{one.text}." for one in plan.obstacles[:MAX_LINES])
    *moves, acceptance = remedies
    is_partial = bool(moves) and not all(one.can_move for one in plan.down)
    lines += (f"To take {'the other' if is_partial else 'the'} data along, {move}." for move in moves)
    lines.append(f"To accept the outage, {acceptance}.")
    lines += ["You can combine both."] if is_partial else []
    return "\n".join(["replicas would stay down:", *lines])
