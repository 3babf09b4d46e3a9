"""Parses the requests that plan, begin, show and cancel the departure of nodes."""

from __future__ import annotations

from urllib.parse import parse_qsl, urlsplit

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.query import flag
from swarm_agent.core.http.server import HttpError, Request
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.commands import ChangeDepartures
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.objects.stored.departure_records import ABSENT, LOST, AssumedNode, DepartureRequest

MAX_ASSUMED = 1000


class AssumedHost(Spec, frozen=True, kw_only=True):
    hostname: str | None = None
    role: str | None = None
    labels: dict[str, str] | None = None


class DeparturesRequest(Spec, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """``Absent``: nodes whose data is moved. ``Lost``: nodes whose hosts are off for good.

    ``LeaveData``: data that cannot move stays behind, unless tasks would wait for it.
    ``Assume``: only for a plan, the hosts that will join first.
    """

    absent: tuple[str, ...] | None = None
    lost: tuple[str, ...] | None = None
    leave_data: bool | None = None
    assume: tuple[AssumedHost, ...] | None = None


async def parse_start(backend: Reader, request: Request) -> ChangeDepartures:
    body = normalise(parse_json(await request.body() or b"{}"), DeparturesRequest)
    absent, lost, is_plan = body.absent or (), body.lost or (), flag(request, "plan")
    if not absent and not lost:
        raise HttpError(400, "the request names no node: list the leaving nodes in the field Absent or Lost")
    if both := set(absent).intersection(lost):
        raise HttpError(400, f"node {min(both)} cannot be both absent and lost")
    if body.assume and not is_plan:
        raise HttpError(400, "the field Assume is allowed only in a plan: join those hosts first")
    if len(body.assume or ()) > MAX_ASSUMED:
        raise HttpError(400, f"the field Assume lists more than {MAX_ASSUMED} hosts")
    return ChangeDepartures(
        DepartureRequest(
            action="plan" if is_plan else "start",
            modes=dict.fromkeys(absent, ABSENT) | dict.fromkeys(lost, LOST),
            origin=backend.node_id,
            leaves_data=bool(body.leave_data),
            assumed=tuple(map(_parse_host, body.assume or ())),
        )
    )


async def parse_show(_backend: Reader, _request: Request) -> ChangeDepartures:
    return ChangeDepartures(DepartureRequest(action="show"))


async def parse_cancel(_backend: Reader, request: Request) -> ChangeDepartures:
    query = parse_qsl(urlsplit(request.target).query, keep_blank_values=True)
    nodes = dict.fromkeys((value for key, value in query if key == "node"), "")
    return ChangeDepartures(DepartureRequest(action="cancel", modes=nodes))


def _parse_host(host: AssumedHost) -> AssumedNode:
    if not host.hostname or host.role not in (None, "manager", "worker"):
        raise HttpError(
            400, "each entry of the field Assume needs a Hostname, and a Role of manager or worker"
        )
    return AssumedNode(hostname=host.hostname, role=host.role or "worker", labels=host.labels or {})
