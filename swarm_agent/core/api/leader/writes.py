"""How commands write: one group of writes with checked versions, and Docker's error if another client was faster."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Any, TypeVar, cast

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.interruptions import InterruptionGuard
from swarm_agent.core.api.leader.repetition import Result, WriteAttempt
from swarm_agent.core.control.service_changes import open_changes
from swarm_agent.core.http.server import Response
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.errors import AlreadyExists, NoLeader, OutOfSequence
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.deployment_records import DeploymentAuthor
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import ApplyResult, Delete, Group, Put, View

C = TypeVar("C")
R = TypeVar("R", bound=Record)


async def write_until(backend: Leader, key: str, decide: Callable[[], Sequence[Put | Delete]]) -> None:
    """Commit the writes that ``decide`` returns. If one of the rows has changed meanwhile, decide again.

    This is for changes that hold whatever the cluster writes into the rows meanwhile: removals, and new objects. ``decide`` raises if the
    change has to be refused, for example because another client has taken the name.
    """
    while True:
        result = await backend.propose((Group(key, tuple(decide())),))
        if result.accepted[0]:
            return


def must_be_free(view: View, id_: str) -> None:
    """Raises AlreadyExists if any object has this id."""
    if any(rows.get(id_) is not None for rows in view.tables.values()):
        raise AlreadyExists(f"there is an object with the id {id_} already")


async def write_spec(
    backend: Leader,
    kind: type[R],
    id_: str,
    version: int,
    key: str,
    change: Callable[[R], list[Put | Delete]],
) -> None:
    """Commit the writes that ``change`` returns for the row, if its spec is still the one that the client read at ``version``.

    Progress that the cluster itself writes into the row, such as an update's status, does not count: otherwise Docker's clients would fail with
    "update out of sequence" through no fault of their own.

    Raises:
        OutOfSequence: the spec was changed meanwhile; nothing was written.
    """
    while True:
        row: R | None = backend.store.tables[kind].get(id_)
        if row is None or not row.spec_version <= version <= row.version:  # type: ignore[attr-defined]
            raise OutOfSequence
        result = await backend.propose((Group(key, tuple(change(row))),))
        if result.accepted[0]:
            return


class ActingLeader:
    """A backend that writes for one command of a client. ``identity``: None for a client without one."""

    def __init__(
        self,
        backend: Leader,
        attempt: WriteAttempt,
        by: str,
        identity: Identity | None = None,
        account: str = "",
    ) -> None:
        self._backend = backend
        self.attempt = attempt
        self._by = by
        self.identity = identity
        self._deployer = deployer = None if identity is None or identity.is_admin else identity
        self._interruptions = InterruptionGuard(None, is_forced=False)
        self.admission = backend.admission
        self._surveys = [begin(backend) for begin in self.admission.surveys]
        self.author = DeploymentAuthor(
            client=by, deployer="" if deployer is None else deployer.id, account=account
        )

    def __getattr__(self, name: str) -> Any:
        return getattr(self._backend, name)

    async def run(
        self, handler: Callable[[Leader, C], Awaitable[Response]], command: C, *, force: bool = False
    ) -> Response:
        """``force``: the command may interrupt protected work."""
        services = () if self._deployer is None else self._deployer.services
        self._interruptions = InterruptionGuard(command, is_forced=force, services=services)
        response = await handler(cast("Leader", self), command)
        if self._interruptions.is_forced:
            await self._end_waits()
        for survey in self._surveys:
            response = survey.add_warnings(response)
        return self._interruptions.add_warnings(response)

    async def _end_waits(self) -> None:
        """Interrupt the work that earlier changes wait for. After an election, it stays protected."""
        backend = self._backend
        with contextlib.suppress(NoLeader):  # the command itself has been carried out
            while groups := self._interruptions.list_releases(backend.store, backend.now()):
                if all((await backend.propose(groups, self._by, "")).accepted):
                    return

    async def propose(self, groups: tuple[Group, ...], did: str = "") -> ApplyResult:
        admitted = self.admit(groups)  # first, so that no error tells whether a foreign image exists
        if await self.survey(list(list_starting(self._backend.store, groups))):
            admitted = self.admit(groups)  # a policy may have changed meanwhile
        return await self.propose_admitted(admitted, did)

    async def propose_admitted(self, admitted: tuple[Group, ...], did: str = "") -> ApplyResult:
        for guard in self.admission.guards:
            admitted = guard(self._backend.store, admitted)
        admitted = open_changes(self._backend.store, admitted, self._backend.now())
        return await self.attempt.propose(admitted, self._by, did)

    def apply_policies(self, groups: tuple[Group, ...]) -> tuple[Group, ...]:
        for policy in self.admission.policies:
            groups = policy.admit(self._backend.store, groups, self._deployer)
        return groups

    def admit(self, groups: tuple[Group, ...]) -> tuple[Group, ...]:
        groups = self.apply_policies(groups)
        return self._interruptions.admit(self._backend.store, groups, self._backend.now())

    async def survey(self, specs: Sequence[ServiceSpec]) -> bool:
        """Return whether a survey has waited for the nodes."""
        waited = [await survey.check(specs) for survey in self._surveys]
        return any(waited)

    async def note(self, did: str) -> Response:
        await self._backend.propose((), self._by, did)
        return Response(204)


async def check_proposal(backend: Leader, groups: tuple[Group, ...]) -> None:
    """Raise what proposing the writes would raise. A dry run calls this instead of ``propose``."""
    check_policies(backend, groups)
    await run_surveys(backend, list_starting(backend.store, groups))


def set_result(backend: Leader, result: Result) -> None:
    """Set the response that a repeated request gets once the next proposal is committed.

    Every handler that writes for a client calls this or ``mark_resumable`` first. A function is called just
    before each proposal, and only for a request that has an idempotency key.
    """
    cast("ActingLeader", backend).attempt.result = result


def mark_resumable(backend: Leader) -> None:
    """Declare that the command has several steps, and that a repetition should complete an interrupted one."""
    cast("ActingLeader", backend).attempt.is_resumable = True


def check_policies(backend: Leader, groups: tuple[Group, ...]) -> None:
    """Raise what proposing the writes would raise for a stack policy. For plans, which propose nothing."""
    cast("ActingLeader", backend).admit(groups)


async def run_surveys(backend: Leader, specs: Iterable[ServiceSpec]) -> None:
    """Raise what proposing the services would raise after a survey of the nodes.

    Call this after ``check_policies``. It waits for the nodes, so the store may change meanwhile.
    """
    await cast("ActingLeader", backend).survey(list(specs))


def get_author(backend: Leader) -> DeploymentAuthor:
    """Return the client on whose behalf the command runs."""
    return cast("ActingLeader", backend).author


def list_starting(view: View, groups: Iterable[Group]) -> Iterator[ServiceSpec]:
    """Yield the services that these writes create, give a new task template, start, or scale up from zero."""
    for write in (write for group in groups for write in group.writes):
        if isinstance(write, Put) and isinstance(write.record, Service):
            spec, stored = write.record.spec, view.services.get(write.record.id)
            if write.record.stopped_at:
                continue
            was_idle = stored is None or stored.stopped_at or is_idle(stored.spec)
            if was_idle or (stored is not None and stored.spec.task_template != spec.task_template):
                yield spec


def is_idle(spec: ServiceSpec) -> bool:
    return not (defaults.is_global(spec) or defaults.is_job(spec) or defaults.replicas(spec))
