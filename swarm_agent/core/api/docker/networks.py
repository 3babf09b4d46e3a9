"""``/networks``: the swarm's networks and the engine's own networks together.

Only the contents of a call tell which of them it is about: the driver of a new network, the name or id of an existing one. The engine answers if
the network is its own, or if this node is not a manager.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from typing import Any
from urllib.parse import quote

from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Backend, Reader
from swarm_agent.core.api.docker import prune_filters
from swarm_agent.core.api.docker.given_names import GATEWAY_BRIDGE, engine_name, given_names, told
from swarm_agent.core.api.docker.other_swarm import engine_network, is_other_swarms, prune_beside
from swarm_agent.core.api.filters import (
    Filters,
    RowFilter,
    by_labels,
    by_prefix,
    by_value,
    keep,
    parse_filters,
)
from swarm_agent.core.api.name_patterns import find_matching
from swarm_agent.core.api.query import flag, given_id
from swarm_agent.core.api.readiness import STALE_HEADER, current, is_managing, must_be_manager, without_leader
from swarm_agent.core.api.resolve import resolve_as_docker
from swarm_agent.core.api.write_keys import KEY_HEADER, recall
from swarm_agent.core.http.proxy import HOP_HEADERS, pass_through
from swarm_agent.core.http.server import HttpError, Request, Response, error_response, json_response
from swarm_agent.core.network.host.engine_networks import DRIVER, name_of
from swarm_agent.core.network.model.contract import NODE_NETWORK_ID
from swarm_agent.core.objects.commands import CreateNetwork, RemoveNetwork
from swarm_agent.core.objects.errors import InvalidSpec, SwarmError, Unavailable
from swarm_agent.core.objects.spec.local_networks import id_in
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.objects.spec.specs import NetworkCreate
from swarm_agent.core.objects.spec.validate import PREDEFINED_NETWORKS
from swarm_agent.core.objects.stored.records import Network

ENGINE_S = 5.0  # how long the engine may take to list a network's containers
FILTERS = ("driver", "id", "name", "label", "scope", "type", "dangling")


async def select(
    networks: Iterable[Network], filters: Filters, used: Container[str | None] = (), scope: str = "swarm"
) -> list[Network]:
    """Return the networks that pass the filters. ``used``: the ids of those that are not dangling."""
    known: dict[str, RowFilter[Network]] = {
        "driver": by_value(lambda n: n.spec.driver or "overlay"),
        "id": by_prefix(lambda n: n.id),
        "label": by_labels(lambda n: n.spec.labels or {}, _has_label),
        "scope": by_value(lambda _: scope),
        "type": by_value(lambda _: "custom"),
        "dangling": by_value(
            lambda n: "false" if n.id in used or n.spec.ingress else "true",
            lambda value: "false" if value in ("0", "false") else "true",
        ),
    }
    rows = keep(networks, filters | {"name": []}, known)
    if not filters.get("name"):
        return rows
    names = await find_matching((n.spec.name or "" for n in rows), filters["name"])
    return [n for n in rows if (n.spec.name or "") in names]


def _has_label(labels: Mapping[str, str], wanted: str) -> bool:
    """Unlike with other objects of the swarm, ``key=`` matches only an empty value."""
    key, separator, value = wanted.partition("=")
    return key in labels and (not separator or labels[key] == value)


async def list_(backend: Backend, request: Request) -> Any:
    """The engine's networks, which it has filtered itself, and the swarm's: on a worker, those that its tasks are on."""
    view = backend.network_view()
    if view is None and not is_managing(backend):
        return await _by_engine(backend, request)
    filters = parse_filters(request.query.get("filters", ""), FILTERS)
    local: list[dict[str, Any]] = await backend.engine.call(
        "GET", "/networks", query=request.query, client_api=request.api_version
    )
    stale = await _current(backend) if is_managing(backend) else ()
    known = backend.store.networks.all() if is_managing(backend) else told(view)
    by = views.carrier(backend.store) if is_managing(backend) else None
    used = _find_used(backend) if "dangling" in filters else set()
    ours = [views.network(n, by) for n in await select(known, filters, used)]
    ids = {n["Id"] for n in ours}
    names = given_names(backend)
    shown = [n for n in local if n["Id"] not in ids and not _is_own(n) and not is_other_swarms(n)]
    if filters:  # the engine has matched them against the gateway network's real name and driver
        local = await backend.engine.call("GET", "/networks", client_api=request.api_version)
    dockers_own = any(n["Name"] == GATEWAY_BRIDGE for n in local)
    bridge = next(
        (found for found in map(names.network, filter(_is_own, local)) if isinstance(found, dict)), None
    )
    if bridge is not None and not dockers_own:
        row = Network(id=bridge["Id"], spec=NetworkCreate(name=GATEWAY_BRIDGE, driver="bridge"))
        if await select([row], filters, {row.id}, scope="local"):
            shown.append(bridge)
    answer = json_response(shown + ours)
    answer.headers += stale
    return answer


def _find_used(backend: Backend) -> set[str]:
    """The ids of the networks that are not dangling."""
    used = {network.id for network in told(backend.network_view())}
    if is_managing(backend):
        store = backend.store
        used |= {n.target or "" for s in store.services.all() for n in s.spec.task_template.networks or ()}
        used |= {n.network_id for attachment in store.attachments.all() for n in attachment.networks}
    return used


async def inspect(backend: Backend, request: Request, wanted: str) -> Any:
    if not is_managing(backend):
        return await _inspect_here(backend, request, wanted)
    if wanted in PREDEFINED_NETWORKS and request.query.get("scope") == "swarm":
        return json_response(_predefined(wanted))
    if wanted in PREDEFINED_NETWORKS or request.query.get("scope") == "local":
        return await _by_engine(backend, request)
    stale = await _current(backend)
    found = await _of_the_swarm(backend, request, wanted)
    if found is None:
        try:
            return await _inspect_here(backend, request, wanted)
        except SwarmError as err:
            if not stale:
                raise
            return _out_of_date(err, stale)
    shown = views.network(found, views.carrier(backend.store))
    if request.query.get("scope") != "swarm":  # as clients ask that want only the id
        shown["Containers"] = await _containers(backend, found)
    shown |= views.network_members(found, backend.store, verbose=flag(request, "verbose"))
    answer = json_response(shown)
    answer.headers += stale
    return answer


async def _inspect_here(backend: Backend, request: Request, wanted: str) -> Any:
    """A network as this node's engine knows it, by the names that people gave."""
    if backend.network_view() is None and not is_managing(backend):
        return await _by_engine(backend, request)
    names = given_names(backend)
    path = f"/networks/{quote(names.in_engine(wanted), safe='')}"
    try:
        found = await backend.engine.call("GET", path, query=request.query, client_api=request.api_version)
    except EngineError as err:
        if err.status != 404 or wanted != GATEWAY_BRIDGE:  # a host may have had Docker's own
            raise
        found = await backend.engine.call("GET", f"/networks/{name_of(NODE_NETWORK_ID)}")
    if is_other_swarms(found):
        raise HttpError(404, f"network {wanted} not found")
    shown = names.network(found) if _is_own(found) else found
    if isinstance(shown, Network):
        members = {"Containers": found.get("Containers"), **_list_peers(backend, shown)}
        return json_response(views.network(shown) | members)
    return json_response(shown)


def _list_peers(backend: Backend, network: Network) -> dict[str, Any]:
    """The hosts with containers on a network. A worker knows them by id only."""
    view = backend.network_view()
    if view is None:
        return {}
    addresses = {peer.node_id: peer.data_addr for peer in view.peers} | {view.node_id: view.data_addr}
    nodes = {endpoint.node_id for endpoint in view.endpoints if endpoint.network_id == network.id}
    return {"Peers": [{"Name": node, "IP": addresses[node]} for node in sorted(nodes & addresses.keys())]}


async def _containers(backend: Backend, network: Network) -> dict[str, Any] | None:
    """The containers of this host on a swarm network, as the engine shows them; None if the network is not on this host, or the engine is away."""
    if all(known.id != network.id for known in told(backend.network_view())):
        return None
    try:
        found = await backend.engine.call("GET", f"/networks/{engine_name(network)}", timeout_s=ENGINE_S)
    except SwarmError:
        return None
    containers: dict[str, Any] | None = found.get("Containers")
    return containers


async def create(backend: Backend, request: Request) -> Response:
    from swarm_agent.core.api.leader.execute import at_leader  # noqa: PLC0415

    body = await request.body()
    raw = parse_json(body)
    if not is_for_the_swarm(raw):
        _check_name_is_free(backend, raw)
        answer = await backend.engine.answer(
            "POST", "/networks/create", query=request.query, body=body, client_api=request.api_version
        )
        kept = tuple(
            (k.decode(), v.decode("latin-1")) for k, v in answer.headers if k.lower() not in HOP_HEADERS
        )
        return Response(answer.status, answer.body, kept)
    await must_be_manager(backend, 403 if backend.state in ("active", "inactive") else 500)
    return await at_leader(
        backend, request, CreateNetwork(_parse_spec(raw), given_id(request)), request.header(KEY_HEADER)
    )


def _check_name_is_free(backend: Backend, raw: Any) -> None:
    """A local network would hide the swarm's network of the same name."""
    names = [value for key, value in raw.items() if key.lower() == "name"] if isinstance(raw, dict) else []
    for network in backend.store.networks.all() if is_managing(backend) else told(backend.network_view()):
        if network.spec.name in names:
            raise HttpError(409, f"network with name {network.spec.name} already exists")


async def parse_create(backend: Reader, request: Request) -> CreateNetwork:  # noqa: ARG001
    """For a dry run, which is possible only for the swarm's networks."""
    raw = parse_json(await request.body())
    if not is_for_the_swarm(raw):
        raise InvalidSpec(
            "only networks of the swarm can be created in a dry run: those with driver overlay or scope swarm"
        )
    return CreateNetwork(_parse_spec(raw), given_id(request))


def _parse_spec(raw: dict[str, Any]) -> NetworkCreate:
    if any(key.lower() == "enableipv4" and value is False for key, value in raw.items()):
        raise HttpError(400, "IPv4 cannot be disabled in a Swarm scoped network")
    return normalise(raw, NetworkCreate)


async def parse_remove(backend: Reader, request: Request, wanted: str) -> RemoveNetwork:  # noqa: ARG001
    return RemoveNetwork(wanted)


async def remove(backend: Backend, request: Request, wanted: str) -> Any:
    from swarm_agent.core.api.leader.execute import at_leader  # noqa: PLC0415

    stale: tuple[tuple[str, str], ...] = ()
    if is_managing(backend):
        stale, key = await _current(backend), request.header(KEY_HEADER)
        found = await _of_the_swarm(backend, request, wanted)
        if found is not None:
            if backend.attachments is not None:
                await backend.attachments.flush()
            return await at_leader(backend, request, RemoveNetwork(found.id), key)
        if (first := await recall(backend, request, key)) is not None:
            return first
    elif backend.network_view() is None:  # this host is in no swarm
        return await _by_engine(backend, request)
    if await engine_network(backend, wanted) is None:
        missing = HttpError(404, f"network {wanted} not found")
        if not stale:
            raise missing
        return _out_of_date(missing, stale)
    return await _by_engine(backend, request)


async def prune(backend: Backend, request: Request) -> Response:
    """Remove unused networks: the engine's first, as Docker does, then the swarm's if this is a manager. ``docker system prune`` also calls this."""
    from swarm_agent.core.api.leader.execute import at_leader  # noqa: PLC0415

    filters = prune_filters.parse(request, backend.now())  # refuse bad filters before removing anything
    known: list[dict[str, Any]] = await backend.engine.call("GET", "/networks")
    if any(map(is_other_swarms, known)):
        gone = await prune_beside(backend, filters)
    else:
        query = {"filters": prune_filters.for_engine(request)}
        found: dict[str, Any] = await backend.engine.call("POST", "/networks/prune", query=query)
        gone = list(found.get("NetworksDeleted") or ())
    if is_managing(backend):
        answer = await at_leader(backend, request, filters, request.header(KEY_HEADER))
        if answer.status != 200:
            return answer
        gone = [*(parse_json(answer.body)["NetworksDeleted"] or ()), *gone]
    return json_response({"NetworksDeleted": gone or None})


def _out_of_date(err: SwarmError, stale: tuple[tuple[str, str], ...]) -> Response:
    answer = error_response(without_leader(err))
    answer.headers += stale
    return answer


async def _by_engine(backend: Backend, request: Request) -> object:
    return await pass_through(request, backend.engine.socket_path)


async def _current(backend: Reader) -> tuple[tuple[str, str], ...]:
    """As ``current``, but never an error: the engine's networks can be used whatever state the swarm is in."""
    try:
        return await current(backend)
    except Unavailable:
        return ((STALE_HEADER, f"{backend.store.index} {backend.leaderless_s():.0f}"),)


async def _of_the_swarm(backend: Backend, request: Request, wanted: str) -> Network | None:
    """The swarm's network that ``wanted`` refers to; None if there is none, or if the engine has one with exactly this id or name: as with
    Docker, local networks take precedence."""
    scope = request.query.get("scope", "")
    try:
        found = resolve_as_docker(backend.store, Network, wanted)
    except HttpError:
        return None
    if scope == "swarm" or wanted == found.id:
        return found
    try:
        local = await engine_network(backend, wanted)
    except EngineError:
        return found
    if local is None or _is_own(local):
        return found
    return None if wanted in (local["Id"], local["Name"]) else found


def is_for_the_swarm(raw: Any) -> bool:
    """Whether the body of a create call describes a swarm network. Configuration networks are each host's own."""
    if not isinstance(raw, dict):
        return False
    lower = {k.lower(): v for k, v in raw.items()}
    return lower.get("driver") == "overlay" or lower.get("scope") == "swarm"


def _predefined(name: str) -> dict[str, Any]:
    """A predefined network as the swarm shows it: with its name as its id, because the real id differs between engines."""
    return {
        **views.network(Network(id=name, spec=NetworkCreate(name=name))),
        "Driver": "null" if name == "none" else name,
        "Options": None,
    }


def _is_own(network: dict[str, Any]) -> bool:
    """Whether an engine's network is the local end of a swarm network."""
    return network.get("Driver") == DRIVER or bool(id_in(network.get("Name") or ""))
