"""Keeps a job that its client reports as failed from starting a task later.

A service that another one waits for to complete has no runs. It is stopped, unless a task has started.
"""

from __future__ import annotations

import re

from msgspec.structs import replace

from swarm_agent.core.api.backend import Leader, Reader
from swarm_agent.core.api.leader.service_rows import check_changeable
from swarm_agent.core.api.leader.writes import set_result
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.api.views import host_name
from swarm_agent.core.control.orchestrator import abandonment, dependencies, jobs
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import AbandonRun
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import Group, Put, Store, View
from swarm_agent.stacks.api.stack_views import AbandonedView, StartedTaskView


async def parse_abandon(backend: Reader, request: Request, wanted: str) -> AbandonRun:  # noqa: ARG001
    """``POST /swarm-agent/services/{id}/abandon``. With ``run``, only the run with that number."""
    run = request.query.get("run")
    if run is not None and not re.fullmatch(r"[0-9]{1,9}", run):
        raise HttpError(400, "the parameter run must be a run number")
    return AbandonRun(wanted, None if run is None else int(run))


async def abandon(backend: Leader, command: AbandonRun) -> Response:
    await backend.read_barrier()
    store = backend.store
    while True:
        service = resolve(store, Service, command.service)
        check_changeable(service)
        if service.job is None and not dependencies.is_awaited(store, service):
            raise InvalidSpec(f"service {service.spec.name} is not a job; to stop it, use swarmctl stop")
        if service.job is not None and command.run not in (None, service.job.iteration):
            return json_response(AbandonedView(abandoned=False, completed=False, started=[]))
        changed = _mark(store, service, backend.now())
        if changed is None or changed == service:
            break
        set_result(backend, _respond(store, service, is_abandoned=True))
        if (await backend.propose((Group(service.id, (Put(changed, service.version),)),))).accepted[0]:
            break
    return _respond(store, service, is_abandoned=changed is not None)


def _respond(store: Store, service: Service, *, is_abandoned: bool) -> Response:
    started = [
        StartedTaskView(id=task.id, node=host_name(store, task.node_id))
        for task in _list_started(store, service)
    ]
    is_complete = dependencies.completed(store, service)
    return json_response(AbandonedView(abandoned=is_abandoned, completed=is_complete, started=started))


def _mark(view: View, service: Service, now: int) -> Service | None:
    """Return the service as it has to be stored; None if its tasks are left to their restart policy."""
    if dependencies.completed(view, service) or jobs.waits_for_its_time(service):
        return None
    if service.job is not None:
        return replace(service, job=replace(service.job, is_abandoned=True))
    if _list_started(view, service):
        return None
    is_over = service.stopped_at or dependencies.has_failed_for_good(view, service)
    return service if is_over else replace(service, stopped_at=now)


def _list_started(view: View, service: Service) -> list[Task]:
    """Include the tasks of lost nodes, which may still run."""
    return [
        task
        for task in dependencies.list_current(view, service)
        if abandonment.has_started(task)
        or (task.status.started_at and not task.status.state.terminal and _is_lost(view, task))
    ]


def _is_lost(view: View, task: Task) -> bool:
    return bool(lost_node(view.nodes.get(task.node_id)))
