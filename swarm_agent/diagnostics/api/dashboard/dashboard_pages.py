"""Gathers what each page of the dashboard shows, and has it written (``swarm_agent.diagnostics.dashboard``)."""

from __future__ import annotations

import asyncio
from typing import Any

import msgspec

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.leader.execute import at_leader
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.control.orchestrator.restart import has_exited
from swarm_agent.core.http.server import HttpError, Request, Response
from swarm_agent.core.objects.commands import Examine
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.samples import ALL_TASKS
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.diagnostics.api import scoped_parts, what_if
from swarm_agent.diagnostics.api.dashboard.log_pages import fetch_first_failure, fetch_recent_logs
from swarm_agent.diagnostics.api.dashboard.manual_page import show_topic
from swarm_agent.diagnostics.api.dashboard.serving import (
    answered_with_a_page,
    fetch_resources,
    headed,
    is_read_only,
    usage_of,
)
from swarm_agent.diagnostics.dashboard import details, operations, pages
from swarm_agent.diagnostics.dashboard.events import summarize_events
from swarm_agent.diagnostics.dashboard.layout import get_access, render
from swarm_agent.diagnostics.dashboard.status import list_explained
from swarm_agent.diagnostics.findings.explain import history
from swarm_agent.diagnostics.views.overview import SwarmFacts
from swarm_agent.shared.api_errors import strip_rpc_prefix
from swarm_agent.stacks.deployments.service_state import classify_service, find_culprit

RECENT_CHANGES = 1000  # summarized as the overview's events


@answered_with_a_page
async def overview(backend: Reader, request: Request, facts: SwarmFacts) -> Response:
    if topic := request.query.get("help"):
        return await show_topic(topic, facts)
    changes = scoped_parts.read_past(backend).until(backend.now(), RECENT_CHANGES)
    hosts = {node.id: node.name for node in facts.nodes}
    events = summarize_events(changes, backend.audited(), hosts, pages.OVERVIEW_ROWS, list_explained(facts))
    ids = [ALL_TASKS] if get_access(facts).sees_all_stacks else [one.id for one in facts.services]
    usage = await fetch_resources(backend, *ids)
    return headed(await asyncio.to_thread(pages.render_overview, facts, usage, events))


@answered_with_a_page
async def nodes(backend: Reader, request: Request, facts: SwarmFacts) -> Response:
    if name := request.query.get("node"):
        node = resolve(backend.store, Node, name)
        fact = next((one for one in facts.nodes if one.id == node.id), None)
        if fact is None:
            raise HttpError(503, f"node {name} has only just joined: reload the page")
        usage = await fetch_resources(backend, node.id)
        return headed(
            await asyncio.to_thread(
                pages.render_node,
                facts,
                usage,
                fact,
                details.describe_node(node),
                read_only=is_read_only(request),
            )
        )
    usage = await fetch_resources(backend)
    return headed(
        await asyncio.to_thread(
            pages.render_nodes, facts, usage, request.query.get("q", ""), read_only=is_read_only(request)
        )
    )


@answered_with_a_page
async def services(backend: Reader, request: Request, facts: SwarmFacts) -> Response:
    query, sort = request.query.get("q", ""), request.query.get("sort", "name")
    if sort not in ("name", "cpu", "memory"):
        raise HttpError(400, f"cannot sort by {sort[:40]!r}: use name, cpu or memory")
    usage = await fetch_resources(backend)
    return headed(await asyncio.to_thread(pages.render_services, facts, usage, query, sort))


@answered_with_a_page
async def service(backend: Reader, request: Request, facts: SwarmFacts, wanted: str) -> Response:
    found = resolve(backend.store, Service, wanted)
    story = details.service(backend.store, await usage_of(backend), found, backend.now(), facts.troubles)
    culprit = find_culprit(backend.store, found, classify_service(backend.store, found, backend.now()))
    lines, first = await asyncio.gather(
        fetch_recent_logs(backend, found.id, list(backend.store.tasks.by("service", found.id))),
        fetch_first_failure(backend, culprit),
    )
    usage = await fetch_resources(backend, found.id)
    return headed(
        await asyncio.to_thread(
            pages.render_service, facts, usage, story, lines, first=first, read_only=is_read_only(request)
        )
    )


@answered_with_a_page
async def task(backend: Reader, request: Request, facts: SwarmFacts, wanted: str) -> Response:  # noqa: ARG001
    found = resolve(backend.store, Task, wanted)
    story = details.task(backend.store, found, backend.now())
    # A task of a crash loop mostly waits for its start, and its predecessor has the error.
    earlier = [one.task for one in history(backend.store, found) if has_exited(one.task)]
    shown = earlier[-1] if found.status.state < TaskState.STARTING and earlier else found
    lines, first = await asyncio.gather(
        fetch_recent_logs(backend, shown.id, (shown,)), fetch_first_failure(backend, shown)
    )
    usage = await fetch_resources(backend, found.id)
    return headed(
        await asyncio.to_thread(render, "task", facts, story=story, usage=usage, lines=lines, first=first)
    )


@answered_with_a_page
async def losses(backend: Reader, request: Request, facts: SwarmFacts) -> Response:
    answer = await what_if.outcomes(backend, request)
    outcomes = msgspec.json.decode(answer, type=list[what_if.Outcome])
    return headed(await asyncio.to_thread(render, "what_if", facts, outcomes=outcomes))


@answered_with_a_page
async def network(backend: Reader, request: Request, facts: SwarmFacts) -> Response:
    diagnosis = await _examined(backend, request)
    networks = details.networks(backend.store, await usage_of(backend))
    return headed(await asyncio.to_thread(operations.network, networks, diagnosis, facts))


@answered_with_a_page
async def managers(backend: Reader, request: Request, facts: SwarmFacts) -> Response:  # noqa: ARG001
    found = details.managers(backend.store, await backend.manager_health())
    made = ((one.at, one.by) for one in reversed(backend.audited()) if one.did.startswith("made a backup"))
    return headed(await asyncio.to_thread(operations.managers, found, next(made, None), facts))


@answered_with_a_page
async def time(backend: Reader, request: Request, facts: SwarmFacts) -> Response:
    """``at``: nanoseconds since the epoch; or ``minutes`` ago."""
    past, now = scoped_parts.read_past(backend), backend.now()
    try:
        at = int(request.query.get("at") or now - int(request.query.get("minutes") or 0) * 60 * 10**9)
    except ValueError as err:
        raise HttpError(400, "the parameters at and minutes must be whole numbers") from err
    at = min(max(at, past.since), now)
    return headed(await asyncio.to_thread(operations.time, past, at, facts))


async def _examined(backend: Reader, request: Request) -> dict[str, Any]:
    """What the doctor says now."""
    answer = await at_leader(backend, request, Examine())
    diagnosis: dict[str, Any] = await asyncio.to_thread(
        msgspec.json.decode, answer.body
    )  # large with many hosts
    if answer.status >= 400:
        raise HttpError(answer.status, strip_rpc_prefix(diagnosis["message"]))
    return diagnosis


async def plot_of_swarm(backend: Reader, request: Request) -> Response:
    """``GET /swarm-agent/plot``. ``of``: tasks, commits or paths."""
    of = request.query.get("of", "tasks")
    if of == "commits":
        return _picture(operations.commits(details.managers(backend.store, await backend.manager_health())))
    if of == "paths":
        return _picture(await asyncio.to_thread(operations.matrix, await _examined(backend, request)))
    if of != "tasks":
        raise HttpError(400, f"there is no plot of {of}: the parameter of must be tasks, commits or paths")
    return _picture(
        await asyncio.to_thread(operations.tasks_over_time, scoped_parts.read_past(backend), backend.now())
    )


async def plot_of_update(backend: Reader, request: Request, wanted: str) -> Response:  # noqa: ARG001
    """``GET /swarm-agent/services/{id}/plot``."""
    found = resolve(backend.store, Service, wanted)
    story = details.service(backend.store, await usage_of(backend), found, backend.now())
    return _picture(pages.update_course(story))


def _picture(drawn: str) -> Response:
    return Response(200, drawn.encode(errors="replace"), (("Content-Type", "image/svg+xml"),))
