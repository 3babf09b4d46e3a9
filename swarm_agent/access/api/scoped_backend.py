"""The backend that handlers get for a viewer or deployer. It offers nothing that is not listed here."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from swarm_agent.access.identities.authentication import AccessRefused
from swarm_agent.access.identities.scoped_store import get_scoped_store
from swarm_agent.access.identities.visibility import ReadScope
from swarm_agent.access.policy.references import check_image
from swarm_agent.access.policy.release_rules import list_repositories
from swarm_agent.access.policy.walk import Scope
from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.api.backend import Backend, Reader, ScopedReader
from swarm_agent.core.manager.audit import AuditEntry
from swarm_agent.core.manager.log_reading import LogLine, LogQuery
from swarm_agent.core.objects.registries import repository
from swarm_agent.core.objects.samples import ALL_TASKS
from swarm_agent.core.objects.stored.identity_records import ALL_STACKS, ClientCredential, Identity
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.rpc.messages import CommandReply, Order, UsageQuery, UsageResponse
from swarm_agent.core.store import Store

if TYPE_CHECKING:
    from swarm_agent.core.control.controllers import Controllers


def open_for_image(backend: Reader, image: str) -> Reader:
    """Return a backend whose engine and logins may look up the image, if the caller may deploy it."""
    if isinstance(backend, ScopedBackend) and backend.identity.role == "deployer":
        store = backend.store
        named = store.services.all() if backend.identity.services else ()
        if any(repository(image) in list_repositories(service.spec) for service in named):
            return backend.unscoped
        for policy in store.tables[StackPolicy].all():
            if not any(check_image(Scope(store, policy.id, policy.spec), image)):
                return backend.unscoped
    return backend


class _NoEngine:
    async def call(self, *_: Any, **__: Any) -> Any:
        raise EngineError(
            403,
            "without the role admin, you can look up only the images in the stack's policy, or in the "
            "repositories of your services",
        )


class ScopedBackend(ScopedReader):
    """A ``Reader`` for one identity. Without ``credential``, it cannot ask the leader."""

    engine = _NoEngine()

    def __init__(
        self, backend: Backend, identity: Identity, credential: ClientCredential | None = None
    ) -> None:
        self._credential = credential
        self.unscoped = backend
        self.identity = identity
        self.scope = ReadScope.of(identity)
        self.sees_all = ALL_STACKS in identity.stacks
        # These need no filter.
        self.remote_managers = backend.remote_managers
        self.manager_health = backend.manager_health
        self.started = backend.started
        self.read_barrier = backend.read_barrier
        self.staleness = backend.staleness
        self.leaderless_s = backend.leaderless_s
        self.new_id = backend.new_id
        self.now = backend.now
        self.cluster_events = backend.cluster_events  # ``docker_routes.events`` filters them

    if not TYPE_CHECKING:  # so that mypy rejects the same uses

        def __getattr__(self, name: str) -> Any:
            raise AccessRefused(f"this request uses {name}, which needs the role admin")

    @property
    def state(self) -> str:
        return self.unscoped.state

    @property
    def error(self) -> str:
        return self.unscoped.error

    @property
    def role(self) -> str:
        return self.unscoped.role

    @property
    def node_id(self) -> str:
        return self.unscoped.node_id

    @property
    def node_addr(self) -> str:
        return self.unscoped.node_addr

    @property
    def is_manager(self) -> bool:
        return self.unscoped.is_manager

    @property
    def is_leader(self) -> bool:
        return self.unscoped.is_leader

    @property
    def controllers(self) -> Controllers:
        """Unfiltered: the handlers of questions join them with the store."""
        return self.unscoped.controllers

    @property
    def store(self) -> Store:
        return get_scoped_store(self.unscoped.store, self.scope)

    async def ask_leader(self, order: Order) -> CommandReply:
        if self._credential is None:
            raise AccessRefused(
                "this request cannot be forwarded to the leader, because it has no credential"
            )
        return await self.unscoped.ask_leader(replace(order, credential=self._credential))

    async def logs(self, query: LogQuery) -> AsyncGenerator[list[LogLine], None]:
        """End when an admin moves the service to another stack."""
        async with aclosing(self.unscoped.logs(query)) as batches:
            async for batch in batches:
                if self.scope.services:  # their stack may have others
                    if own := [line for line in batch if line.task.service_name in self.scope.services]:
                        yield own
                    continue
                ids = {line.task.service_id for line in batch} if query.stack else {query.service_id}
                services = filter(None, map(self.unscoped.store.services.get, ids))
                if not all(self.scope.owns(service.spec.labels) for service in services):
                    return
                yield batch

    async def query_usage(self, query: UsageQuery) -> UsageResponse:
        """An invisible id has no history, like an unknown one. Samples are by task id, and have no names."""
        response, store = await self.unscoped.query_usage(query), self.store
        tables = (store.nodes, store.services, store.tasks)
        history = {
            id_: points
            if (id_ == ALL_TASKS and self.sees_all) or any(table.get(id_) for table in tables)
            else ()
            for id_, points in response.history.items()
        }
        return replace(response, history=history)

    def audited(self) -> list[AuditEntry]:
        """Only changes of the identity's own objects that still exist, without their authors."""
        entries = self.unscoped.audited()
        if self.sees_all:
            return entries
        store = self.store
        own = {("stack", id_) for id_ in store.stacks.rows} | {
            ("service", id_) for id_ in store.services.rows
        }
        return [
            AuditEntry(entry.index, entry.at, changes=changes)
            for entry in entries
            if (changes := tuple(one for one in entry.changes if (one.kind, one.id) in own))
        ]
