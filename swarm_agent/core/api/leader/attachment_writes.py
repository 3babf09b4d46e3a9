"""Puts containers that belong to no service on attachable networks, and takes them off."""

from __future__ import annotations

import asyncio
import ipaddress
import re
from collections import defaultdict
from collections.abc import Callable, Container

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import must_be_free, write_until
from swarm_agent.core.api.resolve import resolve_as_docker
from swarm_agent.core.control.scheduler.usage import bare
from swarm_agent.core.http.server import HttpError, Response, json_response
from swarm_agent.core.network.model.plan import is_ipv4
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import AttachContainer, DetachContainer, WantedNetwork
from swarm_agent.core.objects.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidSpec,
    PermissionDenied,
    Unavailable,
)
from swarm_agent.core.objects.spec import defaults, local_networks
from swarm_agent.core.objects.spec.specs import PortConfig
from swarm_agent.core.objects.stored.records import AttachedNetwork, Attachment, Network
from swarm_agent.core.store import Delete, Put, View
from swarm_agent.core.system import slowness

ALLOCATE_S = 10.0
# Stopped containers leave most addresses free, so that a released one is not reused at once.
STOPPED_SHARE = 0.25
STOPPED_PER_NODE = 256
_ID = re.compile(r"[A-Za-z0-9_-]{1,64}")


async def attach(backend: Leader, command: AttachContainer) -> Response:
    """Create or update an attachment. Responds with it once it has all its addresses."""
    id_ = command.attachment or backend.new_id()
    if not _ID.fullmatch(id_):
        raise InvalidSpec("invalid attachment id")
    found = await _allocate(backend, id_, command, exhausted=False)
    if found.refused_code == Cause.NO_FREE_ADDRESS:
        found = await _allocate(backend, id_, command, exhausted=True)
    if found.refused:
        await _write(backend, id_, lambda: _undo_refused(backend.store, id_))
        raise FailedPrecondition(
            f"container {command.container} gets no address: {found.refused}"
        ).with_cause(found.refused_code)
    return json_response(msgspec.to_builtins(found), 201)


async def _allocate(backend: Leader, id_: str, command: AttachContainer, *, exhausted: bool) -> Attachment:
    def decide() -> list[Put | Delete]:
        new = _merge(backend, id_, command)
        if new == backend.store.attachments.get(id_):
            return []
        return [*_reclaim(backend.store, new, exhausted=exhausted), Put(new, new.version)]

    await _write(backend, id_, decide)
    return await _settled(backend, id_)


async def _write(backend: Leader, id_: str, decide: Callable[[], list[Put | Delete]]) -> None:
    if decide():
        await write_until(backend, f"attachment/{id_}", decide)


def _merge(backend: Leader, id_: str, command: AttachContainer) -> Attachment:
    now = backend.store.attachments.get(id_)
    if now is None:
        if not command.networks:
            raise HttpError(404, f"attachment {id_} not found")
        must_be_free(backend.store, id_)
        now = Attachment(id=id_, node_id=command.node, name="", networks=())
    elif now.node_id != command.node:
        raise PermissionDenied(f"attachment {id_} belongs to another node")
    elif now.state != "running" and command.state == "running":
        _ports_are_free(backend, command.node, now.ports)
    parts = {part.network_id: part for part in now.networks if part.address or part.local}
    for wanted in command.networks:
        part = _attachable(backend, wanted)
        old = parts.get(part.network_id)
        if old is not None and old.address and part.requested in ("", bare(old.address)):
            part = msgspec.structs.replace(old, aliases=part.aliases)
        parts[part.network_id] = part
    return msgspec.structs.replace(
        now,
        name=command.container or now.name,
        networks=tuple(parts.values()),
        refused="",
        state=command.state,
    )


def _reclaim(view: View, new: Attachment, *, exhausted: bool) -> list[Put | Delete]:
    """Take from stopped containers the addresses that ``new`` needs, from the longest stopped first."""
    stopped = [one for one in view.attachments.all() if one.state == "reclaimable" and one.id != new.id]
    stopped.sort(key=lambda one: (one.version, one.id))
    lost: defaultdict[str, set[str]] = defaultdict(set)
    for part in new.networks:
        if part.address or part.local:
            continue
        holders = {bare(p.address): a for a in stopped for p in a.networks if p.network_id == part.network_id}
        if part.requested:
            chosen = [holders[part.requested]] if part.requested in holders else []
        else:
            subnets = resolve_as_docker(view, Network, part.network_id).subnets
            size = sum(ipaddress.ip_network(one.subnet).num_addresses for one in subnets)
            keep = 0 if exhausted else int(size * STOPPED_SHARE)
            chosen = list(holders.values())[: max(len(holders) - keep, 0)]
        for one in chosen:
            lost[one.id].add(part.network_id)
    if not new.node_address:
        for one in [one for one in stopped if one.node_id == new.node_id][:-STOPPED_PER_NODE]:
            lost[one.id].update(part.network_id for part in one.networks)
    return [_drop_networks(one, lost[one.id]) for one in stopped if one.id in lost]


def _undo_refused(view: View, id_: str) -> list[Put | Delete]:
    """The container keeps the networks that it already had."""
    now = view.attachments.get(id_)
    if now is None or not now.refused:
        return []
    refused = {p.network_id for p in now.networks if not (now.node_address and (p.address or p.local))}
    return [_drop_networks(msgspec.structs.replace(now, refused=""), refused)]


def release_networks(view: View, network_ids: Container[str]) -> list[Put | Delete]:
    """The writes that take stopped containers off networks. Commit them with the networks' removal."""
    attached = (a for a in view.attachments.all() if any(p.network_id in network_ids for p in a.networks))
    return [_drop_networks(one, network_ids) for one in attached]


def _drop_networks(attachment: Attachment, network_ids: Container[str]) -> Put | Delete:
    left = tuple(part for part in attachment.networks if part.network_id not in network_ids)
    if not left:
        return Delete("attachment", attachment.id, attachment.version)
    return Put(msgspec.structs.replace(attachment, networks=left), attachment.version)


async def detach(backend: Leader, command: DetachContainer) -> Response:
    """Not an error if it is gone already."""

    def decide() -> list[Put | Delete]:
        now = backend.store.attachments.get(command.attachment)
        if now is None or now.node_id != command.node:
            return []
        if not command.network:
            return [Delete("attachment", now.id, now.version)]
        return [_drop_networks(now, {command.network})]

    await _write(backend, command.attachment, decide)
    return Response(204)


def _attachable(backend: Leader, wanted: WantedNetwork) -> AttachedNetwork:
    network = resolve_as_docker(backend.store, Network, wanted.network)
    if not network.spec.attachable:
        raise PermissionDenied(f"network {network.spec.name} not manually attachable")
    if wanted.address and not is_ipv4(wanted.address):
        raise InvalidSpec(f"invalid address {wanted.address}", "IPAMConfig.IPv4Address")
    return AttachedNetwork(
        network_id=network.id,
        requested=wanted.address,
        aliases=wanted.aliases,
        local=local_networks.is_local(network.spec),
    )


def _ports_are_free(backend: Leader, node_id: str, ports: tuple[PortConfig, ...]) -> None:
    taken = {
        (defaults.protocol(port), port.published_port): f"container {other.name}"
        for other in backend.store.attachments.by("node", node_id)
        if other.state == "running"
        for port in other.ports
    }
    for port in ports:
        key = (defaults.protocol(port), port.published_port or 0)
        holder = taken.get(key) or next(
            (f"service {service.spec.name}" for service in backend.store.services.by("port", key)), ""
        )
        if holder:
            raise AlreadyExists(f"port {key[1]}/{key[0]} is already published by {holder}")


async def _settled(backend: Leader, id_: str) -> Attachment:
    """The attachment as soon as it has its addresses, or was refused."""
    done: asyncio.Future[Attachment] = asyncio.get_running_loop().create_future()

    def look(*_: object) -> None:
        row = backend.store.attachments.get(id_)
        if not done.done() and row is None:
            done.set_exception(HttpError(404, f"attachment {id_} was removed meanwhile"))
        elif not done.done() and row is not None and (row.refused or row.complete):
            done.set_result(row)

    unwatch = backend.store.watch(look, Attachment)
    try:
        look()
        async with slowness.timeout(ALLOCATE_S):
            return await done
    except TimeoutError as err:
        raise Unavailable(f"no address was allocated within {ALLOCATE_S:g} s") from err
    finally:
        unwatch()
