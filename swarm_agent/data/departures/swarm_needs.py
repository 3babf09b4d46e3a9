"""Checks that the staying nodes can do the work of the leaving ones. Pure."""

from __future__ import annotations

from collections.abc import Container, Iterator

from swarm_agent.core.control.scheduler.usage import takes_tasks
from swarm_agent.core.control.tasks import at_work, draining, get_mounts, lost_node
from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL, is_proxy
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.departure_records import ABSENT
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.store import View
from swarm_agent.data.departures.data import join_names
from swarm_agent.data.departures.model import DepartureObstacle, DepartureScope
from swarm_agent.data.failover import standby_needs


def list_obstacles(scope: DepartureScope) -> Iterator[DepartureObstacle]:
    """Yield why the staying managers could not lead the swarm."""
    staying = scope.list_staying()
    managers = [node for node in staying if node.spec.role == "manager"]
    down = [node.description.hostname for node in managers if lost_node(node)]
    if not managers:
        yield DepartureObstacle("", "managers", "no manager would remain: promote or add one first")
    elif 2 * len(down) >= len(managers):
        text = f"the remaining managers would have no quorum: start or remove {', '.join(down)}"
        yield DepartureObstacle("", "managers", text)


def list_shortfalls(scope: DepartureScope, node: Node) -> Iterator[DepartureObstacle]:
    """Yield what stacks with standbys would lack, for the first leaving node that is up.

    The removal of a node that is down takes nothing from them.
    """
    working = (id_ for id_, mode in scope.leaving.items() if mode == ABSENT and not _is_down(scope, id_))
    if node.id == min(working, default=""):
        for text in standby_needs.list_shortfalls(scope.view, {one.id for one in scope.list_staying()}):
            yield DepartureObstacle(node.id, "standbys", text)


def _is_down(scope: DepartureScope, node_id: str) -> bool:
    return bool(lost_node(scope.view.nodes.get(node_id)))


def describe_proxy_loss(view: View, leaving: Container[str]) -> str:
    """Return which routes would lose their last working proxy host with these nodes; "" if none would."""
    proxies = _list_proxies(view)
    routed = sorted(one.spec.name or "" for one in view.services.all() if HOSTS_LABEL in one.spec.labels)
    if not (routed and proxies) or any(node.id not in leaving for node in proxies):
        return ""
    hosts = sorted(node.description.hostname for node in proxies)
    return f"without the proxy on {join_names(hosts)}, no host would serve the routes of {join_names(routed)}"


def _list_proxies(view: View) -> list[Node]:
    return [node for node in view.nodes.all() if is_proxy(node.spec.labels) and not lost_node(node)]


def list_notes(scope: DepartureScope, node: Node) -> Iterator[str]:
    """Yield what else the swarm loses with the node."""
    view, host, staying = scope.view, node.description.hostname, scope.list_staying()
    is_first_proxy = node.id == min(
        (one.id for one in _list_proxies(view) if one.id in scope.leaving), default=""
    )
    if is_first_proxy and (loss := describe_proxy_loss(view, scope.leaving)):
        yield loss
    if all(_is_down(scope, id_) for id_ in scope.leaving) and node.id == min(scope.leaving):
        # These refuse only the removal of a node that is up.
        yield from standby_needs.list_shortfalls(view, {one.id for one in staying}, offers_opt_out=False)
    owned = (volume for volume in view.volumes.all() if volume.owner == node.id and volume.repository)
    if local := sorted(v.id for v in owned if v.repository and v.repository.location.startswith("/")):
        yield f"the backups of {join_names(local)} stay on {host}, unless their directory is shared"
    managers = [one for one in staying if one.spec.role == "manager"]
    for other in (one for one in staying if lost_node(one)) if node.spec.role == "manager" else ():
        if managers and all(manager.created_at > other.status.since for manager in managers):
            yield (
                f"{other.description.hostname} is down and has the address of no remaining manager, so it "
                "will have to join again"
            )


def list_unplaceable(
    scope: DepartureScope, node: Node, moving: Container[str]
) -> Iterator[DepartureObstacle]:
    """Yield an obstacle for each service of ``find_unplaceable``."""
    misfits: dict[str, str] = {}
    for task, misfit in find_unplaceable(scope, node, moving):
        misfits.setdefault(task.service_name, misfit)
    for name, misfit in misfits.items():
        text = f"no remaining node can run {name}: {misfit}. Change the service, or add a node"
        yield DepartureObstacle(node.id, "no-node", text)


def find_unplaceable(scope: DepartureScope, node: Node, moving: Container[str]) -> Iterator[tuple[Task, str]]:
    """Yield the replicas without data that no staying node accepts, each with a reason.

    ``moving``: the volumes that the plan already covers.
    """
    view = scope.view
    if scope.leaving[node.id] != ABSENT or lost_node(node) or draining(node):
        return
    for task in sorted(view.tasks.by("node", node.id), key=lambda one: (one.service_name, one.slot)):
        service = view.services.get(task.service_id)
        if service is None or not defaults.is_replicated(service.spec):
            continue
        is_free = at_work(task) and not any(name in moving for name in get_mounts(view, task))
        if is_free and (misfit := _place(scope, service, task.slot)):
            yield task, misfit


def _place(scope: DepartureScope, service: Service, slot: int) -> str:
    nodes = sorted(filter(takes_tasks, scope.list_staying()), key=lambda n: scope.usage.nodes[n.id].active)
    misfits = []
    for node in nodes:
        misfits.append(scope.bookings.place([(service, slot)], node))
        if not misfits[-1]:
            return ""
    return next(iter(misfits), "no other node is active")
