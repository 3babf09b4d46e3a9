"""Keeps the attachment of a container outside services in step with the container.

The engine's container is the source of truth. API calls come here before or after the engine acts;
``attachment_watcher`` covers everything else. See "Containers outside services" in docs/design/network.md.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import weakref
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from urllib.parse import quote

import msgspec

from swarm_agent.core.agent.attached.attached_container import (
    AttachedContainer,
    EndpointRequest,
    build_dns_endpoint,
    build_endpoint,
    mark_exempt,
    read_address,
)
from swarm_agent.core.agent.attached.attachment_client import AttachmentClient, LeaderRefused
from swarm_agent.core.agent.attached.saved_endpoints import SavedEndpoints
from swarm_agent.core.agent.engine.engine_client import Engine, EngineError
from swarm_agent.core.network.host.engine_networks import late, name_of, parse_network_id
from swarm_agent.core.network.model.contract import AttachRequest, NodeNetwork, Overlay
from swarm_agent.core.network.model.gateway_networks import SHARED, is_gateway
from swarm_agent.core.objects.commands import WantedNetwork
from swarm_agent.core.objects.errors import SwarmError, Unavailable
from swarm_agent.core.objects.ipv6 import ipv6_on
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.local_networks import id_in, name_in_engine
from swarm_agent.core.objects.stored.records import Attachment, ipv6_subnets
from swarm_agent.core.system import slowness
from swarm_agent.core.system.waiting import await_shielded

log = logging.getLogger(__name__)

REPORT_TIMEOUT_S = 5.0
ENGINE_28 = (1, 48)  # its API version


@contextlib.asynccontextmanager
async def tolerate_failure(timeout_s: float | None = None) -> AsyncIterator[None]:
    """For updates that the watcher repeats: containers must stop and restart without a leader."""
    try:
        async with slowness.timeout(timeout_s or REPORT_TIMEOUT_S):
            yield
    except (SwarmError, OSError) as err:
        log.info("cannot update a container's attachment now: %s", str(err) or "timeout")


class Attachments:
    """Methods that take an ``AttachedContainer`` expect one from :meth:`lock`."""

    def __init__(
        self, client: AttachmentClient, engine: Engine, network: NodeNetwork, saved: SavedEndpoints
    ) -> None:
        self.client = client
        self.saved = saved
        self.pending: set[str] = set()  # attachments that the engine may not show yet
        self._engine = engine
        self._network = network
        self._data_root = ""
        self._locks: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()

    async def inspect(self, wanted: str) -> AttachedContainer:
        shown = await self._engine.call("GET", f"/containers/{quote(wanted, safe='')}/json")
        return AttachedContainer(shown, self.client.by_node_address, self.saved.find_lost(shown))

    async def _inspect_and_repair(self, container_id: str) -> AttachedContainer:
        """Connect the endpoints that a failed start has removed, and save the present ones."""
        container = await self.inspect(container_id)
        for name, endpoint in container.lost.items():
            try:
                await self.add_endpoint(container.id, name, endpoint)
            except EngineError as err:
                if "marked for removal" not in str(err):  # as after a failed `docker run --rm`
                    raise
                return container
            log.info("reconnected container %s to %s after its failed start", container.name, name)
        if container.lost:
            container = await self.inspect(container_id)
        await self.saved.save(container)
        return container

    @contextlib.asynccontextmanager
    async def lock(self, container_id: str) -> AsyncIterator[AttachedContainer]:
        """Yields the container's current state, and excludes other changes of its attachment."""
        async with self._locks.setdefault(container_id, asyncio.Lock()):
            container = await self._inspect_and_repair(container_id)
            with self._protect(container.attachment):
                yield container

    def is_locked(self, container_id: str) -> bool:
        lock = self._locks.get(container_id)
        return lock is not None and lock.locked()

    @contextlib.contextmanager
    def _protect(self, id_: str) -> Iterator[None]:
        added = {id_} - self.pending
        self.pending |= added
        try:
            yield
        finally:
            self.pending -= added

    # --- create, connect, disconnect

    @contextlib.asynccontextmanager
    async def create(
        self,
        id_: str,
        name: str,
        requests: Sequence[EndpointRequest],
        *,
        like_task: bool = False,
        exempt: bool = False,
    ) -> AsyncIterator[tuple[dict[str, Json], Json]]:
        """Yields a new container's endpoints by the engine's network names, and additions to ``HostConfig``.

        ``exempt``: from the source guard.
        """
        wanted = [WantedNetwork(one.network, one.address, one.aliases) for one in requests]
        with self._protect(id_):
            try:
                record = await self._reserve(id_, name, wanted)
                if like_task:
                    task = await self._network.attach(
                        msgspec.structs.replace(_describe(record), net_admin=exempt)
                    )
                    dns = {"Dns": task.dns, "DnsOptions": task.dns_options}
                    yield {**(task.first or {}), **dict(task.connect)}, dns
                else:
                    yield await self._build_endpoints(record, requests, exempt=exempt), {}
            except SwarmError:
                async with tolerate_failure():
                    await self.release(id_)
                raise

    async def connect(self, container: AttachedContainer, request: EndpointRequest, new_id: str) -> None:
        id_ = container.attachment or new_id
        wanted = [container.describe(request, request.network)]
        with self._protect(id_):
            try:
                if container.running:
                    record = await self.client.update(id_, container.name, "running", wanted)
                else:
                    record = await self._reserve(id_, container.name, wanted)
                endpoints = await self._build_endpoints(
                    record, [request], container.on_node_network, exempt=container.is_exempt
                )
                await self._configure(container, endpoints)
            finally:
                await self.report(container.id, id_)

    async def disconnect(self, container: AttachedContainer, name: str, *, force: bool) -> None:
        """``name``: the engine's name of the network."""
        others = [one for one in container.endpoints if one != name and parse_network_id(one)]
        await self.remove_endpoint(container.id, name, force=force)
        needed = bool(others) if container.legacy else container.on_node_network or any(map(id_in, others))
        for gateway in () if needed else filter(is_gateway, container.endpoints):
            await self.remove_endpoint(container.id, gateway, force=force)
        await self.report(container.id, container.attachment)

    async def _reserve(self, id_: str, name: str, wanted: Sequence[WantedNetwork]) -> Attachment:
        """Addresses for a container that is not running. A fixed one has to be free only at its start."""
        try:
            return await self.client.update(id_, name, "stopped", wanted)
        except LeaderRefused as err:
            if not err.address_in_use:
                raise
        # Any address brings the network to this node. ``sync`` releases it again.
        anywhere = [msgspec.structs.replace(one, address="") for one in wanted]
        return await self.client.update(id_, name, "stopped", anywhere)

    # --- start, stop, remove

    async def prepare_start(self, container: AttachedContainer) -> None:
        """Publish the container's names, and replace the addresses that it lost while it was stopped."""
        record = None
        reserved = not container.network_ids - self._list_reserved(container)
        try:
            async with slowness.timeout(REPORT_TIMEOUT_S) if reserved else contextlib.nullcontext():
                record = await self._claim(container)
        except (SwarmError, OSError) as err:
            if not reserved or isinstance(err, LeaderRefused):
                raise
            log.info("starting container %s with its reserved addresses, without a leader", container.name)
        if record is not None and not container.running:
            await self._check_ports(record)
            await await_shielded(self._reconfigure(container, record))
            await self._refresh_network_ids(await self.inspect(container.id))

    async def sync(self, container: AttachedContainer) -> bool:
        """Make the leader's record match the container. Returns False if the swarm cannot store its state."""
        id_, reserved = container.attachment, self._list_reserved(container)
        for network_id in sorted(self.client.held.get(id_, {}).keys() - reserved):
            await self.client.release(id_, network_id)
        if container.running:
            record = await self._claim(container)
            if container.network_ids - self._list_reserved(container):
                await await_shielded(self._reconfigure(container, record))
        elif reserved:
            return (await self.client.update(id_, container.name, container.state)).state == container.state
        return True

    async def report(self, container_id: str, id_: str) -> None:
        """Update attachment ``id_`` after the engine has acted. Failures are left to the watcher."""
        async with tolerate_failure():
            container = None
            try:
                container = await self._inspect_and_repair(container_id)
            except EngineError as err:
                if err.status != 404:
                    raise
            if container is not None and container.attachment == id_:
                await self.sync(container)
            else:
                await self.release(id_)

    async def lock_and_report(self, container_id: str, id_: str) -> None:
        async with tolerate_failure(), self._locks.setdefault(container_id, asyncio.Lock()):
            await self.report(container_id, id_)

    async def release(self, id_: str) -> None:
        await self.client.release(id_)
        await self._network.detach(id_)

    def _list_reserved(self, container: AttachedContainer) -> set[str]:
        """Ids of the networks on which the attachment has the container's configured address."""
        held, found = self.client.held.get(container.attachment, {}), set()
        for name, endpoint in container.endpoints.items():
            network_id = parse_network_id(name)
            if network_id in held:
                known = held[network_id]
                if known is None or id_in(name) or known.address == read_address(endpoint):
                    found.add(network_id)
        return found

    async def _claim(self, container: AttachedContainer) -> Attachment:
        def describe(*, keep: bool) -> list[WantedNetwork]:
            return [
                container.describe(one, one.network, container.endpoints[name]["IPAddress"] if keep else "")
                for name, one in container.locate_requests().items()
            ]

        id_, name = container.attachment, container.name
        if container.running:
            try:
                return await self.client.update(id_, name, "running", describe(keep=True))
            except LeaderRefused as err:
                if not err.address_in_use:
                    raise
                log.warning("container %s has lost its address and needs another: %s", name, err)
        return await self.client.update(id_, name, "running", describe(keep=False))

    async def _check_ports(self, record: Attachment) -> None:
        """The swarm publishes a legacy container's ports, so the engine would not notice a conflict."""
        holders = await self._network.port_holders() if record.ports else {}
        for port in record.ports:
            if holder := holders.get((port.protocol or "tcp", port.published_port or 0)):
                raise Unavailable(
                    f"Bind for 0.0.0.0:{port.published_port} failed: port is already allocated ({holder})"
                )

    # --- the engine's endpoints

    async def _build_endpoints(
        self,
        record: Attachment,
        requests: Sequence[EndpointRequest],
        on_node_network: bool = False,
        *,
        exempt: bool | None,
    ) -> dict[str, Json]:
        """Create the engine's networks, and return the settings of the requested endpoints."""
        addresses = {part.network_id: part.address.partition("/")[0] for part in record.networks}
        await self._network.prepare(msgspec.structs.replace(_describe(record), node_address=None))
        self._data_root = self._data_root or (await self._engine.call("GET", "/info"))["DockerRootDir"]
        endpoints = {}
        for request in requests:
            network = self.client.find_network(request.network)
            if network is None or network.network_id not in addresses:
                raise Unavailable(f"network {request.network} has since been removed from this node")
            ipam = {}
            if isinstance(network, Overlay):
                name = name_of(network.network_id)
                ipam["IPv4Address"] = request.address or addresses[network.network_id]
                if subnets6 := ipv6_subnets(network.subnets):
                    ipam["IPv6Address"] = ipv6_on(subnets6, ipam["IPv4Address"])
            else:
                name = name_in_engine(network.name, network.network_id)
            named = msgspec.structs.replace(request, network=network.name)
            egress = isinstance(network, Overlay) and not network.internal and not on_node_network
            endpoints[name] = build_endpoint(named, record.id, ipam, self._data_root, egress=egress)
        if any(part.local for part in record.networks) and not on_node_network:
            endpoints[SHARED] = build_dns_endpoint(record.id, record.node_address)
        return {name: mark_exempt(endpoint, exempt=exempt) for name, endpoint in endpoints.items()}

    async def _reconfigure(self, container: AttachedContainer, record: Attachment) -> None:
        requests = list(container.locate_requests().values())
        endpoints = await self._build_endpoints(
            record, requests, container.on_node_network, exempt=container.is_exempt
        )
        await self._configure(container, endpoints)
        for name in container.requests.keys() - endpoints.keys():
            await self.remove_endpoint(container.id, name)

    async def _configure(self, container: AttachedContainer, endpoints: Mapping[str, Json]) -> None:
        reuses_names = container.running and (await self._engine.versions()).newest < ENGINE_28
        for name, endpoint in endpoints.items():
            if name in container.endpoints:
                if read_address(container.endpoints[name]) == read_address(endpoint):
                    continue
                await self.remove_endpoint(container.id, name)
            await self.add_endpoint(container.id, name, late(name, endpoint) if reuses_names else endpoint)

    async def _refresh_network_ids(self, container: AttachedContainer) -> None:
        """A stopped container refers to the engine's networks by ids, which change when we recreate them."""
        for name, endpoint in container.endpoints.items():
            if endpoint.get("NetworkID") and (name == SHARED or parse_network_id(name)):
                current = await self._engine.call("GET", f"/networks/{name}")
                if current["Id"] != endpoint["NetworkID"]:
                    await self.add_endpoint(container.id, name, {**endpoint, "NetworkID": ""})

    async def add_endpoint(self, container_id: str, name: str, endpoint: Json) -> None:
        body = {"Container": container_id, "EndpointConfig": endpoint}
        await self._engine.call("POST", f"/networks/{name}/connect", body=body)

    async def remove_endpoint(self, container_id: str, name: str, *, force: bool = True) -> None:
        await self.saved.drop_endpoint(container_id, name)
        body = {"Container": container_id, "Force": force}
        await self._engine.call("POST", f"/networks/{name}/disconnect", body=body)


def _describe(record: Attachment) -> AttachRequest:
    overlays = tuple((p.network_id, p.address.partition("/")[0], ()) for p in record.networks if not p.local)
    local = tuple((p.network_id, p.requested) for p in record.networks if p.local)
    return AttachRequest(record.id, record.node_address, overlays, local=local)
