"""Passes the steps of ``site.yml``'s port probe to the members. Only the collection reads their contents."""

from __future__ import annotations

from swarm_agent.core.api.backend import Leader, Reader
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects import features
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.commands import ProbePorts
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.diagnostics.leader.parts import Diagnostics

MAX_JOB_LENGTH = 256 * 1024


class PortProbeRequest(Spec, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """``jobs``: each node's step as JSON text, by the node's ID."""

    jobs: dict[str, str] | None = None


class PortProbeView(Spec, frozen=True, kw_only=True):
    """``results``: JSON text by node ID, without silent nodes and those of the previous release."""

    results: dict[str, str]


async def parse_probe(backend: Reader, request: Request) -> ProbePorts:
    """``POST /swarm-agent/port-probes``."""
    jobs = normalise(parse_json(await request.body()), PortProbeRequest).jobs or {}
    if any(len(job) > MAX_JOB_LENGTH for job in jobs.values()):
        raise HttpError(400, f"a job may have at most {MAX_JOB_LENGTH} characters")
    if not features.is_upgraded(backend.store.feature_level):
        raise FailedPrecondition("nodes can probe ports only once the upgrade is complete")
    return ProbePorts(jobs)


async def probe(backend: Leader, command: ProbePorts) -> Response:
    await backend.read_barrier()
    nodes = filter(None, map(backend.store.nodes.get, command.jobs))
    jobs = {node.id: command.jobs[node.id] for node in nodes if features.is_upgraded(node.feature_level)}
    return json_response({"Results": await backend.manager.parts.get(Diagnostics).probe_ports(jobs)})
