"""The containers of this host that belong to no service but are on the swarm's attachable networks.

The leader gives each its addresses and keeps them until this node reports that the container is gone. Which container has which is known by the address
on the node network that the engine keeps with the container; nothing else is stored here.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import msgspec

from swarm_agent.agent.engine_client import Engine, EngineError
from swarm_agent.network.host.engine_networks import BESIDE, GATEWAY
from swarm_agent.network.model.contract import (
    AttachRequest,
    ContainerNetwork,
    NetworkView,
    NodeNetwork,
)
from swarm_agent.network.model.gateway_networks import LEGACY, SHARED, find_endpoint
from swarm_agent.network.state_files import NOT_YET
from swarm_agent.objects.commands import AttachContainer, DetachContainer, WantedNetwork
from swarm_agent.objects.errors import UNDECODABLE, FailedPrecondition, SwarmError, Unavailable
from swarm_agent.objects.records import Attachment
from swarm_agent.objects.specs import PortConfig
from swarm_agent.rpc.messages import CommandReply

log = logging.getLogger(__name__)

READY_S = 15.0  # how long this node may take to set up the networks that the leader has just assigned
LOOK_EVERY_S = 10.0
AGAIN_S = 1.0
_LEGACY_FAILS_FROM = (1, 48)  # API version of Engine 28
_LEGACY_ERROR = "no default route"

Ask = Callable[[AttachContainer | DetachContainer], Awaitable[CommandReply]]
"""Has the leader carry out a command. Raises SwarmError if none can be asked."""


class LeaderRefused(SwarmError):
    """The leader refused; the status and the text are its own."""

    code = ""


class Attachments:
    def __init__(
        self,
        node_id: str,
        engine: Engine,
        network: NodeNetwork,
        ask: Ask,
        view: Callable[[], NetworkView | None],
    ) -> None:
        self._node_id = node_id
        self._engine = engine
        self._network = network
        self._ask = ask
        self._view = view
        self._beginning: set[str] = set()  # ids of attachments whose containers are being created
        self._missing: set[str] = set()  # ids of those without a container at the last look
        self._settled: set[str] = set()  # ids of stopped containers that need not be started
        self._poked = asyncio.Event()

    def known(self) -> dict[str, str]:
        """Ids of this host's attachments by address on the node network."""
        view = self._view()
        return {a.address: a.task_id for a in view.local if a.attached} if view is not None else {}

    def of(self, networks: Mapping[str, Any]) -> str:
        """The attachment of a container with these networks, as the engine shows them; "" if it has none."""
        return self.known().get(_configured(find_endpoint(networks)), "")

    async def attach(
        self,
        container: str,
        networks: tuple[WantedNetwork, ...],
        *,
        attachment: str = "",
        ports: tuple[PortConfig, ...] = (),
        servers: tuple[str, ...] = (),
        search: tuple[str, ...] = (),
        options: tuple[str, ...] = (),
        beside: bool = False,
    ) -> tuple[Attachment, ContainerNetwork]:
        """Addresses for a container, and the engine's settings for them. Call :meth:`created` when the engine knows it, :meth:`detach` if that failed.

        ``attachment``: the id of the one that the container has already; the rest is as in ``AttachRequest``.

        Raises:
            LeaderRefused: the leader's answer.
            Unavailable: no leader, or this node could not set up the networks.
        """
        if ports:
            await self._ports_are_free(ports)
        reply = await self._ask(AttachContainer(self._node_id, container, networks, attachment, ports))
        if reply.status >= 400:
            raise _refusal(reply)
        found = msgspec.json.decode(reply.body, type=Attachment)
        self._beginning.add(found.id)
        request = AttachRequest(
            task_id=found.id,
            node_address=found.node_address,
            overlays=tuple(
                (n.network_id, n.address.partition("/")[0], n.aliases) for n in found.networks if not n.local
            ),
            local=tuple((n.network_id, n.requested) for n in found.networks if n.local),
            servers=servers,
            search=search,
            dns_options=options,
            beside=beside,
        )
        try:
            return found, await self._ready(request)
        except BaseException:
            await asyncio.shield(self.detach(found.id))
            raise

    async def _ready(self, request: AttachRequest) -> ContainerNetwork:
        """Wait until this node was told of the attachment and has its networks."""
        deadline = asyncio.get_running_loop().time() + READY_S
        while True:
            try:
                return await self._network.attach(request)
            except FailedPrecondition as err:
                if asyncio.get_running_loop().time() > deadline:
                    raise Unavailable(f"this node could not set up the container's networks: {err}") from err
                await asyncio.sleep(0.05)

    async def _ports_are_free(self, ports: tuple[PortConfig, ...]) -> None:
        holders = await self._network.port_holders()
        for port in ports:
            holder = holders.get((port.protocol or "tcp", port.published_port or 0))
            if holder:
                raise Unavailable(
                    f"Bind for 0.0.0.0:{port.published_port} failed: port is already allocated ({holder})"
                )

    def created(self, attachment: str) -> None:
        """The engine knows the container: from now on it is looked for."""
        self._beginning.discard(attachment)

    async def detach(self, attachment: str, network: str = "") -> None:
        """Give back an address, or all if the container is gone."""
        self._beginning.discard(attachment)
        reply = await self._ask(DetachContainer(self._node_id, attachment, network))
        if reply.status >= 400:
            raise _refusal(reply)
        if not network:
            await self._network.detach(attachment)

    # --- containers that are gone ------------------------------------------------------------------------------------
    def poke(self) -> None:
        """A container of this host may be gone."""
        self._poked.set()

    async def run(self) -> None:
        """Report containers that are gone. Never returns."""
        pause = AGAIN_S
        while True:
            try:
                async with asyncio.timeout(pause):
                    await self._poked.wait()
                pause = AGAIN_S  # a container that has left its networks is not gone yet
            except TimeoutError:
                pause = LOOK_EVERY_S
            self._poked.clear()
            try:
                await self.look()
            except (SwarmError, OSError) as err:
                log.info("cannot reconcile containers on the swarm's networks, trying again: %s", err)
                pause = AGAIN_S
            if self._missing or self._view() is None:
                pause = AGAIN_S

    async def look(self) -> None:
        """Give back what no container has at two looks in a row: one may just have been created."""
        known = self.known()
        if not known:
            self._missing.clear()
            return
        filters = json.dumps({"network": [SHARED, LEGACY]})
        listed: list[dict[str, Any]] | None = await self._engine.call(
            "GET", "/containers/json", query={"all": "1", "filters": filters}
        )
        used = {_configured(find_endpoint(c["NetworkSettings"]["Networks"])) for c in listed or ()}
        errors = []
        for container in listed or ():
            if container["State"] not in ("created", "exited"):
                continue
            try:
                if LEGACY in container["NetworkSettings"]["Networks"]:
                    await self._migrate(container["Id"])
                if container["Id"] not in self._settled:
                    await self._start_late(container["Id"])
            except EngineError as err:  # one container must not keep the others from starting
                errors.append(err)
        missing = {id_ for address, id_ in known.items() if address not in used} - self._beginning
        gone, self._missing = missing & self._missing, missing
        for id_ in sorted(gone):
            await self.detach(id_)
            self._missing.discard(id_)
        if errors:
            raise errors[0]

    async def _migrate(self, container: str) -> None:
        """Move a stopped container off the legacy gateway network if this engine cannot start it there."""
        version = (await self._engine.call("GET", "/version"))["ApiVersion"]
        if tuple(map(int, version.split("."))) < _LEGACY_FAILS_FROM:
            return
        found = await self._engine.call("GET", f"/containers/{container}/json")
        networks = found["NetworkSettings"]["Networks"]
        options = networks.get(LEGACY, {}).get("DriverOpts") or {}
        if LEGACY not in networks or BESIDE in options:  # its default route is elsewhere
            return
        # Connect first: the address is all that ties a container to its attachment.
        if SHARED not in networks:
            endpoint = {
                "IPAMConfig": networks[LEGACY]["IPAMConfig"],
                "DriverOpts": {**options, GATEWAY: "last"},
            }
            body = {"Container": container, "EndpointConfig": endpoint}
            await self._engine.call("POST", f"/networks/{SHARED}/connect", body=body)
        await self._engine.call(
            "POST", f"/networks/{LEGACY}/disconnect", body={"Container": container, "Force": True}
        )
        self._settled.discard(container)
        log.info("moved container %s from network %s to %s", found["Name"].lstrip("/"), LEGACY, SHARED)

    async def _start_late(self, container: str) -> None:
        """Start a container that the engine should have started with the host, when its networks were not there yet."""
        found = await self._engine.call("GET", f"/containers/{container}/json")
        policy = (found["HostConfig"].get("RestartPolicy") or {}).get("Name")
        error = found["State"]["Error"]
        if policy in ("always", "unless-stopped") and (NOT_YET in error or _LEGACY_ERROR in error):
            await self._engine.call("POST", f"/containers/{container}/start")
            log.info("started container %s, whose networks are ready now", found["Name"].lstrip("/"))
        self._settled.add(container)


def _configured(endpoint: Mapping[str, Any] | None) -> str:
    """The address that a container was given on a network; it keeps it while it is stopped."""
    return ((endpoint or {}).get("IPAMConfig") or {}).get("IPv4Address") or ""


def _refusal(reply: CommandReply) -> LeaderRefused:
    try:
        text = str(msgspec.json.decode(reply.body)["message"])
    except (*UNDECODABLE, KeyError, TypeError):
        text = reply.body.decode(errors="replace")
    refused = LeaderRefused(text)
    # docker run takes "not found" for an image that it has to pull
    refused.http_status = 400 if reply.status == 404 else reply.status
    return refused
