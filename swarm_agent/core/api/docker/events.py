"""``/events``: the engine's events and the cluster's in one stream, one JSON document per line."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Mapping
from contextlib import aclosing, asynccontextmanager
from typing import NamedTuple
from urllib.parse import urlencode

import msgspec

from swarm_agent.core.agent.engine.engine_client import json_lines
from swarm_agent.core.api.backend import Backend
from swarm_agent.core.api.cluster_events import Event, EventListener
from swarm_agent.core.api.docker.given_names import given_names
from swarm_agent.core.api.docker.other_swarm import is_other_swarms
from swarm_agent.core.api.filters import Filters, RowFilter, by_labels, by_prefix, by_value, parse_filters
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.http.server import HttpError, Request, Streamed
from swarm_agent.core.network.model.gateway_networks import is_gateway

FILTERS = (
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "type",
    "volume",
)
_encode = msgspec.json.Encoder().encode
_TIME = re.compile(r"([-+]?\d{1,12})(?:\.(\d{1,9})\d{0,9})?")
_GO_ZERO_TIME = -62135596800  # the year 1, which clients send for a time that is not set
log = logging.getLogger(__name__)


class Window(NamedTuple):
    """The time range that a client asked for, nanoseconds since the epoch. ``since`` None: from now on; ``until`` None: without end."""

    since: int | None
    until: int | None

    def holds(self, at: int) -> bool:
        return (self.since is None or at >= self.since) and (self.until is None or at <= self.until)


def parse_window(query: Mapping[str, str]) -> Window:
    """``since`` and ``until``: seconds since the epoch, with up to nine digits of a fraction."""
    window = Window(parse_time(query.get("since", ""), "since"), parse_time(query.get("until", ""), "until"))
    if window.since is not None and window.until is not None and window.since > window.until:
        raise HttpError(
            400,
            f"`since` time ({query['since']}) cannot be after `until` time ({query['until']})",
        )
    return window


def parse_time(text: str, word: str) -> int | None:
    """Nanoseconds since the epoch; None for "". ``word``: the parameter's name, for the error. Raises HttpError if it is not a time."""
    if not text:
        return None
    match = _TIME.fullmatch(text)
    if match is None:
        raise HttpError(400, f"invalid {word}: {text!r} is not a number of seconds since 1970")
    if int(match[1]) == _GO_ZERO_TIME:
        return None
    return max(0, int(match[1]) * 1_000_000_000 + int((match[2] or "").ljust(9, "0")))


def _by_actor(values: Iterable[str]) -> Callable[[Event], bool]:
    has_prefix = by_prefix(str)(values)
    return lambda e: has_prefix(e["Actor"]["ID"]) or has_prefix(e["Actor"]["Attributes"].get("name", ""))


def build_test(filters: Filters) -> Callable[[Event], bool]:
    """Return a test of whether a cluster event passes the filters of a request.

    As with Docker, a filter that is named after a kind of object matches the beginning of the id or name
    of whatever the event is about.
    """
    known: dict[str, RowFilter[Event]] = {
        "label": by_labels(lambda event: event["Actor"]["Attributes"]),
        "scope": by_value(lambda _: "swarm"),
        "type": by_value(lambda event: event["Type"]),
        "event": by_value(lambda event: event["Action"]),
        "image": by_value(lambda event: event["Actor"]["ID"]),
    }
    tests = [known.get(key, _by_actor)(values) for key, values in filters.items() if values]
    return lambda event: all(test(event) for test in tests)


async def events(backend: Backend, request: Request) -> Streamed:
    found = EventStream(backend, request)
    pieces = found.pieces()
    await anext(pieces)  # the engine has accepted the request
    return Streamed(pieces, headers=(("Content-Type", found.content_type),))


class EventStream:
    """The answer to one request: past events in the order of time, then present ones as they come. The engine decides about its form, because it
    knows the versions of the API."""

    def __init__(self, backend: Backend, request: Request) -> None:
        self.content_type = ""
        self._backend = backend
        self._filters = parse_filters(request.query.get("filters", ""), FILTERS)
        self._window = parse_window(request.query)
        self._path = request.path
        self._headers = {"Accept": accept} if (accept := request.header("accept")) else {}
        filters = request.query.get("filters")
        self._query = {} if filters is None else {"filters": given_names(backend).asked(filters)}

    async def pieces(self) -> AsyncGenerator[bytes, None]:
        """One event each; before them an empty one, which says that the engine has accepted the request."""
        now = self._backend.now()
        since, until = self._window
        listener = EventListener(build_test(self._filters))
        cluster = self._backend.cluster_events() if self._backend.is_manager else None
        past: list[Event] = []
        if cluster is not None:
            past = [e for e in cluster.past if listener.wants(e) and self._window.holds(e["timeNano"])]
            cluster.listeners.add(listener)
        try:
            if since is not None or until is not None:  # as with Docker, either is enough
                last = now if until is None else min(now, until)
                if since is None or since <= last:
                    async with self._engine(since, last) as found:
                        past += [event async for event in found]
                yield b""
                for event in sorted(past, key=lambda e: e["timeNano"]):
                    yield self._encoded(event)
                if last == until:
                    return
                since = now + 1
            async with self._engine(since, until) as found:
                yield b""
                async with aclosing(_merged(found, listener)) as events:
                    async for event in events:
                        yield self._encoded(event)
        finally:
            if cluster is not None:
                cluster.listeners.discard(listener)

    @asynccontextmanager
    async def _engine(self, since: int | None, until: int | None) -> AsyncIterator[AsyncIterator[Event]]:
        """The engine's events of this time; without ``until``, they do not end."""
        times = {name: _seconds(at) for name, at in (("since", since), ("until", until)) if at is not None}
        target = f"{self._path}?{urlencode(self._query | times)}"
        async with self._backend.engine.opened("GET", target, self._headers) as (headers, pieces):
            self.content_type = headers.get("content-type", "application/json")
            yield (event async for event in json_lines(pieces) if not _is_hidden(event))

    def _encoded(self, event: Event) -> bytes:
        if event.get("scope") != "swarm" and event.get("Type") == "network":
            given_names(self._backend).event(event, self._backend.get_overlay_names())
        begins = b"\x1e" if self.content_type == "application/json-seq" else b""
        return begins + _encode(event) + b"\n"


def _is_hidden(event: Event) -> bool:
    """Docker has no events about a container's gateway network either."""
    if event.get("Type") == "network" and is_gateway(event["Actor"]["Attributes"].get("name", "")):
        return True
    return is_other_swarms(event)


async def _merged(engine: AsyncIterator[Event], listener: EventListener) -> AsyncGenerator[Event, None]:
    """The events of both as they come, until the engine's end or the client is too far behind."""

    async def pump() -> None:
        try:
            async for event in engine:
                await listener.queue.put(event)
        except EngineUnreachable as err:
            log.warning("the engine's event stream ended: %s", err)
        await listener.queue.put(None)

    pumping = asyncio.create_task(pump(), name="engine events for a client")
    try:
        while not listener.lost and (event := await listener.queue.get()) is not None:
            yield event
    finally:
        pumping.cancel()
        await asyncio.gather(pumping, return_exceptions=True)


def _seconds(at: int) -> str:
    return f"{at // 1_000_000_000}.{at % 1_000_000_000:09d}"
