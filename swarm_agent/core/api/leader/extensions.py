"""Admission: how features refuse or amend a client's change, and warn about it.

``wiring.admission`` has the lists. Each runs in order, and the first error wins. A new service passes:

1. ``checks`` of its spec, and then ``probes``.
2. ``checks`` and ``amendments``, while its row is built. A lost race repeats this.
3. ``policies``, ``surveys`` and ``guards``, which see the writes of every command before they are proposed.
4. ``warnings``, once it is stored.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, Protocol, TypeVar

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.control.changes import (
    AcceptedRemoval,
    AcceptedRollback,
    AcceptedService,
    DeclaredService,
    NodeRemoval,
    SecretRemoval,
    ServiceTransition,
)
from swarm_agent.core.http.server import Response
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import UserError
from swarm_agent.core.objects.notices import with_code
from swarm_agent.core.objects.spec.specs import ClusterSpec, ServiceSpec
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.records import Config, Content, Network, Node, Secret, Service
from swarm_agent.core.objects.stored.replica_records import ImageLayout
from swarm_agent.core.store import Group, Store, View

T = TypeVar("T")
R = TypeVar("R")

CheckedChange = (
    ServiceSpec  # a valid spec from a client; the view lacks the command's other changes
    | ServiceTransition  # an update, a requested rollback, a start or a new run of a job
    | Service  # as it would be stored after its creation, an update or a requested rollback
    | DeclaredService  # likewise, unless Docker's clients write it; the view has the command's other changes
    | Node
    | NodeRemoval  # unless it is forced
    | Secret  # with labels that were changed through Docker's API
    | Config  # likewise
    | Content  # a new version of a secret or config
    | SecretRemoval
    | ClusterSpec
)
AcceptedChange = AcceptedService | AcceptedRollback | AcceptedRemoval | Content
LayoutReader = Callable[
    [Reader, Sequence[ServiceSpec], Mapping[str, str], str], Awaitable[Mapping[str | None, ImageLayout]]
]


class Rule(Generic[R]):
    """A function for the changes of one class. A check that ``is_early`` precedes the core's own."""

    def __init__(self, kind: type[T], function: Callable[[View, T], R], *, is_early: bool = False) -> None:
        self.kind: type = kind
        self.apply: Callable[[View, Any], R] = function
        self.is_early = is_early


class WritePolicy(Protocol):
    """Decides what may be written at all. Both methods raise PermissionDenied."""

    def admit(self, store: Store, groups: Sequence[Group], deployer: Identity | None) -> tuple[Group, ...]:
        """Return the groups to propose. ``deployer``: who writes; None for an admin."""

    def check_row(self, view: View, row: Service | Network) -> None: ...


class StartSurvey(Protocol):
    """Asks the nodes before services start tasks. It lives for one command."""

    async def check(self, specs: Iterable[ServiceSpec]) -> bool:
        """Return whether it has waited, so that the store may have changed. Raises UserError."""

    def add_warnings(self, response: Response) -> Response: ...


@dataclass(frozen=True, kw_only=True)
class Admission:
    checks: tuple[Rule[None], ...]
    """These raise UserError to refuse a ``CheckedChange``. The view has the state before it."""
    secret_uses: tuple[Callable[[View, Service, Secret | Config], bool], ...]
    """Whether a service needs a secret that its tasks do not mount, which then cannot be removed."""
    probes: tuple[Callable[[Reader, View, Sequence[Service], Mapping[str, str]], Awaitable[list[str]]], ...]
    """Checks of new services that wait for nodes or registries. Each gets the logins by service name, and
    returns warnings."""
    image_readers: tuple[LayoutReader, ...]
    """For updates of services that have data. Each gets the logins by service name, and a stack or ""."""

    # Changes to a service before it is stored.
    amendments: tuple[Callable[[View, Service, Sequence[Service]], Service], ...]
    """For a service that is written on its own. They also get the services that it replaces."""

    # The writes of any command.
    policies: tuple[WritePolicy, ...]
    surveys: tuple[Callable[[Reader], StartSurvey], ...]
    guards: tuple[Callable[[View, tuple[Group, ...]], tuple[Group, ...]], ...]
    """These may refuse, or add writes that fail with a concurrent change. Dry runs and drafts skip them."""

    warnings: tuple[tuple[Cause, Rule[list[str]]], ...]
    """About an ``AcceptedChange``, each with the code of those that have none. They follow the core's own."""

    def check(self, view: View, change: CheckedChange) -> None:
        with self.check_around(view, change):
            pass

    @contextlib.contextmanager
    def check_around(self, view: View, change: CheckedChange) -> Iterator[None]:
        """Run the early checks, then the block with the core's own, and then the others."""
        rules = [rule for rule in self.checks if isinstance(change, rule.kind)]
        for rule in rules:
            if rule.is_early:
                rule.apply(view, change)
        yield
        for rule in rules:
            if not rule.is_early:
                rule.apply(view, change)

    def list_warnings(self, view: View, change: AcceptedChange) -> list[str]:
        rules = [(code, rule) for code, rule in self.warnings if isinstance(change, rule.kind)]
        return [one for code, rule in rules for one in with_code(code, rule.apply(view, change) or ())]

    @contextlib.contextmanager
    def prefer_violations(self, view: View, row: Service | Network) -> Iterator[None]:
        """Replace an error of the block by that of a policy, if the row violates one.

        A conflict would reveal what other stacks use, even where the policy forbids the request anyway.
        """
        try:
            yield
        except UserError:
            for policy in self.policies:
                policy.check_row(view, row)
            raise
