"""``/swarm-agent/dashboard``: what all pages for people (``swarm_agent.diagnostics.dashboard``) have in common, and the streams that keep them live.

``dashboard_pages`` and ``log_pages`` have the pages, ``dashboard_actions`` what their buttons do.

A browser gets here through ``swarmctl dashboard``, or over TLS with a client's certificate (``api_addr``).
A viewer's or deployer's pages are made from its scoped store, which also keys the caches.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from importlib import resources
from typing import Final
from weakref import WeakKeyDictionary

from msgspec.structs import astuple, replace

from swarm_agent.access.api.route_classes import is_allowed
from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.api.readiness import current, must_be_manager, without_leader
from swarm_agent.core.api.routing import RouteClass
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.http.server import HttpError, Request, Response, Streamed, json_response
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.findings import FindingSet
from swarm_agent.core.objects.limits import DASHBOARD_VIEWERS, USAGE_HISTORIES
from swarm_agent.core.rpc.messages import UsageQuery, UsageResponse
from swarm_agent.core.store import Store
from swarm_agent.core.system.waiting import await_shielded, wait_for_event
from swarm_agent.diagnostics.api import scoped_parts
from swarm_agent.diagnostics.api.stats import run_in_slices
from swarm_agent.diagnostics.dashboard import details
from swarm_agent.diagnostics.dashboard.layout import CallerFacts, PageAccess, render
from swarm_agent.diagnostics.dashboard.pages import PageUsage, add_histories
from swarm_agent.diagnostics.views import overview
from swarm_agent.diagnostics.views.overview import SwarmFacts
from swarm_agent.diagnostics.views.stats import collect_stats

PAUSE_S: Final = 0.25  # between two messages of the stream
FRESH_S: Final = 0.5
STATS_FRESH_S: Final = 3.0
FINDINGS_FRESH_S: Final = 5.0  # at most; they are reused only if their query is slow
FINDINGS_PAUSE: Final = 50  # times the query's duration, so that viewers take 2% of the leader's time
USAGE_TIMEOUT_S: Final = 1.0
BUSY_S: Final = 0.005  # without a pause, in which the manager does other work
LOOK_S: Final = 2.0  # how often to see whether there still is a leader
RELOAD_S: Final = 3  # of a page that is unavailable
_TYPES: Final = {"dashboard.css": "text/css", "dashboard.js": "text/javascript", "logs.js": "text/javascript"}
_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'"
)
_HEADERS: Final = (
    ("Content-Security-Policy", _POLICY),
    ("X-Content-Type-Options", "nosniff"),
    ("Referrer-Policy", "same-origin"),
    ("Cross-Origin-Opener-Policy", "same-origin"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("Cache-Control", "no-store"),
)
_RESTRICTED: Final = {  # as in ``diagnostics.api.routes``, which declares the classes
    "network": RouteClass.ADMIN,
    "managers": RouteClass.VIEWER_OF_ALL,
    "what-if": RouteClass.VIEWER_OF_ALL,
    "plan": RouteClass.DEPLOYER,
}
_viewers: set[object] = set()
_shared: WeakKeyDictionary[Store, _Shared] = WeakKeyDictionary()


async def overview_facts(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    """``GET /swarm-agent/overview``."""
    return json_response(await of_swarm(backend))


class _Shared:
    """The facts of a store, however many pages ask. They are taken once in ``FRESH_S`` at most, and in a fifth of the loop's time."""

    def __init__(self) -> None:
        self._found: SwarmFacts | None = None
        self.usage: ClusterUsage | None = None  # as of then
        self._next = -math.inf  # when they may be taken again
        self.resources = PageUsage()
        self._next_stats = -math.inf
        self._findings = FindingSet()
        self._next_findings = -math.inf
        self._coming: asyncio.Task[SwarmFacts] | None = None

    async def get(self, backend: Reader) -> SwarmFacts:
        loop = asyncio.get_running_loop()
        if self._found is not None and self._found.index == backend.store.index and loop.time() < self._next:
            return self._found
        if self._coming is None or self._coming.done():
            self._coming = loop.create_task(self._take(backend), name="dashboard's facts")
        return await await_shielded(self._coming)

    async def _take(self, backend: Reader) -> SwarmFacts:
        clock = asyncio.get_running_loop().time
        await asyncio.sleep(max(0.0, self._next - clock()))
        if clock() >= self._next_stats:
            response, error = await _query_usage(backend, UsageQuery())
            began = clock()
            stats = await run_in_slices(collect_stats(backend.store, response.nodes, backend.now()))
            by_id = {row.id: row for row in (*stats.nodes, *stats.services, *stats.tasks)}
            self.resources = PageUsage(by_id, error=error)
            self._next_stats = clock() + max(STATS_FRESH_S, 20 * (clock() - began))
        if (began := clock()) >= self._next_findings:  # the leader evaluates them for each query
            self._findings = await scoped_parts.query_findings(backend)
            self._next_findings = clock() + min(FINDINGS_FRESH_S, FINDINGS_PAUSE * (clock() - began))
        filters = get_unscoped(backend).extensions.load_manager().control.filters
        usage = ClusterUsage(backend.store, filters, at_once=False)  # pages explain placements with it
        taking = overview.taken(
            backend.store, usage, backend.now(), backend.leaderless_s(), self._findings.findings
        )
        busy = 0.0
        while True:
            began = clock()
            try:
                while clock() < began + BUSY_S:
                    next(taking)
            except StopIteration as end:
                found = await _add_own_view(backend, end.value)
                self._found, self.usage = found, usage
                self._next = clock() + max(FRESH_S, 4 * (busy + clock() - began))
                return found
            busy += clock() - began
            await asyncio.sleep(0)


async def _add_own_view(backend: Reader, facts: SwarmFacts) -> SwarmFacts:
    """Name this manager. Without a leader, count the managers that it reaches: nobody updates their records."""
    backend = get_unscoped(backend)
    facts = replace(facts, served_by=overview.name_manager(backend.store, backend.node_id))
    if not facts.leaderless:
        return facts
    health = await backend.manager_health()
    return replace(facts, managers=sum(one.is_available for one in details.managers(backend.store, health)))


async def _query_usage(backend: Reader, query: UsageQuery) -> tuple[UsageResponse, str]:
    """With the error, if any: pages matter most when the leader is unavailable."""
    try:
        async with asyncio.timeout(USAGE_TIMEOUT_S):
            return await backend.query_usage(query), ""
    except TimeoutError:
        return UsageResponse(), "resource usage is unavailable: the leader did not respond in time"
    except SwarmError as err:
        return UsageResponse(), str(err)


async def fetch_resources(backend: Reader, *history_of: str) -> PageUsage:
    """Resource usage as of the facts, with the sum of these ids' histories, unless they are too many."""
    resources = _shared.setdefault(backend.store, _Shared()).resources
    if not 0 < len(history_of) <= USAGE_HISTORIES or resources.error:
        return resources
    response, error = await _query_usage(backend, UsageQuery(history_of))
    return PageUsage(
        resources.stats, add_histories(response.history.get(id_, ()) for id_ in history_of), error
    )


async def of_swarm(backend: Reader) -> SwarmFacts:
    return await _shared.setdefault(backend.store, _Shared()).get(backend)


async def usage_of(backend: Reader) -> ClusterUsage:
    """What is in use, as of the facts. It includes all stacks, as they all decide whether a task fits."""
    backend = get_unscoped(backend)
    await of_swarm(backend)
    usage = _shared[backend.store].usage
    assert usage is not None
    return usage


async def kept_alive(messages: AsyncGenerator[str, None]) -> AsyncGenerator[str, None]:
    """With an empty message now and then."""
    coming = asyncio.ensure_future(anext(messages, None))
    try:
        while True:
            await asyncio.wait({coming}, timeout=LOOK_S)
            if not coming.done():
                yield ""
            elif (message := coming.result()) is None:
                return
            else:
                yield message
                coming = asyncio.ensure_future(anext(messages, None))
    finally:
        coming.cancel()
        await asyncio.gather(coming, return_exceptions=True)
        await messages.aclose()


def is_read_only(request: Request) -> bool:
    """Whether the proxy or the role refuses actions. This only changes how they are shown."""
    is_viewer = request.identity is not None and not is_allowed(request.identity, RouteClass.DEPLOYER)
    return is_viewer or bool(request.header("Swarm-Read-Only"))


def _find_access(request: Request) -> PageAccess:
    identity = request.identity
    if identity is None:
        return PageAccess()
    denied = (page for page, needed in _RESTRICTED.items() if not is_allowed(identity, needed))
    return PageAccess(frozenset(denied), identity.is_admin, is_allowed(identity, RouteClass.VIEWER_OF_ALL))


def headed(page: bytes, status: int = 200) -> Response:
    return Response(status, page, (("Content-Type", "text/html; charset=utf-8"), *_HEADERS))


async def respond_with_error(
    request: Request, message: str, status: int, back: str = "", advice: str = "", forced: str = ""
) -> Response:
    """A page that is only unavailable for now loads itself again. ``forced``: a preview that may succeed."""
    is_temporary = status == 503 and request.method == "GET"
    advice = "This page loads again every few seconds." if is_temporary else advice
    values = {"headline": message, "back": back, "access": _find_access(request), "advice": advice}
    page = headed(await asyncio.to_thread(render, "error", None, forced=forced, **values), status)
    return replace(page, headers=(*page.headers, ("Refresh", str(RELOAD_S)))) if is_temporary else page


def answered_with_a_page(write: Callable[..., Awaitable[Response]]) -> Callable[..., Awaitable[Response]]:
    """A handler whose errors are pages, too. ``write`` is called with the swarm's facts after the request."""

    async def serve(backend: Reader, request: Request, **wanted: str) -> Response:
        stale: tuple[tuple[str, str], ...] = ()
        try:
            await must_be_manager(backend)
            stale = await current(backend)
            shared, access = await of_swarm(backend), _find_access(request)
            advice = backend.error if shared.leaderless and access.is_admin else ""
            facts = CallerFacts(*astuple(shared), access=access, advice=advice)
            page = await write(backend, request, facts, **wanted)
            return replace(page, headers=(*page.headers, *stale))  # swarmctl then tries other managers
        except SwarmError as err:
            said = without_leader(err) if stale else err
            return await respond_with_error(request, str(said), said.http_status)

    return serve


async def asset(backend: Reader, request: Request, wanted: str) -> Response:  # noqa: ARG001
    if wanted not in _TYPES:
        raise HttpError(404, "page not found")
    data = resources.files("swarm_agent.diagnostics.dashboard").joinpath("assets", wanted).read_bytes()
    return Response(200, data, (("Content-Type", f"{_TYPES[wanted]}; charset=utf-8"), *_HEADERS))


def stream(messages: AsyncGenerator[str, None]) -> Streamed:
    """Server-sent events, for one of so many viewers."""
    if len(_viewers) >= DASHBOARD_VIEWERS:
        raise HttpError(
            503, f"{DASHBOARD_VIEWERS} pages are open already: close some, or use another manager"
        )

    async def sent() -> AsyncGenerator[bytes, None]:
        viewer = object()
        _viewers.add(viewer)
        try:
            async with aclosing(messages):
                async for message in messages:
                    yield f"data: {message}\n\n".encode() if message else b": still here\n\n"
        finally:
            _viewers.discard(viewer)

    return Streamed(sent(), headers=(("Content-Type", "text/event-stream"), *_HEADERS))


async def events(backend: Reader, request: Request) -> Streamed:  # noqa: ARG001
    """Says whenever the state has changed, with its index."""
    await must_be_manager(backend)
    return stream(_changes(get_unscoped(backend)))


async def _changes(backend: Reader) -> AsyncGenerator[str, None]:
    store, changed = backend.store, asyncio.Event()
    unwatch = store.watch(lambda index, changes: changed.set())  # noqa: ARG005 - the watcher's signature
    try:
        led = True
        yield str(store.index)
        while backend.is_manager and backend.store is store:
            if not await wait_for_event(changed, LOOK_S):
                leads = backend.leaderless_s() < 1
                yield str(store.index) if not leads or leads != led else ""
                led = leads
                continue
            changed.clear()
            yield str(store.index)
            await asyncio.sleep(PAUSE_S)
    finally:
        unwatch()
