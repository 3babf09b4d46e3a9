"""``/swarm-agent/volumes``: the named volumes of all nodes, and the choice between their copies."""

from __future__ import annotations

import asyncio
import contextlib

import msgspec

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.commands import QueryVolumes, SelectVolumeCopy
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.rpc.messages import Order
from swarm_agent.data.api.volume_views import LiveVolumes, SwarmVolumeView, list_volumes

LEADER_TIMEOUT_S = 8.0


class AcceptVolumeRequest(Spec, frozen=True, kw_only=True, forbid_unknown_fields=True):
    service: str | None = None
    slot: int | None = None


class UseVolumeRequest(AcceptVolumeRequest, frozen=True, kw_only=True):
    node: str | None = None
    allow_empty: bool | None = None


async def load_volumes(backend: Reader, name: str = "", *, sizes: bool = False) -> list[SwarmVolumeView]:
    """With progress and sizes if the leader responds. ``name``: measure only this volume."""
    store, live = backend.store, LiveVolumes()
    wanted = sizes or any(volume.operation or volume.verification for volume in store.volumes.all())
    if wanted and not backend.leaderless_s():
        with contextlib.suppress(SwarmError, TimeoutError):
            async with asyncio.timeout(LEADER_TIMEOUT_S):
                reply = await backend.ask_leader(Order(QueryVolumes(name, sizes), ""))
            if reply.status == 200:
                live = msgspec.json.decode(reply.body, type=LiveVolumes)
    return list_volumes(store, live, backend.now())


async def list_(backend: Reader, request: Request) -> Response:
    """With ``node``, only volumes that have a copy on that node."""
    found = await load_volumes(backend, sizes=flag(request, "size"))
    if "node" in request.query:
        node = resolve(backend.store, Node, request.query["node"])
        found = [volume for volume in found if any(copy.node_id == node.id for copy in volume.copies)]
    return json_response(msgspec.to_builtins(found))


async def inspect(backend: Reader, request: Request, wanted: str) -> Response:
    for volume in await load_volumes(backend, wanted, sizes=flag(request, "size")):
        if volume.name == wanted:
            return json_response(msgspec.to_builtins(volume))
    raise HttpError(404, f"volume {wanted} not found")


async def parse_use(_backend: Reader, request: Request, wanted: str) -> SelectVolumeCopy:
    body = normalise(parse_json(await request.body()), UseVolumeRequest)
    if not body.node:
        raise HttpError(400, "the field Node is required: name the node whose copy to use")
    return SelectVolumeCopy(wanted, body.service or "", body.slot, body.node, bool(body.allow_empty))


async def parse_accept(_backend: Reader, request: Request, wanted: str) -> SelectVolumeCopy:
    body = normalise(parse_json(await request.body() or b"{}"), AcceptVolumeRequest)
    return SelectVolumeCopy(wanted, body.service or "", body.slot)
