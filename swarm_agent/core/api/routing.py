"""What a route consists of. The core and each feature have a table of them, in ``api/routes.py``.

Workers load these tables too, so they name most handlers and schemas without importing their modules.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple
from urllib.parse import unquote

from swarm_agent.core.objects.stored.identity_records import ALL_STACKS
from swarm_agent.core.system.deferred import resolve_name

RouteHandler = Callable[..., Awaitable[Any]]


class Where(enum.Enum):
    """Where a call is served, and what its handler returns accordingly."""

    ENGINE = "engine"  # by this node's engine, in any API version; the handler adapts its response
    NODE = "node"  # on this node, in any state; the handler returns the response
    MANAGER = "manager"  # on any manager, from its own store once that is up to date; returns the response
    LEADER = "leader"  # on the leader; the handler returns the command to carry out
    DRY_RUN = "dry run"  # likewise, but the command is only checked


class RouteClass(enum.Enum):
    """The least that an identity needs for a call. The values complete the sentence "it needs ..."."""

    VIEWER = "any role"
    VIEWER_OF_ALL = f"the role admin, or viewer with the stacks {ALL_STACKS}"
    RELEASER = "the role deployer"  # of stacks or of named services
    DEPLOYER = "the role deployer with a stack"
    ADMIN = "the role admin"


ENGINE, NODE, MANAGER, LEADER = Where.ENGINE, Where.NODE, Where.MANAGER, Where.LEADER
VIEWER, VIEWER_OF_ALL = RouteClass.VIEWER, RouteClass.VIEWER_OF_ALL
RELEASER, DEPLOYER, ADMIN = RouteClass.RELEASER, RouteClass.DEPLOYER, RouteClass.ADMIN


class ApiRoute(NamedTuple):
    """A call, with its handler and its part of the OpenAPI document.

    A body is a type, ``[type]`` for a list, a media type, or None.
    """

    where: Where
    access: RouteClass
    method: str
    path: str  # with {id}, {exec} and {path}
    pattern: re.Pattern[str]
    serve: RouteHandler  # serve(backend, request, **ids), with the decoded parts of the path in braces
    what: str
    gives: Any = None  # the response's body
    takes: Any = None  # the request's body
    query: tuple[str, ...] = ()
    status: int = 200
    headers: tuple[str, ...] = ()
    dry_run: bool | RouteHandler = False  # served under /swarm-agent/dry-run too, by ``serve`` or by this


def route(
    where: Where,
    access: RouteClass,
    call: str,
    serve: RouteHandler,
    what: str,
    gives: Any = None,
    **more: Any,
) -> ApiRoute:
    """Declare a route. ``call``: its method and path; ``more``: the other fields of ``ApiRoute``."""
    method, path = call.split()
    return ApiRoute(where, access, method, path, _compile(path), serve, what, gives, **more)


def _compile(path: str) -> re.Pattern[str]:
    is_image = path.startswith("/distribution/")  # its name has slashes
    wanted = "(?P<wanted>.+)" if is_image else "(?P<wanted>[^/]+)"
    path = path.replace("{path}", "(?P<path>.+)")  # of a request in a draft
    return re.compile(path.replace("{id}", wanted).replace("{exec}", "(?P<exec_id>[^/]+)"))


def add_dry_runs(*routes: ApiRoute) -> tuple[ApiRoute, ...]:
    """Return the routes, followed by their dry runs. A dry run has the access class of its call."""
    return (*routes, *(_make_dry_run(one) for one in routes if one.dry_run))


def _make_dry_run(call: ApiRoute) -> ApiRoute:
    path = f"/swarm-agent/dry-run{call.path}"
    serve = call.dry_run if callable(call.dry_run) else call.serve
    what = f"Dry run: {call.what}"
    return call._replace(where=Where.DRY_RUN, path=path, pattern=_compile(path), serve=serve, what=what)


class RouteTable:
    """Finds the route of a request. No two routes match the same one, so their order does not matter."""

    def __init__(self, routes: tuple[ApiRoute, ...]) -> None:
        self.routes = routes
        self._by_start: dict[tuple[str, ...], list[ApiRoute]] = {}  # the method and the path's first segment
        for one in routes:
            self._by_start.setdefault((one.method, *one.path.split("/", 2)[1:2]), []).append(one)

    def find(self, method: str, path: str) -> tuple[ApiRoute, dict[str, str]] | None:
        """Return the route, and the decoded parts of the path that it has in braces."""
        for one in self._by_start.get((method, *path.split("/", 2)[1:2]), ()):
            if match := one.pattern.fullmatch(path):
                return one, {k: unquote(v) for k, v in match.groupdict().items()}
        return None

    def list_manager_modules(self) -> tuple[str, ...]:
        """Return the modules of the deferred handlers and schemas."""
        named = (column for one in self.routes for column in (one.serve, one.takes, one.gives))
        single = (one[0] if isinstance(one, list) else one for one in named)
        return tuple(dict.fromkeys(one.module for one in single if isinstance(one, HandlerName | SchemaName)))


class HandlerName(NamedTuple):
    """A handler that is imported when the node becomes a manager, or else on its first call."""

    module: str
    name: str

    def __call__(self, *arguments: Any, **ids: str) -> Awaitable[Any]:
        serve: RouteHandler = getattr(resolve_name(self.module), self.name)
        return serve(*arguments, **ids)


class SchemaName(NamedTuple):
    """A type that is imported when the OpenAPI document is built."""

    module: str
    name: str


class ManagerModule:
    """Stands for a module, or "module:object", that only managers import.

    Capitalized names are schemas, the others handlers.
    """

    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, name: str) -> Any:
        return SchemaName(self._name, name) if name[0].isupper() else HandlerName(self._name, name)
