"""``/swarm``: the cluster itself and this node's membership in it."""

from __future__ import annotations

import ipaddress
import logging

import msgspec

from swarm_agent.core.api import versions, views
from swarm_agent.core.api.backend import Backend, Reader
from swarm_agent.core.api.query import flag, version_of
from swarm_agent.core.api.resolve import the_cluster
from swarm_agent.core.ca.unlock import new_unlock_key, parse_unlock_key, shown
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import UpdateSwarm
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels import encryption
from swarm_agent.core.objects.spec import validate, without_effect
from swarm_agent.core.objects.spec.defaults import cluster_defaults
from swarm_agent.core.objects.spec.normalise import normalise, parse_json
from swarm_agent.core.objects.spec.specs import (
    ClusterSpec,
    EncryptionConfig,
    InitRequest,
    JoinRequest,
    UnlockRequest,
    merged,
)
from swarm_agent.core.objects.stored.records import Cluster, UnlockKey
from swarm_agent.core.objects.underlay import DEFAULT_ADDR_POOL, HOST_PREFIX, NARROWEST, VXLAN_PORT, WIDEST
from swarm_agent.core.store import Delete, Put

log = logging.getLogger(__name__)

ALREADY = (
    'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.'
)
NOT_PART = "This node is not part of a swarm"
NOT_LOCKED = "swarm is not locked"


async def init(backend: Backend, request: Request) -> Response:
    body = versions.init_of(normalise(parse_json(await request.body()), InitRequest), request.api_version)
    validate.cluster(body.spec or ClusterSpec())
    for warning in without_effect.in_cluster(body.spec or ClusterSpec()):
        log.warning(warning)  # the response has no place for it
    if body.availability and body.availability not in ("active", "pause", "drain"):
        raise HttpError(400, f'invalid Availability: "{body.availability}"')
    given = (body.spec or ClusterSpec()).ca_config
    if body.force_new_cluster and (given.signing_ca_cert or given.signing_ca_key):
        raise HttpError(
            400, "an existing swarm keeps its root CA: to change it afterwards, run docker swarm ca --rotate"
        )
    if body.force_new_cluster and backend.state == "active":
        _must_stay(backend.store.cluster if backend.is_manager else None, body)
        node_id = await backend.host.force_new_cluster(body)
        await _declare(backend, node_id, body)
        return json_response(node_id)
    if backend.state != "inactive":
        raise HttpError(503, ALREADY)
    _check_ranges(body)
    return json_response(await backend.host.init(body))


def _must_stay(now: Cluster | None, body: InitRequest) -> None:
    """Refuse options of ``--force-new-cluster`` that only a new swarm can choose."""
    if now is None:
        return
    for option, given, present in (
        ("--default-addr-pool", tuple(body.default_addr_pool or ()), now.default_addr_pool),
        ("--data-path-port", body.data_path_port, now.underlay.vxlan_port),
        ("NodeNetwork", body.node_network, now.underlay.node_network),
        # the docker command sends its default, 24, with every init, so it may not have been chosen
        (
            "--default-addr-pool-mask-length",
            0 if body.subnet_size == 24 else body.subnet_size,
            now.subnet_size,
        ),
    ):
        if given and given != present:
            raise FailedPrecondition(
                f"{option} can only be chosen for a new swarm, and this swarm already has its networks. "
                f"Nothing was changed. Run the command again without {option}"
            )


async def _declare(backend: Backend, node_id: str, body: InitRequest) -> None:
    """Apply the other settings of an init with ``--force-new-cluster``. As with Docker, settings that are not stated stay as they are."""

    from swarm_agent.core.api.leader.writes import write_until  # noqa: PLC0415

    def decide() -> list[Put | Delete]:
        now = the_cluster(backend.store)
        spec = cluster_defaults(merged(now.spec, body.spec or ClusterSpec()))
        unlock = now.unlock
        if body.auto_lock_managers or spec.encryption_config.auto_lock_managers:
            spec = msgspec.structs.replace(spec, encryption_config=EncryptionConfig(auto_lock_managers=True))
            if not unlock.key:
                unlock = UnlockKey(key=new_unlock_key(backend.certificates.bits), version=unlock.version + 1)
        writes: list[Put | Delete] = []
        if (spec, unlock) != (now.spec, now.unlock):
            changed = encryption.replace_spec(now, spec, backend.store.nodes.all())
            writes.append(Put(msgspec.structs.replace(changed, unlock=unlock), now.version))
        node = backend.store.nodes.get(node_id)
        if body.availability and node is not None and node.spec.availability != body.availability:
            wanted = msgspec.structs.replace(node.spec, availability=body.availability)
            writes.append(Put(msgspec.structs.replace(node, spec=wanted), node.version))
        return writes

    if decide():
        await write_until(backend, "cluster", decide)


def _check_ranges(body: InitRequest) -> None:
    size = body.subnet_size or 24
    if not 1 <= size <= 29:
        raise HttpError(400, f"subnet size is out of range: {size}")
    port = body.data_path_port or VXLAN_PORT
    if port != VXLAN_PORT and not 1024 <= port <= 49151:
        raise HttpError(400, f"Datapath port number is not in valid range (1024-49151) : {port}")
    nodes = _network(body.node_network) if body.node_network else None
    if nodes is not None and (
        nodes.is_loopback or nodes.is_link_local or nodes.is_multicast or nodes.is_reserved
    ):
        raise HttpError(
            400,
            f"NodeNetwork {nodes} cannot be used for hosts: choose a private range, such as 10.240.0.0/12",
        )
    if nodes is not None and not WIDEST <= nodes.prefixlen <= NARROWEST:
        raise HttpError(
            400,
            f"NodeNetwork {nodes} must have a prefix length of {WIDEST} to {NARROWEST}: each host takes a /{HOST_PREFIX} of it",
        )
    for text in body.default_addr_pool or DEFAULT_ADDR_POOL:
        pool = _network(text)
        if pool.prefixlen > size:
            raise HttpError(400, f'invalid CIDR: "{text}". Subnet size is too small for pool: {size}')
        if nodes is not None and nodes.supernet_of(pool):
            raise HttpError(
                400, f"address pool {pool} lies in NodeNetwork {nodes}, which leaves no subnet for networks"
            )


def _network(text: str) -> ipaddress.IPv4Network:
    try:
        return ipaddress.IPv4Network(text)
    except ValueError as err:
        raise HttpError(400, f"invalid CIDR: {text!r}. {err}") from err


async def join(backend: Backend, request: Request) -> Response:
    body = normalise(parse_json(await request.body()), JoinRequest)
    if backend.state != "inactive":
        raise HttpError(503, ALREADY)
    if not body.remote_addrs:
        raise HttpError(400, "at least 1 RemoteAddr is required to join")
    if body.availability and body.availability not in ("active", "pause", "drain"):
        raise HttpError(400, f'invalid Availability: "{body.availability}"')
    warnings = await backend.host.join(body)
    return json_response({"Warnings": warnings}) if warnings else Response()


async def leave(backend: Backend, request: Request) -> Response:
    if backend.state == "inactive":
        raise HttpError(503, NOT_PART)
    await backend.host.leave(force=flag(request, "force"))
    return Response()


async def unlock(backend: Backend, request: Request) -> Response:
    body = normalise(parse_json(await request.body()), UnlockRequest)
    if backend.state == "inactive":
        raise HttpError(503, NOT_PART)
    if backend.state != "locked":
        raise HttpError(409, NOT_LOCKED)
    await backend.host.unlock(parse_unlock_key(body.unlock_key or ""))
    return Response()


# --- managers ------------------------------------------------------------------------------------------------------------
async def inspect(backend: Reader, request: Request) -> Response:
    show = views.cluster if flag(request, "noTokens") else views.swarm
    return json_response(show(the_cluster(backend.store)))


async def inspect_encryption(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    cluster = the_cluster(backend.store)
    if encryption.of_all(cluster):
        return json_response({"State": "on", "Reason": ""})
    if encryption.is_opted_out(cluster.spec):
        return json_response({"State": "off", "Reason": ""})
    reason = encryption.find_obstacle(list(backend.store.nodes.all()))
    return json_response({"State": "pending", "Reason": reason or "waiting for the leader to switch"})


async def unlock_key(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    return json_response({"UnlockKey": shown(the_cluster(backend.store).unlock.key)})


async def parse_update(backend: Reader, request: Request) -> UpdateSwarm:  # noqa: ARG001
    return UpdateSwarm(
        version_of(request, "swarm"),
        normalise(parse_json(await request.body()), ClusterSpec),
        rotate_worker_token=flag(request, "rotateWorkerToken"),
        rotate_manager_token=flag(request, "rotateManagerToken"),
        rotate_unlock_key=flag(request, "rotateManagerUnlockKey"),
    )
