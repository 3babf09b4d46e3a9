"""Checks each request that comes with a credential, before any handler runs.

In order: the credential must be valid in the current state, the role must suffice for the route's class,
a viewer's or deployer's request must be within its limits, and its handler gets the scoped backend. Every
refusal of access goes to the audit log.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec

from swarm_agent.access.api.route_classes import require
from swarm_agent.access.api.scoped_backend import ScopedBackend
from swarm_agent.access.identities.authentication import AccessRefused, AccessUnchecked, authenticate
from swarm_agent.access.identities.request_limits import has_more_values
from swarm_agent.access.identities.visibility import ReadScope
from swarm_agent.authorization.docker_routes import RESTRICTED_ROUTES
from swarm_agent.core.api.backend import Backend, Reader
from swarm_agent.core.api.extensions import ServePath, ServeRoute
from swarm_agent.core.api.leader.execute import note
from swarm_agent.core.api.readiness import is_managing, must_be_manager
from swarm_agent.core.api.routing import ApiRoute, RouteClass, RouteTable
from swarm_agent.core.http.server import ClientConnection, HttpError, Request, Response, error_response
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.shared.api_errors import strip_rpc_prefix

_RESTRICTED = RouteTable(RESTRICTED_ROUTES)

log = logging.getLogger(__name__)

CHECK_S: Final = 1.0

# Each entry is a Raft write, and would push other entries out of the audit log.
MAX_PER_WINDOW: Final = 10
WINDOW_S: Final = 600.0
TIMEOUT_S: Final = 2.0
MAX_LENGTH: Final = 500


class RequestGuard:
    """A request that has passed goes to ``serve_admin`` or, for other roles, to ``dispatch``."""

    def __init__(self, backend: Backend, serve_admin: ServePath, dispatch: ServeRoute) -> None:
        self._backend = backend
        self._serve_admin = serve_admin
        self._dispatch = dispatch
        self._watch = ConnectionWatch(backend)
        self._refusals = RefusalLog(backend)

    async def __call__(self, request: Request, path: str) -> Any:
        """``path``: without the API version."""
        try:
            identity = await self._authenticate(request)
        except AccessRefused as err:
            response = await self._refuse(request, path, err)
            response.headers += (("Connection", "close"),)
            return response
        request.identity = identity
        if identity.is_admin:
            return await self._serve_admin(request, path)
        try:
            route, ids = find_route(self._backend.extensions.api.routes, identity, request, path)
            _limit(request)
            request.record_refusal = partial(self._refusals.record, request)
            scoped = ScopedBackend(self._backend, identity, request.credential)
            answer = await self._dispatch(scoped, request, route, ids)
        except SwarmError as err:
            if err.http_status != 403:
                raise
            return await self._refuse(request, path, err)
        if isinstance(answer, Response) and answer.status == 403:  # from another manager, or a page
            await self._refusals.record(request, _read_reason(answer))
        return answer

    async def _authenticate(self, request: Request) -> Identity:
        backend = self._backend
        assert request.credential is not None
        await must_be_manager(backend)
        stale_s = await backend.staleness()
        identity = authenticate(backend.store, request.credential, backend.now(), stale_s)
        if request.has_connection:
            self._watch.add(request.connection, identity, stale_s)
        return identity

    async def _refuse(self, request: Request, path: str, err: SwarmError) -> Response:
        if path != "/_ping":  # clients repeat it, and then make the request that matters
            await self._refusals.record(request, str(err))
        if path.startswith("/swarm-agent/dashboard/"):
            from swarm_agent.diagnostics.api.dashboard.serving import respond_with_error  # noqa: PLC0415

            # A page stops asking after a 403.
            status = 503 if isinstance(err, AccessUnchecked) else err.http_status
            return await respond_with_error(request, str(err), status)
        return error_response(err)


def find_route(
    routes: RouteTable, identity: Identity, request: Request, path: str
) -> tuple[ApiRoute, dict[str, str]]:
    """Return the route of a viewer's or deployer's request, and its ids. Raises AccessRefused."""
    found = _RESTRICTED.find(request.method, path) or routes.find(request.method, path)
    require(identity, RouteClass.ADMIN if found is None else found[0].access, "this request")
    assert found is not None
    if request.query.get("id"):
        require(identity, RouteClass.ADMIN, "choosing an object's id")
    return found


def _limit(request: Request) -> None:
    """Refuse a large head now, and a body with too many values before a handler decodes it."""
    size = len(request.target) + sum(len(name) + len(value) for name, value in request.head.headers)
    if size > limits.IDENTITY_HEAD:
        most = f"{limits.IDENTITY_HEAD >> 10} KiB"
        raise HttpError(431, f"without the role admin, the URL and headers may have at most {most}")
    if has_more_values(request.query.get("filters", "").encode(), limits.IDENTITY_FILTER_VALUES):
        most = f"{limits.IDENTITY_FILTER_VALUES} values"
        raise HttpError(400, f"without the role admin, filters may have at most {most}")
    request.check_body = _check_body


def _check_body(body: bytes) -> None:
    if has_more_values(body, limits.IDENTITY_VALUES):
        most = f"{limits.IDENTITY_VALUES} values"
        raise HttpError(413, f"without the role admin, a request may have at most {most}")


def _read_reason(response: Response) -> str:
    try:
        return strip_rpc_prefix(msgspec.json.decode(response.body)["message"])
    except (msgspec.DecodeError, LookupError, TypeError):
        return "the role or the stack's policy does not allow it"


class ConnectionWatch:
    """Closes the connections of identities that were revoked, have expired, or got another role or scope.

    Runs only while an identity has a connection.
    """

    def __init__(self, backend: Reader) -> None:
        self._backend = backend
        self._open: dict[ClientConnection, Identity] = {}  # as of the connection's last request
        self._task: asyncio.Task[None] | None = None
        self._confirmed = 0.0  # when the store was last known to be up to date

    def add(self, connection: ClientConnection, identity: Identity, stale_s: float) -> None:
        self._open[connection] = identity
        self._confirmed = asyncio.get_running_loop().time() - stale_s
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run(), name="connections of identities")

    async def _run(self) -> None:
        confirming = None
        try:
            while self._open:
                await asyncio.sleep(CHECK_S)
                if confirming is None or confirming.done():  # it may hang, which must not delay the check
                    confirming = asyncio.create_task(self._confirm(), name="state for identities")
                for connection, identity in list(self._open.items()):
                    if connection.writer.is_closing():
                        del self._open[connection]
                    elif cause := self._find_cause(connection, identity):
                        log.info("closing a connection of %s: %s", connection.client, cause)
                        # The handler is not cancelled: it ends as if the client had left.
                        connection.writer.transport.abort()
                        del self._open[connection]
        finally:
            if confirming is not None:
                confirming.cancel()

    async def _confirm(self) -> None:
        """A manager that has a leader but cannot catch up with it may miss a revocation, too."""
        began = asyncio.get_running_loop().time()
        with contextlib.suppress(SwarmError):
            if not await self._backend.staleness():
                self._confirmed = max(self._confirmed, began)

    def _find_cause(self, connection: ClientConnection, granted: Identity) -> str:
        backend = self._backend
        if not is_managing(backend):
            return "this node is no longer a manager"
        assert connection.credential is not None
        stale_s = max(backend.leaderless_s(), asyncio.get_running_loop().time() - self._confirmed)
        try:
            current = authenticate(backend.store, connection.credential, backend.now(), stale_s)
        except AccessRefused as err:
            return str(err)
        is_same = current.role == granted.role and ReadScope.of(current) == ReadScope.of(granted)
        return "" if is_same else "its role, stacks or services have changed"


@dataclass
class _Window:
    ends: float
    count: int = 0


class RefusalLog:
    """Writes the refused requests of identities to the audit log."""

    def __init__(self, backend: Reader) -> None:
        self._backend = backend
        self._windows: dict[str, _Window] = {}  # by the key's fingerprint

    async def record(self, request: Request, reason: str) -> None:
        """Beyond the limit, and without a leader, only the journal has the refusal."""
        assert request.credential is not None
        text = f"refused {request.method} {request.path[:200]}: {reason}"[:MAX_LENGTH]
        text = text.replace(":\n  ", ": ").replace("\n  ", "; ")  # a policy lists its reasons on lines
        text = "".join(c if c.isprintable() else "?" for c in text)
        now = asyncio.get_running_loop().time()
        self._windows = {key: window for key, window in self._windows.items() if window.ends > now}
        window = self._windows.setdefault(request.credential.fingerprint, _Window(now + WINDOW_S))
        window.count += 1
        if window.count > MAX_PER_WINDOW or not is_managing(self._backend) or self._backend.leaderless_s():
            log.info("%s: %s", request.client, text)
            return
        if window.count == MAX_PER_WINDOW:
            text += f" (for {window.ends - now:.0f} s, further refusals are only in the journal)"
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUT_S):
                await note(self._backend, request, text)
