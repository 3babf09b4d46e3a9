"""``/swarm-agent/routes/{id}/logs``: the access log of a service's routes, as one JSON object per line."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing

import msgspec

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.docker.events import parse_time
from swarm_agent.core.api.docker.logs import parse_tail
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.http.server import HttpError, Request, Streamed
from swarm_agent.core.manager.log_reading import STDOUT, LogLine, LogQuery
from swarm_agent.core.objects.errors import NoLeader
from swarm_agent.core.objects.labels.http_routes import UNROUTED, is_proxy, list_claims
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.https.access_log.records import AccessRecord, format_record
from swarm_agent.status.log_tail import describe_gap


class AccessLogLineView(msgspec.Struct, frozen=True, rename="pascal"):
    """Without a Request, Message is a warning that records of this node are missing."""

    time: str
    node: str
    node_id: str = msgspec.field(name="NodeID")
    message: str
    task: str = ""
    request: AccessRecord | None = None


async def read_routed(backend: Reader, request: Request, wanted: str) -> Streamed:
    return _stream(backend, request, build_query(backend, resolve(backend.store, Service, wanted)))


async def read_unrouted(backend: Reader, request: Request) -> Streamed:
    return _stream(backend, request, build_query(backend, None))


def build_query(backend: Reader, service: Service | None) -> LogQuery:
    """Raises HttpError if there can be no such log."""
    if service is not None and not list_claims(service.spec.labels):
        raise HttpError(404, f"service {service.spec.name} has no route")
    if not any(is_proxy(node.spec.labels) for node in backend.store.nodes.all()):
        raise HttpError(
            409,
            "there is no proxy host: add hosts to the group swarm_proxies and run the playbook "
            "swarm.cluster.site",
        )
    return LogQuery(UNROUTED if service is None else service.id, access_log=True)


def describe_line(backend: Reader, line: LogLine) -> AccessLogLineView:
    node_id = line.task.node_id
    origin = line.stamp.decode(errors="replace"), views.host_name(backend.store, node_id), node_id
    if line.stream != STDOUT:
        return AccessLogLineView(*origin, f"warning: {describe_gap(line)}")
    try:
        record = msgspec.json.decode(line.text, type=AccessRecord)
    except ValueError:
        return AccessLogLineView(*origin, "warning: a record is unreadable")
    task = backend.store.tasks.get(record.task_id)
    name = f"{task.service_name}.{task.slot}" if task is not None and task.slot else record.task_id
    return AccessLogLineView(*origin, format_record(record), name, record)


def _stream(backend: Reader, request: Request, query: LogQuery) -> Streamed:
    options = {name: "1" for name in ("follow", "errors") if flag(request, name)}
    options["tail"] = parse_tail(request)
    if parse_time(since := request.query.get("since", ""), "since"):
        options["since"] = since
    if backend.leaderless_s():
        raise NoLeader  # it passes the request on to the nodes

    async def encode_lines() -> AsyncGenerator[bytes, None]:
        batches = backend.logs(query._replace(follow="follow" in options, engine=options))
        async with aclosing(batches):
            async for batch in batches:
                yield b"".join(msgspec.json.encode(describe_line(backend, line)) + b"\n" for line in batch)

    return Streamed(encode_lines(), headers=(("Content-Type", "application/x-ndjson"),))
