"""Applies ``compose.filled_mounts`` to a stack's services, and to a single service for the modules."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from swarm_agent.access.api.route_classes import require
from swarm_agent.access.identities.request_limits import check_spec
from swarm_agent.access.policy.admission import check_ownership
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.routing import RouteClass
from swarm_agent.core.http.server import Request, Response, json_response
from swarm_agent.core.objects.labels.options import DEFAULTS, options
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec, StackSpec, UpdateConfig
from swarm_agent.core.objects.spec.stack_errors import name_errors
from swarm_agent.core.store import Store, View
from swarm_agent.stacks.compose.filled_mounts import keep_mounts


def complete_stack(store: Store, stack: StackSpec) -> StackSpec:
    """Return the stack with the filled mounts of its stored services."""
    for spec in stack.services:  # the later steps read all services' labels, and could not name the service
        with name_errors("service", spec):
            options(spec.labels)
    services = (keep_mounts(spec, find_stored(store, spec)) for spec in stack.services)
    return replace(stack, services=tuple(services))


async def complete_service(backend: Reader, request: Request) -> Response:
    """Return the spec with the filled mounts of the stored service, and change nothing.

    With ``partial``, an omitted update or rollback order keeps its stored value.
    """
    spec = await request.parse_body(lambda body: normalise(parse_json(body), ServiceSpec))
    if request.identity is not None and not request.identity.is_admin:
        if not request.identity.services:
            check_ownership(backend.store, spec.labels.get(STACK_LABEL, ""), request.identity.stacks)
        elif find_stored(backend.store, spec) is None:
            require(request.identity, RouteClass.DEPLOYER, f"creating service {spec.name}")
        check_spec(spec)
    await backend.staleness()  # waits for recent writes
    stored = find_stored(backend.store, spec)
    if stored is not None and DEFAULTS in stored.labels:
        spec = replace(spec, labels={DEFAULTS: stored.labels[DEFAULTS], **spec.labels})
    if stored is not None and flag(request, "partial"):
        update = _keep_order(spec.update_config, stored.update_config)
        rollback = _keep_order(spec.rollback_config, stored.rollback_config)
        spec = replace(spec, update_config=update, rollback_config=rollback)
    return json_response(msgspec.to_builtins(keep_mounts(spec, stored)))


def _keep_order(config: UpdateConfig | None, stored: UpdateConfig | None) -> UpdateConfig | None:
    return config if config is None or config.order or stored is None else replace(config, order=stored.order)


def find_stored(view: View, spec: ServiceSpec) -> ServiceSpec | None:
    return next((one.spec for one in view.services.by("name", (spec.name or "").lower())), None)
