"""What features add to the API: routes, handlers of commands, authorization, and warnings about tasks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from swarm_agent.core.api.access import ClientCa
from swarm_agent.core.api.backend import Backend, Leader, Reader
from swarm_agent.core.api.routing import ApiRoute, RouteTable
from swarm_agent.core.http.server import HttpError, Request, Response
from swarm_agent.core.objects.commands import AnyCommand
from swarm_agent.core.objects.stored.identity_records import ClientCredential, Identity
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.rpc.messages import Order
from swarm_agent.core.store import Store, View

if TYPE_CHECKING:
    from swarm_agent.core.api.leader.extensions import Admission

# Each handler takes a command of the class that is its key.
CommandHandlers = Mapping[type, Callable[[Leader, Any], Awaitable[Response]]]
QuestionHandlers = Mapping[type, Callable[[Reader, Any], Awaitable[Response]]]

ServePath = Callable[[Request, str], Awaitable[object]]  # takes the path without the API version
ServeRoute = Callable[[Reader, Request, ApiRoute, dict[str, str]], Awaitable[object]]


@dataclass(frozen=True, kw_only=True)
class Authorizer:
    """Decides what a client with a credential may do. Each check raises a ``SwarmError`` to refuse."""

    make_guard: Callable[[Backend, ServePath, ServeRoute], ServePath]
    """Returns the handler of all such requests. It passes an admin's on by path, and others by route."""

    authenticate: Callable[[View, ClientCredential, int], Identity]
    """Finds the identity of an order again on the leader; takes the time."""

    find_route: Callable[[RouteTable, Identity, Request, str], tuple[ApiRoute, dict[str, str]]]
    """Returns the route of a viewer's or deployer's request for a path, if its role suffices."""

    scope: Callable[[Backend, Identity], Reader]
    """Returns what a viewer or deployer may read."""

    check_command: Callable[[Store, Identity, AnyCommand], None]
    """Runs before each command of a viewer or deployer that is not a question."""

    check_exec: Callable[[View, Task], None]
    """Runs before a deployer reaches the container of a task that it can see."""


@dataclass(frozen=True, kw_only=True)
class ManagerApi:
    """The extensions whose code only managers import."""

    commands: CommandHandlers
    """The leader runs them with a backend whose writes pass admission."""

    admission: Admission

    questions: QuestionHandlers
    """Commands that only read. Every role may send them, and they run on the caller's scoped view."""

    serve_draft: Callable[[Backend, Order, Identity | None], Awaitable[Response]]
    """Carries out a ``DraftCommand``. It is listed here because it needs the whole router."""

    task_warnings: tuple[Callable[[View, Task], str], ...]
    """``docker service ps`` shows the first text that is not empty as the error of a running task."""

    authorizer: Authorizer | None
    """Without one, every request and order with a credential is refused."""

    def require_authorizer(self) -> Authorizer:
        if self.authorizer is None:
            raise HttpError(403, "this agent cannot check identities: use its socket as root")
        return self.authorizer


@dataclass(frozen=True, kw_only=True)
class ApiExtensions:
    routes: RouteTable
    """All that are served: ``routes.ROUTES``, those of the features, and their dry runs."""

    load_manager: Callable[[], ManagerApi]
    """Called on each use, so that workers do not import its code."""

    client_ca: Callable[[Backend], ClientCa] | None
    """Lets identities connect to ``api_addr``."""
