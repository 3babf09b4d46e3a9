"""Tries a failed service again, as a repeated deployment does."""

from __future__ import annotations

from swarm_agent.core.api.backend import Leader, Reader
from swarm_agent.core.api.leader.dry_runs import try_commit
from swarm_agent.core.api.leader.retry_writes import retry_slots
from swarm_agent.core.api.leader.writes import set_result
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.control.changes import ServiceTransition
from swarm_agent.core.control.orchestrator import jobs
from swarm_agent.core.http.server import Request, Response, json_response
from swarm_agent.core.objects.commands import RecoverService
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Group, Put
from swarm_agent.data.backups.control.migrations import list_undone
from swarm_agent.stacks.deployments.retries import mark_retried


async def parse_recover(backend: Reader, request: Request, wanted: str) -> RecoverService:  # noqa: ARG001
    """``POST /swarm-agent/services/{id}/recover``. With ``plan=1``, nothing changes."""
    return RecoverService(wanted, dry_run=flag(request, "plan"))


async def recover(backend: Leader, command: RecoverService) -> Response:
    await backend.read_barrier()
    while marked := mark(backend, resolve(backend.store, Service, command.service), backend.now()):
        set_result(backend, json_response({"Recovered": True}))
        group = Group(marked.id, (Put(marked, marked.version),))
        if await try_commit(backend, group, is_dry_run=command.dry_run):
            break
    if marked and not command.dry_run:
        await retry_slots(backend, marked)
    return json_response({"Recovered": marked is not None})


def mark(backend: Leader, service: Service, now: int) -> Service | None:
    """Return what ``retries.mark_retried`` does, or a new run of a job that a restore has undone.

    Return None if the service may not start tasks here yet.
    """
    marked = mark_retried(backend.store, service, now) if service.one_off is None else None
    if service.job is not None and any(one.is_repeated for one in list_undone(backend.store, service)):
        marked = jobs.again(marked or service, now)
    try:
        backend.admission.check(backend.store, ServiceTransition(service, marked or service))
    except FailedPrecondition:
        return None
    return marked
