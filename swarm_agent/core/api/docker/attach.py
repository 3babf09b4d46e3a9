"""The calls that affect a container on attachable networks, from ``create`` to ``rm``.

The engine carries out each of them. Only the references to swarm networks are translated: ports, DNS
settings and everything else reach it unchanged.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from swarm_agent.core.agent.attached.attached_container import AttachedContainer, EndpointRequest
from swarm_agent.core.agent.attached.attachment_client import LeaderRefused
from swarm_agent.core.agent.attached.attachment_watcher import AttachmentWatcher
from swarm_agent.core.agent.engine.engine_client import Answer, EngineError
from swarm_agent.core.api.backend import Backend
from swarm_agent.core.api.docker.other_swarm import engine_network
from swarm_agent.core.api.readiness import START_S
from swarm_agent.core.http.proxy import HOP_HEADERS, pass_through
from swarm_agent.core.http.server import HttpError, Request, Response
from swarm_agent.core.network.dns import resolvconf
from swarm_agent.core.network.host.engine_networks import DRIVER, parse_network_id
from swarm_agent.core.network.model.capabilities import grants_net_admin
from swarm_agent.core.network.model.contract import NetworkView, Overlay
from swarm_agent.core.network.model.gateway_networks import SHARED
from swarm_agent.core.network.state_files import RESOLV
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.ipv6 import is_of
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.local_networks import BRIDGE
from swarm_agent.core.objects.spec.normalise import parse_json

_ENGINES_OWN = frozenset(("", "default", "bridge", "host", "none"))
_SMOKE_TEST = "swarm-agent-smoke-test"
"""Label of the playbooks' test container, which needs a task's network settings to show that tasks work."""
_SETTINGS: dict[str, Any] = {
    "IPAMConfig": dict[str, Any],
    "Aliases": list[str],
    "Links": list[str],
    "DriverOpts": dict[str, str],
    "GwPriority": int,
}
_UNPUBLISHED = (
    "Published ports have no effect while the container is only on internal, macvlan or ipvlan networks."
)


async def create(backend: Backend, request: Request) -> object:
    raw = parse_json(await request.body()) if _is_member(backend) else None
    if not isinstance(raw, dict):
        return await pass_through(request, backend.engine.socket_path)
    host = _read(raw, "HostConfig", Json) or {}
    mode = _read(host, "NetworkMode", str) or ""
    networking = _read(raw, "NetworkingConfig", Json) or {}
    asked = _read(networking, "EndpointsConfig", dict[str, Json | None]) or {mode: None}
    others = {name: one for name, one in asked.items() if not await _is_swarms(backend, name)}
    if len(others) == len(asked) or mode.startswith("container:"):
        return await pass_through(request, backend.engine.socket_path)
    own_mode = mode if await _is_swarms(backend, mode) else ""
    if own_mode and raw.get("MacAddress"):
        raise _unsupported(mode, "--mac-address")
    requests = [_parse_endpoint(name, one, own_mode) for name, one in asked.items() if name not in others]

    watcher = await _await_watcher(backend)
    attachments, id_ = watcher.attachments, backend.new_id()
    name = request.query.get("name", "").lstrip("/") or id_[:12]
    like_task = _SMOKE_TEST in (_read(raw, "Labels", Json) or {})
    exempt = grants_net_admin(host)
    async with attachments.create(id_, name, requests, like_task=like_task, exempt=exempt) as (
        endpoints,
        added,
    ):
        first = next(iter(endpoints))
        host = _drop_legacy_dns(host, backend.network_view()) | added
        body = {
            **raw,
            # The engine needs this network for the container's whole life, which an overlay may not last.
            "HostConfig": {**host, "NetworkMode": SHARED} if own_mode else host,
            # Engines before 25 accept a single endpoint here.
            "NetworkingConfig": {"EndpointsConfig": others or {first: endpoints.pop(first)}},
        }
        answer = await backend.engine.forward("POST", request.target, msgspec.json.encode(body))
        if answer.status != 201:
            with contextlib.suppress(SwarmError):
                await attachments.release(id_)
            return _response(answer)
        created = answer.json()
        try:
            for network, endpoint in endpoints.items():
                await attachments.add_endpoint(created["Id"], network, endpoint)
        except EngineError:
            await backend.engine.call("DELETE", f"/containers/{created['Id']}", query={"v": "1"})
            raise
        publishes = host.get("PortBindings") or host.get("PublishAllPorts")
        if publishes and not others and not any(_can_publish(watcher, one.network) for one in requests):
            created["Warnings"] = [*(created.get("Warnings") or ()), _UNPUBLISHED]
        await attachments.lock_and_report(created["Id"], id_)
    return _response(answer._replace(body=msgspec.json.encode(created)))


async def connect(backend: Backend, request: Request, wanted: str) -> object:
    raw = parse_json(await request.body())
    if not _is_member(backend) or not isinstance(raw, dict) or not await _is_swarms(backend, wanted):
        return await pass_through(request, backend.engine.socket_path)
    watcher = await _await_watcher(backend)
    attachments = watcher.attachments

    async def attempt() -> object:
        async with attachments.lock(await _identify(watcher, raw)) as container:
            if _find_network(watcher, container, wanted):
                if container.running:
                    raise HttpError(409, f"{container.name} is already attached to network {wanted}")
                return Response()
            mode = container.shown["HostConfig"].get("NetworkMode") or ""
            if mode == "host" or mode.startswith("container:") or "none" in container.endpoints:
                raise HttpError(
                    403,
                    f"container {container.name} shares another network and cannot be connected to {wanted}",
                )
            own_mode = next((one.mode for one in container.requests.values()), "")
            endpoint = _parse_endpoint(wanted, _read(raw, "EndpointConfig", Json), own_mode)
            await attachments.connect(container, endpoint, backend.new_id())
        return Response()

    return await _retry_after_flush(watcher, attempt)


async def disconnect(backend: Backend, request: Request, wanted: str) -> object:
    raw = parse_json(await request.body())
    if not _is_member(backend) or not isinstance(raw, dict) or not await _is_swarms(backend, wanted):
        return await pass_through(request, backend.engine.socket_path)
    watcher = await _await_watcher(backend)
    async with watcher.attachments.lock(await _identify(watcher, raw)) as container:
        name = _find_network(watcher, container, wanted)
        if name in container.requests or (name and container.legacy):
            await watcher.attachments.disconnect(container, name, force=bool(raw.get("Force")))
            return Response()
    if wanted in container.endpoints and not name:  # a network of the engine that was removed
        return await pass_through(request, backend.engine.socket_path)
    raise HttpError(404, f"container {raw['Container']} is not connected to network {wanted}")


async def start(backend: Backend, request: Request, wanted: str) -> object:
    """``start`` and ``restart``."""
    watcher, found = backend.attachments, await _find_attached(backend, wanted)
    if watcher is None or found is None:
        return await pass_through(request, backend.engine.socket_path)
    attachments = watcher.attachments

    async def attempt() -> object:
        async with attachments.lock(found.id) as container:
            try:
                if container.attachment and not container.shown["State"]["Running"]:
                    await attachments.prepare_start(container)
                return await _forward(backend, request)
            finally:
                await attachments.report(found.id, found.attachment)

    try:
        return await _retry_after_flush(watcher, attempt)
    except SwarmError:
        # The engine does this after a failed start, and `docker run --rm` waits for it.
        if found.shown["HostConfig"].get("AutoRemove"):
            with contextlib.suppress(SwarmError):
                await backend.engine.call("DELETE", f"/containers/{found.id}", query={"v": "1"})
        raise


async def change(backend: Backend, request: Request, wanted: str) -> object:
    """``stop``, ``kill``, ``rename`` and ``rm``. The response waits until the attachment has followed."""
    watcher, found = backend.attachments, await _find_attached(backend, wanted)
    if watcher is None or found is None:
        return await pass_through(request, backend.engine.socket_path)
    response = await _forward(backend, request)
    await watcher.attachments.lock_and_report(found.id, found.attachment)
    return response


def _is_member(backend: Backend) -> bool:
    return backend.attachments is not None or backend.state == "pending"


async def _await_watcher(backend: Backend) -> AttachmentWatcher:
    """Wait for an agent that is starting. The engine would accept the network's name and never find it."""
    if backend.attachments is None:
        await backend.started(START_S)
    watcher = backend.attachments
    if watcher is None:
        raise HttpError(503, "this node is still starting and cannot use the swarm's networks yet: try again")
    await watcher.attachments.client.wait_for_view()
    return watcher


async def _retry_after_flush(watcher: AttachmentWatcher, attempt: Callable[[], Awaitable[object]]) -> object:
    """The holder of a fixed address may have exited a moment ago."""
    try:
        return await attempt()
    except LeaderRefused as err:
        if not err.address_in_use:
            raise
    await watcher.flush()
    return await attempt()


async def _find_attached(backend: Backend, wanted: str) -> AttachedContainer | None:
    if backend.attachments is None or backend.network_view() is None:
        return None
    try:
        found = await backend.attachments.attachments.inspect(wanted)
    except EngineError:
        return None  # the client gets the engine's response to its own call
    return found if found.attachment else None


async def _identify(watcher: AttachmentWatcher, raw: Json) -> str:
    wanted = _read(raw, "Container", str)
    if not wanted:
        raise HttpError(400, "Container: a name or id is required")
    return (await watcher.attachments.inspect(wanted)).id


def _find_network(watcher: AttachmentWatcher, container: AttachedContainer, wanted: str) -> str:
    """The engine's name of a swarm network that the container is connected to; "" if it is not."""
    known = watcher.attachments.client.find_network(wanted)
    # A short name of a network that this node does not have could pass for an id prefix.
    network_id = known.network_id if known and (known.name == wanted or len(wanted) > 3) else wanted
    for name in container.endpoints:
        request = container.requests.get(name)
        if parse_network_id(name) == network_id or (request is not None and request.network == wanted):
            return name
    return ""


def _can_publish(watcher: AttachmentWatcher, wanted: str) -> bool:
    network = watcher.attachments.client.find_network(wanted)
    if network is None or network.internal:
        return False
    return isinstance(network, Overlay) or network.driver == BRIDGE


async def _is_swarms(backend: Backend, name: str) -> bool:
    """Whether a network is not one of the engine's own. Only the leader can check that it exists."""
    if name in _ENGINES_OWN or name.startswith("container:"):
        return False
    found = await engine_network(backend, name)
    if found is None or found["Driver"] == DRIVER:
        return True
    # The engine also matches id prefixes, and a name such as "db" can be one.
    view = backend.network_view()
    return found["Name"] != name and view is not None and any(one.name == name for one in view.overlays)


def _read(document: Json, key: str, kind: Any) -> Any:
    try:
        return msgspec.convert(document.get(key), kind | None)
    except msgspec.ValidationError as err:
        raise HttpError(400, f"invalid {key}: {err}") from err


def _parse_endpoint(network: str, endpoint: Json | None, mode: str) -> EndpointRequest:
    """The endpoint may be copied from an inspect response, with the values that were assigned then."""
    endpoint = endpoint or {}
    settings = {key: value for key, kind in _SETTINGS.items() if (value := _read(endpoint, key, kind))}
    if endpoint.get("MacAddress") and not endpoint.get("IPAddress"):
        raise _unsupported(network, "--mac-address")
    ipv4, ipv6 = (_read(settings.get("IPAMConfig", {}), key, str) for key in ("IPv4Address", "IPv6Address"))
    try:
        if ipv6 and not (ipv4 and is_of(ipv6, ipv4)):
            raise _unsupported(network, "--ip6")
    except ValueError as err:
        raise HttpError(400, f"network {network}: invalid address: {err}") from err
    if options := {k: v for k, v in settings.pop("DriverOpts", {}).items() if not k.startswith("swarm.")}:
        settings["DriverOpts"] = options
    return EndpointRequest(network, settings, mode)


def _unsupported(network: str, option: str) -> HttpError:
    return HttpError(501, f"network {network}: {option} is not supported on a network of the swarm")


def _drop_legacy_dns(host: Json, view: NetworkView | None) -> Json:
    """Remove what earlier releases added to a container, in case this one is a copy of it."""
    if view is None or host.get("Dns") != [str(view.underlay.subnet(view.number)[1])]:
        return host
    mounts = [
        mount
        for mount in _read(host, "Mounts", list[Json]) or ()
        if mount.get("Target") != resolvconf.TARGET or f"/net/{RESOLV}/" not in str(mount.get("Source"))
    ]
    return {**host, "Dns": [], "Mounts": mounts}


async def _forward(backend: Backend, request: Request) -> Response:
    return _response(
        await backend.engine.forward(request.method, request.target, await request.body() or None)
    )


def _response(answer: Answer) -> Response:
    headers = tuple(
        (k.decode(), v.decode("latin-1")) for k, v in answer.headers if k.lower() not in HOP_HEADERS
    )
    return Response(answer.status, answer.body, headers)
