"""Gathers what each page of the dashboard shows, and has it written (``swarm_agent.dashboard``)."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator
from typing import Any

import msgspec

from swarm_agent.api.backend import Backend
from swarm_agent.api.dashboard.serving import answered_with_a_page, headed, kept_alive, stream, usage_of
from swarm_agent.api.extensions import stacks, what_if
from swarm_agent.api.leader.execute import at_leader
from swarm_agent.api.readiness import must_be_manager
from swarm_agent.api.resolve import resolve
from swarm_agent.dashboard import details, operations, pages
from swarm_agent.dashboard.layout import slot
from swarm_agent.dashboard.markup import Markup
from swarm_agent.http.server import HttpError, Request, Response, Streamed
from swarm_agent.manager.log_reading import LogLine, LogQuery
from swarm_agent.manager.overview import SwarmFacts, host_name
from swarm_agent.objects.commands import Examine
from swarm_agent.objects.records import Service, Task

LINES = 200  # of a log, on the page at first
PATIENCE_S = 5.0  # for them: a node that is away says nothing
_UNSEEN = re.compile(r"\x1b\[[0-9;?]*[ -/]*[@-~]|[\x00-\x08\x0b-\x1f\x7f-\x9f]")
"""Colours and other commands for terminals."""


@answered_with_a_page
async def overview(backend: Backend, request: Request, facts: SwarmFacts) -> Response:  # noqa: ARG001
    return headed(await asyncio.to_thread(pages.overview, facts))


@answered_with_a_page
async def nodes(backend: Backend, request: Request, facts: SwarmFacts) -> Response:  # noqa: ARG001
    return headed(await asyncio.to_thread(pages.nodes, facts, request.query.get("q", "")))


@answered_with_a_page
async def services(backend: Backend, request: Request, facts: SwarmFacts) -> Response:  # noqa: ARG001
    return headed(await asyncio.to_thread(pages.services, facts, request.query.get("q", "")))


@answered_with_a_page
async def service(backend: Backend, request: Request, facts: SwarmFacts, wanted: str) -> Response:  # noqa: ARG001
    found = resolve(backend.store, Service, wanted)
    story = details.service(backend.store, await usage_of(backend), found, backend.now())
    return headed(pages.service(story, facts))


@answered_with_a_page
async def task(backend: Backend, request: Request, facts: SwarmFacts, wanted: str) -> Response:  # noqa: ARG001
    return headed(pages.task(details.task(backend.store, resolve(backend.store, Task, wanted)), facts))


@answered_with_a_page
async def losses(backend: Backend, request: Request, facts: SwarmFacts) -> Response:
    answer = await what_if.outcomes(backend, request)
    return headed(pages.what_if(msgspec.json.decode(answer, type=list[what_if.Outcome]), facts))


@answered_with_a_page
async def all_stacks(backend: Backend, request: Request, facts: SwarmFacts) -> Response:  # noqa: ARG001
    found = []
    for name in stacks.known(backend.store):
        found.append(stacks.described(backend.store, name))
        await asyncio.sleep(0)  # a large one takes long
    return headed(operations.stacks(found, facts))


@answered_with_a_page
async def network(backend: Backend, request: Request, facts: SwarmFacts) -> Response:
    diagnosis = await _examined(backend, request)
    networks = details.networks(backend.store, await usage_of(backend))
    return headed(await asyncio.to_thread(operations.network, networks, diagnosis, facts))


@answered_with_a_page
async def managers(backend: Backend, request: Request, facts: SwarmFacts) -> Response:  # noqa: ARG001
    found = details.managers(backend.store, await backend.manager_health())
    made = ((one.at, one.by) for one in reversed(backend.audited()) if one.did.startswith("made a backup"))
    return headed(operations.managers(found, next(made, None), facts))


@answered_with_a_page
async def time(backend: Backend, request: Request, facts: SwarmFacts) -> Response:
    """``at``: nanoseconds since the epoch; or ``minutes`` ago."""
    past, now = backend.past().view(), backend.now()
    try:
        at = int(request.query.get("at") or now - int(request.query.get("minutes") or 0) * 60 * 10**9)
    except ValueError as err:
        raise HttpError(400, "at and minutes are whole numbers") from err
    at = min(max(at, past.since), now)
    return headed(await asyncio.to_thread(operations.time, past, at, facts))


async def _examined(backend: Backend, request: Request) -> dict[str, Any]:
    """What the doctor says now."""
    answer = await at_leader(backend, request, Examine())
    diagnosis: dict[str, Any] = await asyncio.to_thread(
        msgspec.json.decode, answer.body
    )  # large with many hosts
    if answer.status >= 400:
        raise HttpError(answer.status, diagnosis["message"])
    return diagnosis


async def plot_of_swarm(backend: Backend, request: Request) -> Response:
    """``GET /swarm-agent/plot``. ``of``: tasks, commits or paths."""
    of = request.query.get("of", "tasks")
    if of == "commits":
        return _picture(operations.commits(details.managers(backend.store, await backend.manager_health())))
    if of == "paths":
        return _picture(await asyncio.to_thread(operations.matrix, await _examined(backend, request)))
    if of != "tasks":
        raise HttpError(400, f"there is no plot of {of}: of is tasks, commits or paths")
    return _picture(await asyncio.to_thread(operations.tasks_over_time, backend.past().view(), backend.now()))


async def plot_of_update(backend: Backend, request: Request, wanted: str) -> Response:  # noqa: ARG001
    """``GET /swarm-agent/services/{id}/plot``."""
    found = resolve(backend.store, Service, wanted)
    story = details.service(backend.store, await usage_of(backend), found, backend.now())
    return _picture(pages.update_course(story))


def _picture(drawn: Markup) -> Response:
    return Response(200, drawn.encode(errors="replace"), (("Content-Type", "image/svg+xml"),))


# --- logs ----------------------------------------------------------------------------------------------------------------
@answered_with_a_page
async def logs(backend: Backend, request: Request, facts: SwarmFacts, wanted: str) -> Response:  # noqa: ARG001
    """Of a service or a task."""
    name, query = _log(backend, wanted)
    lines: list[tuple[str, str, str, str]] = []
    try:
        async with asyncio.timeout(PATIENCE_S):
            async for some in backend.logs(query):
                lines += (_shown(backend, line) for line in some)
    except TimeoutError:
        pass  # the others' lines are worth seeing
    return headed(pages.logs(name, sorted(lines)[-LINES:], facts))


async def log_lines(backend: Backend, request: Request, wanted: str) -> Streamed:  # noqa: ARG001
    """Server-sent events, each a list of lines: time, task, node and text."""
    await must_be_manager(backend)
    _, query = _log(backend, wanted)

    async def lines() -> AsyncGenerator[str, None]:
        async for some in backend.logs(query._replace(follow=True, engine=query.engine | {"follow": "1"})):
            yield msgspec.json.encode([_shown(backend, line) for line in some]).decode()

    return stream(kept_alive(lines()))


def _log(backend: Backend, wanted: str) -> tuple[str, LogQuery]:
    engine = {"stdout": "1", "stderr": "1", "timestamps": "1", "tail": str(LINES)}
    found: Any
    try:
        found = resolve(backend.store, Service, wanted)
    except HttpError:
        found = resolve(backend.store, Task, wanted)
        return slot(found.service_name, found.slot), LogQuery(found.service_id, found.id, engine=engine)
    return found.spec.name, LogQuery(found.id, engine=engine)


def _shown(backend: Backend, line: LogLine) -> tuple[str, str, str, str]:
    text = _UNSEEN.sub("", line.text.decode(errors="replace").rstrip("\r\n"))
    task = line.task
    return (
        line.stamp.decode()[:23].replace("T", " "),
        slot(task.service_name, task.slot),
        host_name(backend.store, task.node_id),
        text,
    )
