"""Converts the core's rows of earlier releases. Pure. ``causes`` adds the codes of their sentences."""

from __future__ import annotations

import base64
from collections.abc import Callable

import msgspec
from msgspec.structs import replace

from swarm_agent.core.control.service_logins import get_registry
from swarm_agent.core.objects.errors import UNDECODABLE, InvalidSpec
from swarm_agent.core.objects.registries import registry_of, scope_of
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored import conditions
from swarm_agent.core.objects.stored.conditions import NodeCondition
from swarm_agent.core.objects.stored.deployment_records import DeployedService
from swarm_agent.core.objects.stored.records import Node, Service, Stack
from swarm_agent.core.store import View

SpecConversion = Callable[[ServiceSpec], ServiceSpec]


def convert_trouble(_view: View, node: Node, _now: int) -> Node:
    """Replace the two texts from below feature level 6 by conditions. The first may begin with its type."""
    about = node.description
    if not (about.trouble or about.manager_trouble):
        return node
    type_, _, message = about.trouble.partition(": ")
    if type_ not in conditions.TYPES or not conditions.TYPES[type_].blocks_tasks:
        type_, message = conditions.STATE_DISK, about.trouble
    texts = ((type_, message), (conditions.MANAGER_FAILED, about.manager_trouble))
    found = about.conditions or tuple(NodeCondition(type=one, message=text) for one, text in texts if text)
    return replace(node, description=replace(about, conditions=found, trouble="", manager_trouble=""))


def convert_logins(_view: View, service: Service, _now: int) -> Service:
    """Keep credentials for the registry that they name, which the image has left below feature level 10.

    They also stay with the present image, because its registry may be the same one under another name.
    """
    server = _read_server(service.registry_auth)
    if server is None or server == get_registry(service) or server in service.former_logins:
        return service
    return replace(service, former_logins={**service.former_logins, server: service.registry_auth})


def _read_server(header: str) -> str | None:
    """Return the registry that an X-Registry-Auth names, which is optional."""
    try:
        server = msgspec.json.decode(base64.urlsafe_b64decode(header + "=="))["serveraddress"]
        return registry_of(scope_of(server)) if server else None
    except (ValueError, LookupError, TypeError, AttributeError, InvalidSpec, *UNDECODABLE):
        return None


def convert_service_specs(convert: SpecConversion, _view: View, service: Service, _now: int) -> Service:
    previous = service.previous_spec and convert(service.previous_spec)
    return replace(service, spec=convert(service.spec), previous_spec=previous)


def convert_stack_specs(convert: SpecConversion, _view: View, stack: Stack, _now: int) -> Stack:
    """Convert the specs that an export shows, and those that a rollback restores."""

    def convert_deployed(state: DeployedService) -> DeployedService:
        return replace(state, spec=convert(state.spec))

    deployments = tuple(
        replace(
            one,
            services={name: convert_deployed(state) for name, state in one.services.items()},
            before={name: state and convert_deployed(state) for name, state in one.before.items()},
        )
        for one in stack.deployments
    )
    spec = replace(stack.spec, services=tuple(map(convert, stack.spec.services)))
    return replace(stack, spec=spec, deployments=deployments)
