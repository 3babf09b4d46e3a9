"""The dashboard's logs: the last lines on a service's page, a page that follows them, and their search."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from dataclasses import dataclass, field
from weakref import WeakKeyDictionary

import msgspec

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.readiness import must_be_manager
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.http.server import HttpError, Request, Response, Streamed
from swarm_agent.core.manager.log_reading import LogLine, LogQuery
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import Store
from swarm_agent.diagnostics.api.dashboard.serving import answered_with_a_page, headed, kept_alive, stream
from swarm_agent.diagnostics.dashboard.layout import render, slot
from swarm_agent.diagnostics.dashboard.log_search import MAX_QUERY_LENGTH, LogSearch, parse_search
from swarm_agent.diagnostics.dashboard.pages import FirstFailure, LogRow
from swarm_agent.diagnostics.views.overview import SwarmFacts, host_name
from swarm_agent.https.api import route_logs
from swarm_agent.status.log_tail import (
    build_engine_query,
    describe_gap,
    find_series_start,
    read_tail,
    shorten_line,
)

LINES = 200  # on the page at first, and matches that are shown
SEARCHED_LINES = 100_000  # shared among the tasks
SEARCHED_RECORDS = 5000  # of each proxy host
TIMEOUT_S = 5.0
RECENT_LINES = 15  # on the page of a service or task
RECENT_TASKS = 4
RECENT_FRESH_S = 5.0
RECENT_TIMEOUT_S = 1.0
_recent: WeakKeyDictionary[Store, dict[str, tuple[float, list[LogRow]]]] = WeakKeyDictionary()
_UNSEEN = re.compile(r"\x1b\[[0-9;?]*[ -/]*[@-~]|[\x00-\x08\x0b-\x1f\x7f-\x9f]")
"""Colours and other commands for terminals."""


@dataclass
class _Result:
    lines: list[LogRow] = field(default_factory=list)  # the newest matches
    matched: int = 0
    searched: int = 0
    warnings: list[str] = field(default_factory=list)


@answered_with_a_page
async def logs(backend: Reader, request: Request, facts: SwarmFacts, wanted: str) -> Response:
    """Of a service or a task. ``q``: a text to search for. ``access``: the access log instead."""
    text = request.query.get("q", "").strip()
    if len(text) > MAX_QUERY_LENGTH:
        raise HttpError(400, f"the search text is longer than {MAX_QUERY_LENGTH} characters")
    name, query = _resolve_log(backend, request, wanted)
    depth, search = LINES, parse_search(text)
    if text:
        tasks = 1 if query.task_id else backend.store.tasks.count("service", query.service_id)
        depth = max(LINES, SEARCHED_RECORDS if query.access_log else SEARCHED_LINES // max(1, tasks))
    result = await _search(backend, query._replace(engine=build_engine_query(depth)), search)
    subject = {"name": name, "page": "tasks" if query.task_id else "services", "id": query.task_id or name}
    values = {"result": result, "text": text, "search": search, "depth": depth, "limit": MAX_QUERY_LENGTH}
    return headed(
        await asyncio.to_thread(render, "logs", facts, access_log=query.access_log, **values, **subject)
    )


async def _search(backend: Reader, query: LogQuery, search: LogSearch) -> _Result:
    result, batches = _Result(), backend.logs(query)
    try:
        async with asyncio.timeout(TIMEOUT_S), aclosing(batches):
            async for batch in batches:
                result.warnings += (describe_gap(line) for line in batch if line.gap)
                rows = [_build_row(backend, line, access=query.access_log) for line in batch if not line.gap]
                matches = [row for row in rows if search.matches(row[3], row[1], row[2])]
                result.searched += len(rows)
                result.matched += len(matches)
                result.lines = _keep_last(result.lines + matches, LINES)
                await asyncio.sleep(0)  # queued batches arrive without a pause
    except TimeoutError:
        result.warnings.append(
            f"not all nodes sent their logs within {TIMEOUT_S:g} s, so lines may be missing"
        )
    return result


async def fetch_recent_logs(backend: Reader, key: str, tasks: Iterable[Task]) -> list[LogRow]:
    """The last lines of the newest tasks. Cached, because a live page is fetched up to twice a second."""
    store, now = backend.store, asyncio.get_running_loop().time()
    cache = _recent[store] = {id_: entry for id_, entry in _recent.get(store, {}).items() if entry[0] > now}
    if key in cache:
        return cache[key][1]
    started = [task for task in tasks if TaskState.STARTING <= task.status.state <= TaskState.FAILED]
    reachable = [task for task in started if not lost_node(store.nodes.get(task.node_id))]
    newest = sorted(reachable or started, key=lambda task: task.created_at)[-RECENT_TASKS:]
    tails = await asyncio.gather(
        *(read_tail(backend, task, RECENT_LINES, RECENT_TIMEOUT_S) for task in newest)
    )
    rows = _keep_last([_build_row(backend, line) for tail in tails for line in tail.lines], RECENT_LINES)
    last = [(at[5:19], name, host, shorten_line(text)) for at, name, host, text in rows]
    last += (
        ("", slot(task.service_name, task.slot), host_name(store, task.node_id), f"unreadable: {tail.error}")
        for task, tail in zip(newest, tails, strict=True)
        if tail.error and not tail.lines
    )
    _recent[store][key] = now + RECENT_FRESH_S, last
    return last


async def fetch_first_failure(backend: Reader, task: Task | None) -> FirstFailure | None:
    """Return the failure that began the series to which ``task`` belongs, if that is an earlier one."""
    if (first := find_series_start(backend.store, task)) is None:
        return None
    return FirstFailure(first.id, await fetch_recent_logs(backend, first.id, (first,)))


def _keep_last(lines: list[LogRow], count: int) -> list[LogRow]:
    """By time alone: the lines of a stack trace share a millisecond, and must keep their order."""
    return sorted(lines, key=lambda line: line[0])[-count:]


async def log_lines(backend: Reader, request: Request, wanted: str) -> Streamed:
    """Server-sent events, each a list of lines: time, task, node and text. A string ends the log."""
    await must_be_manager(backend)
    _, query = _resolve_log(backend, request, wanted)
    engine = build_engine_query(LINES) | {"follow": "1"}

    async def lines() -> AsyncGenerator[str, None]:
        async for batch in backend.logs(query._replace(follow=True, engine=engine)):
            rows = [_build_row(backend, line, access=query.access_log) for line in batch]
            yield msgspec.json.encode(rows).decode()
        if reason := _explain_end(backend.store, query):  # otherwise the browser asks again
            yield msgspec.json.encode(reason).decode()
            await (
                asyncio.Event().wait()
            )  # the browser hangs up: swarmctl takes an end for a manager's failure

    return stream(kept_alive(lines()))


def _explain_end(store: Store, query: LogQuery) -> str:
    """Return why a log cannot grow any more; "" if only its reading was interrupted."""
    if store.services.get(query.service_id) is None:
        return "The service was removed, so its log has ended."
    task = store.tasks.get(query.task_id)
    has_ended = query.task_id and (task is None or task.status.state.terminal)
    return "The task has ended, and so has its log." if has_ended else ""


def _resolve_log(backend: Reader, request: Request, wanted: str) -> tuple[str, LogQuery]:
    if flag(request, "access"):
        service = resolve(backend.store, Service, wanted)
        return service.spec.name or "", route_logs.build_query(backend, service)
    try:
        service = resolve(backend.store, Service, wanted)
    except HttpError:
        task = resolve(backend.store, Task, wanted)
        return slot(task.service_name, task.slot), LogQuery(task.service_id, task.id)
    return service.spec.name or "", LogQuery(service.id, merged=False)


def _build_row(backend: Reader, line: LogLine, *, access: bool = False) -> LogRow:
    if access:
        view = route_logs.describe_line(backend, line)
        return view.time[:23].replace("T", " "), view.task or "-", view.node, view.message
    return (
        line.stamp.decode()[:23].replace("T", " "),
        slot(line.task.service_name, line.task.slot),
        host_name(backend.store, line.task.node_id),
        _UNSEEN.sub("", line.text.decode(errors="replace").rstrip("\r\n")),
    )
