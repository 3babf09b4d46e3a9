"""Puts containers that belong to no service on the swarm's attachable networks: ``docker run --network``, ``docker network connect`` and ``disconnect``.

The leader assigns the addresses, this node sets up the networks, and only then is the engine asked, for its part of these networks. Anything else that
a client says of its container reaches the engine as it was.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import quote

import msgspec

from swarm_agent.agent.engine_client import Answer
from swarm_agent.api.backend import Backend
from swarm_agent.api.docker.given_names import engine_name, told
from swarm_agent.api.docker.other_swarm import engine_network
from swarm_agent.http.proxy import HOP_HEADERS, pass_through
from swarm_agent.http.server import HttpError, Request, Response
from swarm_agent.network.dns import resolvconf
from swarm_agent.network.host.engine_networks import DRIVER, late, name_of
from swarm_agent.network.model.contract import ContainerNetwork
from swarm_agent.network.model.gateway_networks import find_endpoint, is_gateway
from swarm_agent.objects.commands import WantedNetwork
from swarm_agent.objects.local_networks import id_in
from swarm_agent.objects.normalise import parse_json
from swarm_agent.objects.specs import PortConfig

_REFUSED = {
    "IPv6Address": "--ip6",
    "LinkLocalIPs": "--link-local-ip",
    "Links": "--link",
    "MacAddress": "--mac-address",
    "DriverOpts": "--driver-opt",
}
"""Settings of an endpoint, and the client's options for them."""
_ENGINES_OWN = frozenset(("", "default", "bridge", "host", "none"))


class Asked(NamedTuple):
    """The networks of a create call, in order, with their endpoint settings."""

    swarms: dict[str, Any]
    engines: dict[str, Any]


async def create(backend: Backend, request: Request) -> object:
    attachments = backend.attachments
    raw = parse_json(await request.body()) if attachments is not None else None
    asked = await _asked(backend, raw) if isinstance(raw, dict) else Asked({}, {})
    if attachments is None or not asked.swarms:
        return await pass_through(request, backend.engine.socket_path)
    assert isinstance(raw, dict)
    host: dict[str, Any] = raw.get("HostConfig") or {}
    beside = bool(asked.engines)
    found, network = await attachments.attach(
        request.query.get("name", "").lstrip("/") or backend.new_id()[:12],
        tuple(_wanted(name, endpoint) for name, endpoint in asked.swarms.items()),
        ports=() if beside else _ports(host),
        servers=tuple(host.get("Dns") or ()),
        search=tuple(host.get("DnsSearch") or ()),
        options=tuple(host.get("DnsOptions") or ()),
        beside=beside,
    )
    try:
        changed = _beside(raw, host, asked) if beside else _alone(raw, host, network)
        answer = await backend.engine.forward("POST", request.target, msgspec.json.encode(changed))
        if answer.status == 201:
            joined = {**(network.first or {}), **dict(network.connect)} if beside else dict(network.connect)
            await _connect(backend, answer.json()["Id"], joined)
    except BaseException:
        await attachments.detach(found.id)
        raise
    if answer.status != 201:
        await attachments.detach(found.id)
    attachments.created(found.id)
    return _response(answer)


async def connect(backend: Backend, request: Request, wanted: str) -> object:
    attachments = backend.attachments
    raw = parse_json(await request.body())
    if attachments is None or not isinstance(raw, dict) or not await _is_swarms(backend, wanted):
        return await pass_through(request, backend.engine.socket_path)
    container = await _inspect(backend, raw)
    networks = container["NetworkSettings"]["Networks"] or {}
    host: dict[str, Any] = container["HostConfig"]
    if host.get("NetworkMode") in ("host", "none") or str(host.get("NetworkMode")).startswith("container:"):
        raise HttpError(
            403, f"container {raw['Container']} shares another network and cannot be connected to {wanted}"
        )
    known = attachments.of(networks)
    beside = not is_gateway(host.get("NetworkMode") or "")
    found, network = await attachments.attach(
        container["Name"].lstrip("/"),
        (_wanted(wanted, raw.get("EndpointConfig")),),
        attachment=known,
        servers=tuple(host.get("Dns") or ()) if beside else (),
        beside=beside,
    )
    try:
        every = {**(network.first or {}), **dict(network.connect)}
        new = {
            name: endpoint if id_in(name) else late(name, endpoint)
            for name, endpoint in every.items()
            if name not in networks and not (is_gateway(name) and find_endpoint(networks))
        }
        await _connect(backend, container["Id"], new)
    except BaseException:
        has = {id_in(name) or name for name in networks}
        given = {p.network_id for p in found.networks if not {p.network_id, name_of(p.network_id)} & has}
        for network_id in given if known else {""}:
            await attachments.detach(found.id, network_id)
        raise
    attachments.created(found.id)
    return Response()


async def disconnect(backend: Backend, request: Request, wanted: str) -> object:
    attachments = backend.attachments
    raw = parse_json(await request.body())
    if attachments is None or not isinstance(raw, dict) or not await _is_swarms(backend, wanted):
        return await pass_through(request, backend.engine.socket_path)
    container = await _inspect(backend, raw)
    networks = container["NetworkSettings"]["Networks"] or {}
    meant = [n for n in told(backend.network_view()) if wanted in (n.spec.name, n.id)]
    known = attachments.of(networks)
    if not known or not meant or engine_name(meant[0]) not in networks:
        raise HttpError(404, f"container {raw['Container']} is not connected to network {wanted}")
    own = engine_name(meant[0])
    left = [name for name in networks if name != own and (name.startswith("swarm-") or id_in(name))]
    for name in (own, *(() if left else filter(is_gateway, networks))):
        await backend.engine.call(
            "POST", f"/networks/{name}/disconnect", body={**raw, "Container": container["Id"]}
        )
    await attachments.detach(known, meant[0].id if left else "")
    return Response()


# --- what was asked for ----------------------------------------------------------------------------------------------
async def _asked(backend: Backend, raw: dict[str, Any]) -> Asked:
    mode = str((raw.get("HostConfig") or {}).get("NetworkMode") or "")
    endpoints = dict((raw.get("NetworkingConfig") or {}).get("EndpointsConfig") or {})
    if mode.startswith("container:"):
        return Asked({}, {})
    if mode not in _ENGINES_OWN:
        endpoints = {mode: endpoints.pop(mode, None), **endpoints}
    found = Asked({}, {})
    for name, endpoint in endpoints.items():
        (found.swarms if await _is_swarms(backend, name) else found.engines)[name] = endpoint
    return found


async def _is_swarms(backend: Backend, name: str) -> bool:
    """Whether a network is not one of the engine's own. The leader says whether there is one of this name at all."""
    if name in _ENGINES_OWN:
        return False
    found = await engine_network(backend, name)
    return found is None or found["Driver"] == DRIVER


def _wanted(name: str, endpoint: Mapping[str, Any] | None) -> WantedNetwork:
    settings = endpoint or {}
    ipam = settings.get("IPAMConfig") or {}
    for field, option in _REFUSED.items():
        if settings.get(field) or ipam.get(field):
            raise HttpError(501, f"network {name}: {option} is not supported on a network of the swarm")
    address = ipam.get("IPv4Address") or ""
    return WantedNetwork(name, address, tuple(settings.get("Aliases") or ()))


def _ports(host: dict[str, Any]) -> tuple[PortConfig, ...]:
    """The ports that the container publishes on this host. The engine cannot do it on networks that are not its own."""
    if host.get("PublishAllPorts"):
        raise HttpError(
            501,
            "--publish-all is not supported on a network of the swarm: publish each port with -p HOST:CONTAINER",
        )
    out: list[PortConfig] = []
    nothing: dict[str, str] = {}
    for target, bindings in (host.get("PortBindings") or {}).items():
        number, _, protocol = target.partition("/")
        for binding in bindings or (nothing,):
            if (
                binding.get("HostIp") not in (None, "", "0.0.0.0", "::")
                or not str(binding.get("HostPort") or "").isdecimal()
            ):
                raise HttpError(
                    501,
                    f"port {target}: on a network of the swarm a container publishes a port of its own choice on all addresses: -p HOST:{number}",
                )
            out.append(
                PortConfig(
                    protocol=protocol or "tcp",
                    target_port=int(number),
                    published_port=int(binding["HostPort"]),
                    publish_mode="host",
                )
            )
    return tuple(dict.fromkeys(out))


# --- the request to the engine ---------------------------------------------------------------------------------------
def _alone(raw: dict[str, Any], host: dict[str, Any], network: ContainerNetwork) -> dict[str, Any]:
    """A container on networks of the swarm only, set up as a task's."""
    mounts = list(host.get("Mounts") or ())
    if network.resolv_conf and resolvconf.TARGET not in {m.get("Target") for m in mounts}:
        mounts.append({"Type": "bind", "Source": network.resolv_conf, "Target": resolvconf.TARGET})
    changed = {
        **host,
        "NetworkMode": network.network_mode,
        "PortBindings": {},
        "Dns": list(network.dns),
        "DnsOptions": list(network.dns_options),
        "Mounts": mounts,
    }
    return {**raw, "HostConfig": changed, "NetworkingConfig": {"EndpointsConfig": network.first}}


def _beside(raw: dict[str, Any], host: dict[str, Any], asked: Asked) -> dict[str, Any]:
    """A container that is on networks of the engine, too: it is created on those, and connected to ours."""
    mode = host.get("NetworkMode")
    first = mode if mode in asked.engines else next(iter(asked.engines))
    return {
        **raw,
        "HostConfig": {**host, "NetworkMode": first},
        "NetworkingConfig": {"EndpointsConfig": asked.engines},
    }


async def _connect(backend: Backend, container: str, networks: Mapping[str, Any]) -> None:
    for name, endpoint in networks.items():
        await backend.engine.call(
            "POST", f"/networks/{name}/connect", body={"Container": container, "EndpointConfig": endpoint}
        )


async def _inspect(backend: Backend, raw: dict[str, Any]) -> dict[str, Any]:
    found: dict[str, Any] = await backend.engine.call(
        "GET", f"/containers/{quote(str(raw.get('Container') or ''), safe='')}/json"
    )
    return found


def _response(answer: Answer) -> Response:
    headers = tuple(
        (k.decode(), v.decode("latin-1")) for k, v in answer.headers if k.lower() not in HOP_HEADERS
    )
    return Response(answer.status, answer.body, headers)
