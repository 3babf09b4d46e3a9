"""Plans the departure of all leaving nodes at once. Pure.

The same plan answers a dry run, admits a request, reports the progress and drives the controller.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.stored.departure_records import ABSENT, LOST
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.store import PendingView, Store
from swarm_agent.data.departures import absent, data, lost, standbys, swarm_needs
from swarm_agent.data.departures.bookings import PlannedUsage
from swarm_agent.data.departures.model import DataTransfer, DepartureObstacle, DepartureScope, LeavingPlan

MODES: dict[str, Callable[[DepartureScope, Node], LeavingPlan]] = {
    ABSENT: absent.plan_node,
    LOST: lost.plan_node,
}


class DeparturePlan(NamedTuple):
    nodes: tuple[Node, ...]  # each with its departure
    plans: Mapping[str, LeavingPlan]  # by node id
    common: tuple[DepartureObstacle, ...]  # those of no single node

    @property
    def transfers(self) -> list[DataTransfer]:
        return [transfer for plan in self.plans.values() for transfer in plan.transfers]

    @property
    def obstacles(self) -> list[DepartureObstacle]:
        return [*self.common, *(obstacle for plan in self.plans.values() for obstacle in plan.obstacles)]


def plan_departures(
    store: Store,
    usage: ClusterUsage,
    now: int,
    new_id: Callable[[], str],
    changed: Iterable[Node] = (),
    *,
    is_request: bool = False,
) -> DeparturePlan:
    """``changed``: the nodes as a request would store them, and those that it assumes.

    Only a request checks anonymous volumes, and the room for tasks without data. Later, the drain shows
    what does not fit.
    """
    view = PendingView(store)
    bookings = PlannedUsage(view, usage)
    try:
        for node in changed:
            _assume(view, usage, bookings, node)
        leaving = {node.id: node.departure.mode for node in view.nodes.all() if node.departure}
        scope = DepartureScope(view, usage, now, leaving, new_id, bookings, is_request)
        return _plan(scope)
    finally:
        bookings.revert()


def _assume(view: PendingView, usage: ClusterUsage, bookings: PlannedUsage, node: Node) -> None:
    if view.nodes.get(node.id) is None:  # only a start can find out which host paths it has
        for path in list(view.tables[HostPath].all()):
            view.put(replace(path, unchecked=(*path.unchecked, node.id)))
    bookings.book(usage.rows.get(node.id), node)
    view.put(node)


def _plan(scope: DepartureScope) -> DeparturePlan:
    nodes = [node for node in scope.view.nodes.all() if node.id in scope.leaving]
    # The services of a lost host are down, so they get the free room first.
    nodes.sort(key=lambda node: (scope.leaving[node.id] == ABSENT, node.description.hostname, node.id))
    common = tuple(swarm_needs.list_obstacles(scope)) if nodes else ()
    needed = {one.name for node in nodes if scope.is_request for one in data.list_needed(scope.view, node)}
    replacements = {node.id: standbys.plan_node(scope, node) for node in nodes}
    plans = {node.id: _plan_node(scope, node) for node in nodes}
    for node in nodes:
        plan, replaced = plans[node.id], replacements[node.id]
        unplaceable = swarm_needs.list_unplaceable(scope, node, needed) if scope.is_request else ()
        plans[node.id] = plan._replace(
            transfers=(*plan.transfers, *replaced.transfers),
            obstacles=(
                *plan.obstacles,
                *replaced.obstacles,
                *swarm_needs.list_shortfalls(scope, node),
                *unplaceable,
            ),
            notes=(*plan.notes, *replaced.notes, *swarm_needs.list_notes(scope, node)),
        )
    return DeparturePlan(tuple(nodes), plans, common)


def _plan_node(scope: DepartureScope, node: Node) -> LeavingPlan:
    plan = MODES[scope.leaving[node.id]](scope, node)
    for transfer in plan.transfers:
        for record in transfer.records:
            scope.view.put(record)
    return plan


def find_reconnecting(nodes: Iterable[Node]) -> str:
    """Return the host name of a node that is neither ready nor down, as after an election, or ""."""
    undecided = (node for node in nodes if node.status.state not in (NodeState.READY, NodeState.DOWN))
    return min((node.description.hostname or node.id for node in undecided), default="")
