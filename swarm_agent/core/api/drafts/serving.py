"""Opens and discards drafts on the leader, and passes requests to the ordinary handlers on one."""

from __future__ import annotations

import re
from typing import Any, Final

import h11

from swarm_agent.core.api.backend import Backend, Reader
from swarm_agent.core.api.drafts.registry import Drafts
from swarm_agent.core.api.resolve import the_cluster
from swarm_agent.core.api.router import Api
from swarm_agent.core.api.routing import ApiRoute, Where
from swarm_agent.core.api.write_keys import INDEX_HEADER
from swarm_agent.core.http.server import HttpError, Request, Response, error_response, json_response
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import DiscardDraft, OpenDraft, RequestInDraft
from swarm_agent.core.objects.errors import NotLeading, SwarmError
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.rpc.messages import Order

_SERVED: Final = re.compile(
    r"GET /(swarm|(nodes|tasks)(/\{id\})?|distribution/.*|swarm-agent/progress)"
    r"|\w+ (/swarm-agent/dry-run)?("
    r"/(services|secrets|configs|networks)(/create|/\{id\}(/update)?)?"
    r"|/swarm-agent/(compose|plan|service-defaults|(declare|drafts|logins|services|secrets|configs)(/.*)?"
    r"|stacks(/\{id\}(/(plan|deploy|rollback|volumes))?)?))"
)
"""The routes whose only effect is on the store, as their method and path."""


def is_served(route: ApiRoute) -> bool:
    return _SERVED.fullmatch(f"{route.method} {route.path}") is not None


class DraftApi(Api):
    """Serves requests on a draft. The manager that has received them has checked their size."""

    async def _serve_identity(self, request: Request, path: str) -> Any:
        backend, authorizer = self._backend, self._backend.extensions.api.load_manager().require_authorizer()
        assert request.credential is not None
        identity = request.identity = authorizer.authenticate(
            backend.store, request.credential, backend.now()
        )
        if identity.is_admin:
            return await self._serve_admin(request, path)
        found = authorizer.find_route(backend.extensions.api.routes, identity, request, path)
        return await self._dispatch(authorizer.scope(backend, identity), request, *found)

    async def _serve_admin(self, request: Request, path: str) -> Any:
        if (found := self._backend.extensions.api.routes.find(request.method, path)) is None:
            raise _refuse(request)
        return await self._dispatch(self._backend, request, *found)

    async def _dispatch(self, backend: Reader, request: Request, route: ApiRoute, ids: dict[str, str]) -> Any:
        if not is_served(route):
            raise _refuse(request)
        if callable(route.dry_run) and route.where is Where.NODE:  # its own handler may write to the engine
            route = route._replace(where=Where.LEADER, serve=route.dry_run)
        return await super()._dispatch(backend, request, route, ids)


def _refuse(request: Request) -> SwarmError:
    return HttpError(501, f"a draft does not serve {request.method} {request.path}").with_cause(
        Cause.UNKNOWN_ROUTE
    )


async def serve(backend: Backend, order: Order, identity: Identity | None) -> Response:
    """Carry out a ``DraftCommand``. Every role may send one, because its requests are checked as usual."""
    drafts, command = backend.leader_parts.get(Drafts), order.command
    await backend.read_barrier()
    if isinstance(command, OpenDraft):
        is_new = drafts.open(backend, identity, command.name, is_simulated=command.simulate)
        return json_response({"SwarmID": the_cluster(backend.store).id, "New": is_new})
    if isinstance(command, DiscardDraft):
        drafts.discard(identity, command.name)
    elif isinstance(command, RequestInDraft):
        try:
            async with drafts.get(backend, identity, command.name).use() as draft:
                return await _pass_on(draft, command, order)
        except SwarmError:
            raise
        except BaseException:  # it may be half settled, or its controllers unusable
            drafts.discard(identity, command.name)
            raise
    return Response(204)


async def _pass_on(draft: Backend, command: RequestInDraft, order: Order) -> Response:
    fields = (("Host", "draft"), *command.headers)
    headers = [(name.encode(), value.encode("latin-1")) for name, value in fields]
    head = h11.Request(method=command.method, target=command.target, headers=headers)
    try:
        request = Request(head, None, command.body)
        request.credential, request.relayed_for = order.credential, (order.by, order.account)
        answer: Response = await DraftApi(draft).handle(request)
    except NotLeading:
        raise
    except SwarmError as err:
        return error_response(err)
    return Response(
        answer.status, answer.body, tuple(one for one in answer.headers if one[0] != INDEX_HEADER)
    )
