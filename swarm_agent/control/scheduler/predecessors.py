"""Holds a service back until the removed services whose data it takes have stopped. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.control.tasks import lost_node
from swarm_agent.objects import features, kept_volumes
from swarm_agent.objects.stored.records import Service
from swarm_agent.objects.volumes import list_binds, list_mounts
from swarm_agent.store import View


def record_predecessors(view: View, service: Service, removed: Iterable[Service]) -> Service:
    """Return the service with those of the ``removed`` ones that write to its volumes or host paths."""
    if view.cluster is None or view.cluster.feature_level < features.LEVEL_12:
        return service
    ids = tuple(one.id for one in removed if _list_written(one) & _list_written(service))
    return replace(service, predecessors=ids) if ids else service


def _list_written(service: Service) -> set[str]:
    mounts = [*list_mounts(service.spec.task_template), *list_binds(service.spec.task_template)]
    return {kept_volumes.get_first_volume(mount) for mount in mounts if not mount.read_only}


def describe_running(view: View, service: Service | None) -> str:
    """Return why the service's tasks have to wait; "" if they need not. A lost node reports no end."""
    for id_ in service.predecessors if service is not None else ():
        for task in view.tasks.by("service", id_):
            if task.node_id and not (task.status.state.terminal or lost_node(view.nodes.get(task.node_id))):
                return "its data is still in use by a removed service"
    return ""
