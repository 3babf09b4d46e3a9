"""The dashboard's list of stacks, and the page of one stack."""

from __future__ import annotations

import asyncio

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.http.server import Request, Response
from swarm_agent.core.store import Store
from swarm_agent.data.backups.control import coverage
from swarm_agent.data.map import homes
from swarm_agent.diagnostics.api.dashboard.serving import answered_with_a_page, headed, is_read_only
from swarm_agent.diagnostics.api.dashboard.volume_page import load_rows
from swarm_agent.diagnostics.dashboard import stack_pages
from swarm_agent.diagnostics.dashboard.layout import render
from swarm_agent.diagnostics.dashboard.stack_pages import StackDataRow
from swarm_agent.diagnostics.views.overview import SwarmFacts, host_name
from swarm_agent.stacks.api import stacks


@answered_with_a_page
async def show_stacks(backend: Reader, request: Request, facts: SwarmFacts) -> Response:
    """``stack``: show only this stack, with its data and deployments."""
    if name := request.query.get("stack"):
        return await _show_stack(backend, request, facts, name)
    found = []
    for name in stacks.known(backend.store):
        found.append(stacks.described(backend.store, name))
        await asyncio.sleep(0)  # a large one takes long
    return headed(await asyncio.to_thread(stack_pages.render_stacks, facts, found))


async def _show_stack(backend: Reader, request: Request, facts: SwarmFacts, name: str) -> Response:
    stack = stacks.described(backend.store, name, backend.now())
    services, data = {one["Name"] for one in stack["Services"]}, _list_data(backend.store, name)
    rows = await load_rows(backend, facts)
    rows = [row for row in rows if row.volume.name in data or services.intersection(row.services)]
    volumes = {row.volume.name for row in rows}
    own = stack_pages.select_facts(facts, name, volumes)
    values = {
        "headline": stack_pages.summarize_stack(own, stack),
        "findings": own.troubles,
        "rows": rows,
        "other_data": [row for key, row in data.items() if key not in volumes],
        "read_only": is_read_only(request),
    }
    return headed(await asyncio.to_thread(render, "stack", facts, stack=stack, **values))


def _list_data(store: Store, stack: str) -> dict[str, StackDataRow]:
    """Return what the stack's services write to, by volume name or else by path."""
    found: dict[str, StackDataRow] = {}
    for service in list_services(store, stack):
        placed = list(homes.locate_data(store, service))
        running = {host_name(store, t.node_id) for t in store.tasks.by("service", service.id) if t.ready}
        for one in coverage.list_stores(store, service):
            if one.is_read_only and not one.method:
                continue
            key = one.volume or one.name
            row = found.setdefault(key, StackDataRow(one.name, one.kind, bool(one.method), set(), set()))
            row.services.add(service.spec.name or "")
            row.nodes.update({place.copy.hostname for place in placed if place.name == key} or running)
    return found
