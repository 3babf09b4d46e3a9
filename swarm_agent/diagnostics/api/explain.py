"""Explanations for people: what is happening to services, nodes and tasks, and what has happened to them."""

from __future__ import annotations

import ipaddress

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import Examine, ExplainService, TraceRequest
from swarm_agent.core.objects.stored.records import Node, Task
from swarm_agent.data.map.managed import list_leaving, moves_with_data
from swarm_agent.diagnostics.api import scoped_parts
from swarm_agent.diagnostics.findings import mutes
from swarm_agent.diagnostics.findings.explain import history


async def parse_why(backend: Reader, request: Request, wanted: str) -> ExplainService:  # noqa: ARG001
    """``GET /swarm-agent/services/{id}/why``."""
    return ExplainService(wanted)


async def parse_doctor(backend: Reader, request: Request) -> Examine:  # noqa: ARG001
    """``GET /swarm-agent/doctor``."""
    return Examine()


async def list_findings(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    """``GET /swarm-agent/findings``: the leader's current set, without examining the nodes."""
    current = await scoped_parts.query_findings(backend)
    shown, muted = mutes.apart(current.findings, backend.store.cluster, backend.now())
    return json_response(
        {
            "Findings": shown,
            "Muted": [{"Finding": one, "Mute": views.mute(mute)} for one, mute in muted],
            "Complete": current.complete,
        }
    )


async def parse_trace(backend: Reader, request: Request, wanted: str) -> TraceRequest:  # noqa: ARG001
    """``GET /swarm-agent/ports/{id}/trace?client=ADDRESS&protocol=udp``."""
    client, protocol = request.query.get("client", ""), request.query.get("protocol", "tcp")
    if not (wanted.isascii() and wanted.isdecimal() and len(wanted) <= 5 and 0 < int(wanted) < 1 << 16):
        raise HttpError(400, f"'{wanted[:40]}' is not the number of a port")
    if protocol not in ("tcp", "udp", "sctp"):
        raise HttpError(400, f"'{protocol[:40]}' is not tcp, udp or sctp")
    if client:
        try:
            ipaddress.ip_address(client)
        except ValueError as err:
            raise HttpError(400, f"'{client[:40]}' is not the IP address of a client") from err
    return TraceRequest(client, (protocol, int(wanted)))


async def why_node(backend: Reader, request: Request, wanted: str) -> Response:  # noqa: ARG001
    """``GET /swarm-agent/nodes/{id}/drain``: the tasks that a node still runs, and what keeps them there."""
    node = resolve(backend.store, Node, wanted)
    left = [
        t
        for t in backend.store.tasks.by("node", node.id)
        if not t.status.state.terminal and t.node_id == node.id
    ]
    out = []
    for task in sorted(left, key=lambda t: (t.service_name, t.slot)):
        successor = next(
            (
                t
                for t in backend.store.tasks.by("service", task.service_id)
                if t.replaces == task.id and not t.status.state.terminal
            ),
            None,
        )
        said = "is stopping" if task.desired_state.word in ("shutdown", "remove") else "runs"
        if task.ready and moves_with_data(backend.store, task, node):
            said = f"runs until its volume has moved: see swarmctl why {task.service_name}"
        if successor is not None:
            said = f"waits for its replacement, which is {successor.status.state.word} on {views.host_name(backend.store, successor.node_id) or 'no node yet'}"
            if successor.status.err:
                said += f": {successor.status.err}"
        out.append({"Service": task.service_name, "Slot": task.slot or None, "TaskID": task.id, "Says": said})
    return json_response(
        {
            "Node": node.description.hostname,
            "Availability": node.spec.availability,
            "Left": out,
            "MovingVolumes": list_leaving(backend.store, node.id),
        }
    )


async def task_history(backend: Reader, request: Request, wanted: str) -> Response:  # noqa: ARG001
    """``GET /swarm-agent/tasks/{id}/history``: all kept tasks of the slot (or node) of a task, oldest first."""
    task = resolve(backend.store, Task, wanted)
    return json_response(
        [
            {
                "TaskID": c.task.id,
                "Cause": c.task.cause,
                "Revision": c.revision,
                "Image": c.image,
                "Node": views.host_name(backend.store, c.task.node_id),
                "CreatedAt": views.time_text(c.task.created_at),
                "StartedAt": views.time_text(c.task.status.started_at),
                "FinishedAt": views.time_text(c.task.status.finished_at),
                "State": c.task.status.state.word,
                "DesiredState": c.task.desired_state.word,
                "Err": c.task.status.err,
                "Text": c.text,
            }
            for c in history(backend.store, task)
        ]
    )
