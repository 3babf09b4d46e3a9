"""``/swarm-agent/services/plan``: the order in which several services and stacks can change."""

from __future__ import annotations

import msgspec

from swarm_agent.access.identities.request_limits import check_spec
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import HttpError, Request
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.commands import PlannedEntry, PlanServices
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackSpec
from swarm_agent.core.objects.spec.stack_errors import name_errors


class EntryRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """The specs of the Services that one request will write. Stack is its name, if that is a deployment."""

    name: str
    services: tuple[Json, ...]
    stack: str = ""


class ServicesPlanRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """The client removes the services in Removed first, and no longer declares those in Dropped.

    It may remove those in Prunable at any time.
    """

    entries: tuple[EntryRequest, ...] = ()
    removed: tuple[str, ...] = ()
    dropped: tuple[str, ...] = ()
    prunable: tuple[str, ...] = ()


async def parse(backend: Reader, request: Request) -> PlanServices:  # noqa: ARG001
    is_admin = request.identity is None or request.identity.is_admin
    command = await request.parse_body(_decode, limits.STACK_BODY if is_admin else limits.API_BODY)
    specs = tuple(spec for entry in command.entries for spec in entry.services)
    if not is_admin:
        check_spec(StackSpec(services=specs))
    for spec in specs:
        with name_errors("service", spec):
            options(spec.labels)
    return command


def _decode(body: bytes) -> PlanServices:
    try:
        given = msgspec.convert(parse_json(body), ServicesPlanRequest)
    except msgspec.ValidationError as err:
        raise HttpError(400, f"invalid request for a plan: {err}") from err
    entries = tuple(
        PlannedEntry(one.name, tuple(normalise(spec, ServiceSpec) for spec in one.services), one.stack)
        for one in given.entries
    )
    if not all(spec.name for entry in entries for spec in entry.services):
        raise HttpError(400, "each service of a plan needs a name")
    return PlanServices(entries, given.removed, given.dropped, given.prunable)
