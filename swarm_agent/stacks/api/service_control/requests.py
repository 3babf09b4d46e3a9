"""``/swarm-agent/services/control``: the request, its response, and the services that it means."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.control.stack_members import find_service, list_services
from swarm_agent.core.http.server import HttpError, Request
from swarm_agent.core.objects.errors import UNDECODABLE
from swarm_agent.core.objects.spec.service_control import ControlAction, ControlServices
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View

ControlEffect = Literal["stop", "start", "restart", "scale", "run", "none"]


class ControlRequest(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """Services has full names, or short ones of Stack. Without any, all services of the stack are meant.

    The action scale takes the names from Replicas instead. With Force, it may interrupt protected work.
    """

    action: ControlAction
    stack: str = ""
    services: tuple[str, ...] = ()
    replicas: dict[str, Annotated[int, msgspec.Meta(ge=0, lt=1 << 31)]] = {}
    dry_run: bool = False
    force: bool = False


class ControlledServiceView(ApiAnswer, frozen=True, kw_only=True):
    """``Message`` explains the effect ``none``, and why a service that was not named is started."""

    name: str
    effect: ControlEffect
    message: str = ""


class ControlledView(ApiAnswer, frozen=True, kw_only=True):
    """``Change`` is the parameter ``change`` with which the outcome is read."""

    services: list[ControlledServiceView]
    warnings: list[str]
    change: str


async def parse(backend: Reader, request: Request) -> ControlServices:  # noqa: ARG001
    try:
        given = msgspec.json.decode(await request.body(), type=ControlRequest)
    except UNDECODABLE as err:
        raise HttpError(400, f"invalid request to stop, start, restart or scale services: {err}") from err
    is_scaling = given.action == "scale"
    if bool(given.replicas) != is_scaling or (is_scaling and given.services):
        raise HttpError(
            400, "the action scale needs the field Replicas, and the other actions need the field Services"
        )
    names = tuple(given.replicas) or given.services
    if not (names or given.stack):
        raise HttpError(400, "name a stack or services")
    counts = tuple(given.replicas.values())
    return ControlServices(given.action, given.stack, names, counts, given.dry_run, given.force)


def select_services(view: View, command: ControlServices) -> list[Service]:
    """Return the services in the command's order. The beginning of an id is too easily a mistyped name."""
    members = list_services(view, command.stack) if command.stack else []
    members.sort(key=lambda one: one.spec.name or "")
    if not command.services and not members:
        raise HttpError(404, f"stack {command.stack} not found: see swarmctl stack ls")
    found = []
    for name in command.services:
        service = find_service(view, command.stack, name)
        if service is None:
            raise HttpError(404, _describe_missing(view, name, command, members))
        found.append(service)
    return found or members


def _describe_missing(view: View, name: str, command: ControlServices, members: list[Service]) -> str:
    text = f"service {name} not found"
    if command.action != "scale" and list_services(view, name):
        return f"{text}: for the stack of that name, run swarmctl stack {command.action} {name}"
    if members:
        names = ((one.spec.name or "").removeprefix(f"{command.stack}_") for one in members)
        return f"{text}: stack {command.stack} has {', '.join(names)}"
    return f"{text}: stack {command.stack} is not deployed" if command.stack else text
