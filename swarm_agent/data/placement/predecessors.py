"""Holds a service back until the removed services whose data it takes have stopped. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.kept_volumes import complete_spec, list_written
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.volumes import is_within
from swarm_agent.core.store import View


def record_predecessors(view: View, service: Service, removed: Iterable[Service]) -> Service:
    """Return the service with those of the ``removed`` ones that write to data which it takes over.

    ``view`` still has its earlier spec. Data that it already shares with them is no reason to interrupt it.
    """
    taken, stored = list_written(complete_spec(service)), view.services.get(service.id)
    if stored is not None and any(task.ready for task in view.tasks.by("service", service.id)):
        taken -= list_written(complete_spec(stored))
    writers = [one for one in removed if _overlaps(taken, list_written(complete_spec(one)))]
    if not writers:
        return service
    # A removed service may itself have been waiting, as when a rename is rolled back.
    earlier = (id_ for one in (service, *writers) for id_ in one.predecessors if _is_running(view, id_))
    return replace(service, predecessors=tuple(dict.fromkeys((*earlier, *(one.id for one in writers)))))


def _overlaps(sources: set[str], others: set[str]) -> bool:
    return any(is_within(one, other) or is_within(other, one) for one in sources for other in others)


def describe_running(view: View, service: Service | None) -> str:
    """Return why the service's tasks have to wait; "" if they need not."""
    waits = service is not None and any(_is_running(view, id_) for id_ in service.predecessors)
    return "its data is still in use by a removed service" if waits else ""


def _is_running(view: View, service_id: str) -> bool:
    """A lost node reports no end."""
    placed = (task for task in view.tasks.by("service", service_id) if task.node_id)
    return any(not (task.status.state.terminal or lost_node(view.nodes.get(task.node_id))) for task in placed)
