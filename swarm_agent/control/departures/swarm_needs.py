"""Checks that the staying nodes can do the work of the leaving ones. Pure."""

from __future__ import annotations

from collections.abc import Container, Iterator

from swarm_agent.control.departures.model import DepartureObstacle, DepartureScope
from swarm_agent.control.scheduler.usage import takes_tasks
from swarm_agent.control.tasks import at_work, draining, lost_node
from swarm_agent.control.volumes import claims
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.stored.departure_records import ABSENT
from swarm_agent.objects.stored.records import Node, Service


def list_obstacles(scope: DepartureScope) -> Iterator[DepartureObstacle]:
    """Yield what would be missing afterwards: a quorum, or the hosts for standbys."""
    staying = scope.list_staying()
    managers = [node for node in staying if node.spec.role == "manager"]
    down = [node.description.hostname for node in managers if lost_node(node)]
    if not managers:
        yield DepartureObstacle("", "managers", "no manager would stay: promote or add one first")
    elif 2 * len(down) >= len(managers):
        text = f"the staying managers would have no quorum: start or remove {', '.join(down)}"
        yield DepartureObstacle("", "managers", text)


def list_unplaceable(
    scope: DepartureScope, node: Node, moving: Container[str]
) -> Iterator[DepartureObstacle]:
    """Yield the services without data whose tasks no staying node accepts: the drain would never end.

    ``moving``: the volumes that the plan already covers.
    """
    view, refused = scope.view, set()
    if scope.leaving[node.id] != ABSENT or lost_node(node) or draining(node):
        return
    for task in sorted(view.tasks.by("node", node.id), key=lambda one: (one.service_name, one.slot)):
        service = view.services.get(task.service_id)
        if service is None or service.id in refused or not defaults.is_replicated(service.spec):
            continue
        is_free = at_work(task) and not any(name in moving for name in claims.get_mounts(view, task))
        if is_free and (misfit := _place(scope, service, task.slot)):
            refused.add(service.id)
            text = f"no staying node accepts {service.spec.name}: {misfit}. Change the service, or add a node"
            yield DepartureObstacle(node.id, "no-node", text)


def _place(scope: DepartureScope, service: Service, slot: int) -> str:
    nodes = sorted(filter(takes_tasks, scope.list_staying()), key=lambda n: scope.usage.nodes[n.id].active)
    misfits = []
    for node in nodes:
        misfits.append(scope.bookings.place([(service, slot)], node))
        if not misfits[-1]:
            return ""
    return next(iter(misfits), "none of them is active")
