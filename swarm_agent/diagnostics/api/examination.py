"""Answers ``swarmctl doctor`` and traces requests, on the leader, which has the nodes' sessions."""

from __future__ import annotations

import asyncio
import ipaddress

import msgspec

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Leader
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import Examine, TraceRequest
from swarm_agent.core.objects.json_types import Json
from swarm_agent.data.findings import failovers
from swarm_agent.data.operations.stack_data import list_spread_stacks
from swarm_agent.diagnostics.findings import incidents, mutes
from swarm_agent.diagnostics.findings import trace as tracing
from swarm_agent.diagnostics.findings.heartbeat_period import list_leftover_period
from swarm_agent.diagnostics.leader.parts import Diagnostics
from swarm_agent.stacks.planning.start_warnings import list_exited_workers
from swarm_agent.status.findings import Finding

MOST_PATHS = 10_000  # in one answer; if there are more, only bad ones are listed


async def examine(backend: Leader, command: Examine) -> Response:  # noqa: ARG001
    """What is wrong with the swarm, and how nodes reach each other."""
    await backend.read_barrier()
    found, examined = await backend.manager.parts.get(Diagnostics).diagnose()
    shown, muted = mutes.apart(found, backend.store.cluster, backend.now())
    nodes = sorted(backend.store.nodes.all(), key=lambda n: (n.description.hostname, n.id))
    paths = [(node_id, path) for node_id, examination in examined.items() for path in examination.paths]
    bad = [(node_id, path) for node_id, path in paths if path.latency is None or not path.large]
    specs = (service.spec for service in backend.store.services.all())
    notes = [*list_spread_stacks(backend.store), *list_exited_workers(backend.store, specs)]
    notes += [*list_leftover_period(backend.store), *failovers.list_notes(backend.store)]
    return json_response(
        {
            "Findings": [_finding(one) for one in shown],
            "Incidents": msgspec.to_builtins(await _fold(backend, shown)),
            "Muted": [{"Finding": _finding(one), "Mute": views.mute(mute)} for one, mute in muted],
            "Nodes": [views.host_name(backend.store, node.id) for node in nodes],
            "Examined": len(examined),
            "Paths": [
                {
                    "From": views.host_name(backend.store, node_id),
                    "To": views.host_name(backend.store, path.node_id),
                    "LatencyMs": None if path.latency is None else round(path.latency * 1000, 3),
                    "Large": path.large,
                }
                for node_id, path in (paths if len(paths) <= MOST_PATHS else bad)
            ],
            "Measured": len(paths),
            **({"Notes": notes} if notes else {}),
            "Fine": len(paths) - len(bad),
        }
    )


async def trace(backend: Leader, command: TraceRequest) -> Response:
    """Where a request from outside ends."""
    await backend.read_barrier()
    examined = (await backend.manager.parts.get(Diagnostics).diagnose(command.port)).examined
    client = ipaddress.ip_address(command.client) if command.client else None
    hops = tracing.trace(backend.store, examined, client, command.port)
    return json_response([{"Node": one.node, "Says": one.says, "Ends": one.ends} for one in hops])


async def _fold(backend: Leader, found: list[Finding]) -> list[incidents.Incident]:
    folded = []
    for incident in incidents.list_incidents(backend.store, found, backend.now()):
        folded.append(incident)
        await asyncio.sleep(0)  # many hosts may be down
    return folded


def _finding(one: Finding) -> Json:
    encoded: Json = msgspec.to_builtins(one)
    return encoded
