"""``/services``: reads from the store, and commands made from requests. ``api.leader.service_writes`` carries them out."""

from __future__ import annotations

import msgspec

from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.api import versions, views
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.docker.other_swarm import engine_network
from swarm_agent.core.api.filters import RowFilter, by_labels, by_prefix, by_value, keep, parse_filters
from swarm_agent.core.api.query import flag, given_id, list_replaced, version_of
from swarm_agent.core.api.resolve import resolve_as_docker
from swarm_agent.core.api.service_json import ServiceEncoder
from swarm_agent.core.control.admission import held_everywhere
from swarm_agent.core.control.start_checks import describe_obstacle
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.http.server import HttpError, Request, Response, json_list, json_response
from swarm_agent.core.objects.commands import CreateService, RemoveService, RollBackService, UpdateService
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.spec.validate import PREDEFINED_NETWORKS
from swarm_agent.core.objects.stored.records import Network, Service

FILTERS: dict[str, RowFilter[Service]] = {
    "id": by_prefix(lambda s: s.id),
    "name": by_prefix(lambda s: s.spec.name or ""),
    "label": by_labels(lambda s: s.spec.labels),
    "mode": by_value(lambda s: defaults.mode(s.spec)),
    "runtime": by_value(lambda s: s.spec.task_template.runtime or "container"),
}


async def list_(backend: Reader, request: Request) -> Response:
    filters = parse_filters(request.query.get("filters", ""), FILTERS)
    with_status = flag(request, "status") and versions.has(request.api_version, versions.SERVICE_STATUS)
    encoder = ServiceEncoder(backend.store)
    show = encoder.encode_with_status if with_status else encoder.encode
    return await json_list(keep(backend.store.services.all(), filters, FILTERS), show)


async def inspect(backend: Reader, request: Request, wanted: str) -> Response:
    service = resolve_as_docker(backend.store, Service, wanted)
    insert = flag(request, "insertDefaults")
    nowhere = held_everywhere(backend.store, service)
    return json_response(views.service(service, nowhere=nowhere, insert_defaults=insert))


async def parse_create(backend: Reader, request: Request) -> CreateService:
    return CreateService(
        await _parse_startable(backend, request),
        request.header("x-registry-auth"),
        given_id(request),
        list_replaced(request),
        flag(request, "startable"),
    )


async def parse_update(backend: Reader, request: Request, wanted: str) -> UpdateService | RollBackService:
    version = version_of(request, "service")
    rollback = request.query.get("rollback", "")
    if rollback not in ("", "none", "previous"):
        raise HttpError(500, f"unrecognized rollback option {rollback}")
    if rollback == "previous":
        await request.parse_body(_decode_spec)  # like Docker, check the body but do not use it
        return RollBackService(wanted, version, flag(request, "startable"))
    source = request.query.get("registryAuthFrom", "")
    if source not in ("", "spec", "previous-spec"):
        raise HttpError(400, f"invalid registryAuthFrom '{source}'")
    return UpdateService(
        wanted,
        version,
        await _parse_startable(backend, request),
        request.header("x-registry-auth"),
        list_replaced(request),
        flag(request, "startable"),
    )


async def parse_remove(backend: Reader, request: Request, wanted: str) -> RemoveService:  # noqa: ARG001
    return RemoveService(wanted, flag(request, "keepVolumes"))


def _decode_spec(body: bytes) -> ServiceSpec:
    return normalise(parse_json(body), ServiceSpec)


async def _parse_startable(backend: Reader, request: Request) -> ServiceSpec:
    """Return the spec. With ``startable``, which Docker's clients never send, refuse one that cannot start."""
    spec = await parse_spec(backend, request)
    if flag(request, "startable"):
        stored = next(
            (one.spec for one in backend.store.services.by("name", (spec.name or "").lower())), None
        )
        if obstacle := describe_obstacle(spec, stored, list(backend.store.nodes.all())):
            raise InvalidSpec(obstacle)
    return spec


async def parse_spec(backend: Reader, request: Request) -> ServiceSpec:
    """The body as a spec that means the same on every node. Networks in Docker's old field (``Networks`` instead of ``TaskTemplate.Networks``) are
    used if the new one is empty.

    Raises:
        HttpError: 403 for a network that only this host has.
    """
    spec = versions.service_of(await request.parse_body(_decode_spec), request.api_version)
    template = spec.task_template
    attachments = template.networks or spec.networks or ()
    if not attachments:
        return spec
    networks = tuple(
        [msgspec.structs.replace(a, target=await _shared_name(backend, a.target or "")) for a in attachments]
    )
    return msgspec.structs.replace(
        spec, task_template=msgspec.structs.replace(template, networks=networks), networks=None
    )


async def _shared_name(backend: Reader, target: str) -> str:
    """A reference to a network that is valid on all nodes. A predefined network is referred to by name, as its id differs between engines."""
    if not target or target in PREDEFINED_NETWORKS or _is_known(backend, target):
        return target
    name = await _local_name(backend, target)
    if not name or name in PREDEFINED_NETWORKS:
        return name or target
    await backend.staleness()  # a swarm network may have been created a moment ago
    if _is_known(backend, target):
        return target
    raise HttpError(
        403,
        f"The network {name} cannot be used with services. Only networks scoped to the swarm can be used, "
        "such as those created with the overlay driver.",
    )


def _is_known(backend: Reader, target: str) -> bool:
    try:
        resolve_as_docker(backend.store, Network, target)
    except HttpError as err:
        return err.http_status != 404  # the leader refuses ambiguous names
    return True


async def _local_name(backend: Reader, wanted: str) -> str:
    """The name of a network of this host's engine; "" if it has no such network."""
    try:
        found = await engine_network(backend, wanted)
    except (EngineError, EngineUnreachable):
        return ""
    if found is None:
        return ""
    name = str(found["Name"])
    return name if wanted in (name, found["Id"]) else ""  # the engine also takes the start of an id
