"""Adds to a new task's assignment the requests to which it must respond before it is ready. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels import readiness
from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.rpc.messages import Assignment
from swarm_agent.core.store import Store, slot_index_key


def add_ready_check(store: Store, service: Service, assignment: Assignment) -> Assignment:
    if HOSTS_LABEL not in service.spec.labels:
        return assignment
    return replace(assignment, ready_check=_build_check(store, service, assignment.task))


def _build_check(store: Store, service: Service, task: Task) -> readiness.ReadyCheck | None:
    """Use the service's present labels, so that a corrected label releases a task that already waits."""
    chosen, revision = options(service.spec.labels), store.revisions.get(task.revision_id)
    if revision is None or task.status.state >= TaskState.RUNNING:
        return None
    if chosen.ready_path == readiness.AUTO and chosen.route_errors == "ignore":  # it may respond with 503
        return None
    requests = readiness.list_requests(chosen.ready_path, chosen.routes)
    old = [
        other
        for other in store.tasks.by("slot", slot_index_key(task.service_id, task.slot_key))
        if other.revision_id != task.revision_id
        and other.status.started_at
        and (not other.status.state.terminal or other.status.finished_at >= task.created_at)
    ]
    if service.update_status is not None and service.update_status.state.startswith("rollback"):
        old = [other for other in old if other.ready]  # nothing follows a rollback that keeps the site down
    # In maintenance, the request stands in for those of clients, which a health check cannot do.
    stands_in = chosen.route_errors == "fail" and any(route.maintenance for route in chosen.routes)
    return readiness.ReadyCheck(
        tuple(one for one in requests if (one.port, one.protocol) in revision.listeners),
        is_stated=chosen.ready_path != readiness.AUTO or stands_in,
        replaces=bool(old),
        old_address=next((other.node_address for other in old if other.ready), ""),
    )
