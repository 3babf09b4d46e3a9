"""Retries the tasks of a service that wait for their restart or have used up their attempts."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.dry_runs import get_committed
from swarm_agent.core.api.leader.writes import mark_resumable, write_until
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.control.budget import PassBudget
from swarm_agent.core.control.controller import Steps
from swarm_agent.core.control.orchestrator.retry import retry_slot
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import RetryService
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Group, Put


async def retry(backend: Leader, command: RetryService) -> Response:
    await backend.read_barrier()
    mark_resumable(backend)
    service = resolve(backend.store, Service, command.service)
    if retried := await retry_slots(backend, service):
        await write_until(backend, service.id, lambda: _mark_retried(backend, service.id))
    return json_response({"Retried": retried})


def _mark_retried(backend: Leader, service_id: str) -> list[Put]:
    """Return the write that opens the retry's record."""
    service = resolve(backend.store, Service, service_id)
    return [Put(replace(service, retried_at=backend.now()), service.version)]


async def retry_slots(backend: Leader, service: Service) -> int:
    """Retry each slot at most once. A slot whose write loses against another one is decided again."""
    tasks = backend.store.tasks.by("service", service.id)
    left = {f"{service.id}/{task.slot_key}": task.slot_key for task in tasks if not task.ready}
    did = f"retried tasks of service {service.spec.name}"  # the audit log does not list changes of tasks
    retried = 0
    while groups := _decide(backend, service.id, left):
        accepted = (await backend.propose(groups, did=did)).accepted
        for group, done in zip(groups, accepted, strict=True):
            if done:
                del left[group.key]
                retried += 1
    return retried


def _decide(backend: Leader, service_id: str, left: dict[str, int | str]) -> tuple[Group, ...]:
    """Return the writes of one log entry, a group for each slot. Drop slots that need none from ``left``."""
    service = resolve(backend.store, Service, service_id)
    p = Transaction(get_committed(backend), backend.controllers.memory, backend.now(), backend.new_id)
    try:
        PassBudget(p).run(_retry_each(p, service, left))
    finally:
        groups = p.finish()
    return groups


def _retry_each(tx: Transaction, service: Service, left: dict[str, int | str]) -> Steps:
    for key, slot_key in list(left.items()):
        tx.view.group(key)
        if not retry_slot(tx, service, slot_key):
            del left[key]
        yield None
