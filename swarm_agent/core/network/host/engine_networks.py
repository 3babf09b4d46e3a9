"""Our networks in the engine: one local network of driver ``swarm`` per overlay, the gateway networks, and the engine's part of each local network.

Owns creating and removing them through the engine's HTTP API, and the network settings of a task's ``docker create``. Containers belong to
``agent``, packets to ``links``. The engine is not given aliases: it would resolve them itself, and only to its local containers, before asking
our DNS server.
"""

from __future__ import annotations

import asyncio
import ipaddress
import json
import logging
import re
import shlex
import urllib.parse
from collections.abc import Mapping
from typing import Any, NamedTuple, Protocol

from swarm_agent.core.network.model import gateway_networks
from swarm_agent.core.network.model.contract import (
    NODE_NETWORK_ID,
    AttachRequest,
    ContainerNetwork,
    LocalNetwork,
)
from swarm_agent.core.network.model.plan import Plan
from swarm_agent.core.network.state_files import EngineEntry, EngineNetworkEntry, StateFiles
from swarm_agent.core.objects.errors import SwarmError, Unavailable, UserError
from swarm_agent.core.objects.ipv6 import Subnets6, ipv6_on
from swarm_agent.core.objects.spec import local_networks
from swarm_agent.core.system import slowness

log = logging.getLogger(__name__)

DRIVER = "swarm"
OPTION = "swarm.network"
BESIDE = "swarm.beside"
"""Option of an endpoint on the node network: the container has its default route elsewhere. Its value is unused."""
INTERFACE = "swarm.interface"
"""Option of an endpoint: what its interface's name in the container begins with; "eth" if unset."""
GATEWAY = "swarm.gateway"
"""Option of an endpoint on the node network: "only", or "last" if the container has other networks.
On an overlay, "engine": the engine adds its gateway bridge unless another network has a gateway."""
ATTACHMENT = "swarm.attachment"
"""Option of an endpoint of a container outside services: the id of its attachment."""
ALIASES = "swarm.aliases"
LINKS = "swarm.links"
CONTAINERS = "swarm.containers"
"""Further options of such an endpoint; see ``EndpointEntry``."""
EXEMPT = "swarm.exempt"
"""Option of an endpoint: "true" or "false", whether the source guard exempts its container."""

USUAL_BRIDGES = ("docker0", "docker_gwbridge")
_PATIENCE_S = 10.0  # for a call
_PREFIX = "swarm-"
_OVERLAY_NAME = re.compile(_PREFIX + "([0-9a-z]{25})")


class EngineApi(Protocol):
    """The local engine's API. Returns the status (below 400 is success) and the decoded JSON, None if the answer is empty."""

    async def request(self, method: str, path: str, body: Any = None) -> tuple[int, Any]: ...


class Subnet(NamedTuple):
    subnet: str
    gateway: str


class EngineRefused(Unavailable):
    """The engine refused a call about its networks. The text contains its message."""


class CannotMake(UserError):
    """This host cannot have the local network as it is set up. Trying again does not help; another host may be able to."""

    code = ""


def name_of(network_id: str) -> str:
    """The engine's name of a network. A private or legacy gateway network has its name as its id."""
    if network_id == NODE_NETWORK_ID:
        return gateway_networks.SHARED
    return network_id if gateway_networks.is_gateway(network_id) else _PREFIX + network_id


def parse_network_id(name: str) -> str:
    """The id of the overlay or local network that has this name in the engine; "" for other networks."""
    overlay = _OVERLAY_NAME.fullmatch(name)
    return overlay[1] if overlay else local_networks.id_in(name)


def _choose_gateway(req: AttachRequest) -> str:
    return gateway_networks.private_name(req.task_id) if req.hostname else NODE_NETWORK_ID


def _find_link(network_id: str) -> str:
    """The id of the network that netd connects an engine network's containers to."""
    return NODE_NETWORK_ID if gateway_networks.is_gateway(network_id) else network_id


class EngineNetworks:
    """Creates and removes networks in the engine, one call at a time for each network."""

    def __init__(self, engine: EngineApi, journal: StateFiles) -> None:
        self._engine = engine
        self._journal = journal
        self._locks: dict[str, asyncio.Lock] = {}
        self.bridges = frozenset(USUAL_BRIDGES)  # of the engine's own networks, as last listed
        self._settings_stale = self._networks_stale = True
        self._wanted: Plan | None = None
        self._known: set[str] = set()  # ids of networks of ours that the engine may have
        self._local: dict[str, str] = {}  # names of the local networks in the engine, by network id

    async def prepare(self, req: AttachRequest, current: Plan) -> dict[str, str]:
        """Ensure that the engine has a container's networks. Returns ``local`` for ``container_network``."""
        wanted: dict[str, tuple[Subnet, ...]] = {}
        if (req.node_address is not None or req.overlays or req.local) and current.node is not None:
            # The shared one in any case: clients see it as docker_gwbridge.
            subnet = Subnet(str(current.node.subnet), current.node.gateway)
            wanted = dict.fromkeys((NODE_NETWORK_ID, _choose_gateway(req)), (subnet,))
        for network_id, _, _ in req.overlays:
            overlay = current.overlays[network_id]
            subnets = [Subnet(one.subnet, one.gateway) for one in overlay.subnets]
            subnets += [Subnet(one.subnet6, one.gateway6) for one in overlay.subnets if one.subnet6]
            wanted[network_id] = tuple(dict.fromkeys(subnets))
        await self._make_all(wanted)
        local = {}
        for network_id, address in req.local:
            known = current.local_networks.get(network_id)  # none: the engine's own bridge
            local[await self.make_local(known) if known is not None else network_id] = address
        return local

    async def _make_all(self, wanted: Mapping[str, tuple[Subnet, ...]]) -> None:
        """Like ``make`` for each. One list finds those that exist, whereas inspecting a network reads all its containers."""
        # One that is being removed may still be listed.
        settled = {id_ for id_ in wanted if id_ not in self._locks or not self._locks[id_].locked()}
        listed = await self._list(name=sorted(f"^{name_of(id_)}$" for id_ in settled)) if settled else []
        by_name = {network["Name"]: network for network in listed}
        for network_id, subnets in wanted.items():
            found = by_name.get(name_of(network_id))
            if network_id in settled and found is not None and _fits(found, subnets):
                self._record(found["Id"], network_id)
            else:
                await self.make(network_id, *subnets)
            self._known.add(network_id)

    async def fetch_bridge_gateway(self) -> tuple[str, ...]:
        """The host's addresses on the engine's default bridge; none if that is disabled."""
        status, answer = await self._engine.request("GET", "/networks/bridge")
        if status == 404:
            return ()
        if status >= 400:
            raise EngineRefused(f"the engine cannot inspect network bridge: {_words(answer)}")
        # After its first start, an engine shows the subnet without the gateway.
        return tuple(
            config.get("Gateway") or str(ipaddress.ip_network(config["Subnet"], strict=False)[1])
            for config in answer["IPAM"]["Config"] or ()
        )

    async def make(self, network_id: str, *subnets: Subnet) -> None:
        """Ensure that the network exists with driver ``swarm`` and these subnets."""
        async with self._locks.setdefault(network_id, asyncio.Lock()):
            found = await self._inspect(network_id)
            if found is not None and not _fits(found, subnets):
                log.info(
                    f"engine network {name_of(network_id)} has the wrong driver or subnets: recreating it"
                )
                await self._remove(network_id, found)
                found = None
            engine_id = found["Id"] if found is not None else await self._create(network_id, subnets)
            self._record(engine_id, network_id)

    def _record(self, engine_id: str, network_id: str) -> None:
        """Write the entry that netd writes when the engine creates the network, in case its files were lost."""
        self._journal.put(engine_id, EngineNetworkEntry(engine_id, _find_link(network_id)))

    async def make_local(self, network: LocalNetwork) -> str:
        """Ensure that the engine has its part of a local network, made from the host's configuration network. Returns its name.

        Raises:
            CannotMake: the host lacks that configuration network, or the engine does not accept what it says.
        """
        name = local_networks.name_in_engine(network.name, network.network_id)
        async with self._locks.setdefault(network.network_id, asyncio.Lock()):
            self._local[network.network_id] = name
            if await self._inspect(network.network_id) is None:
                await self._must_have(network)
                body = {
                    "Name": name,
                    "CheckDuplicate": True,
                    "Driver": network.driver,
                    "Scope": "local",
                    "Internal": network.internal,
                    "ConfigFrom": {"Network": network.config},
                }
                status, answer = await self._engine.request("POST", "/networks/create", body)
                if status >= 400 and status != 409:
                    raise CannotMake(
                        f"this node cannot make network {network.name} from its configuration network {network.config}: {_words(answer)}"
                    )
        return name

    async def _must_have(self, network: LocalNetwork) -> None:
        """Raises CannotMake if the configuration network is missing."""
        path = f"/networks/{urllib.parse.quote(network.config, safe='')}"
        status, answer = await self._engine.request("GET", path)
        if status >= 400 and status != 404:
            raise EngineRefused(f"the engine cannot inspect network {network.config}: {_words(answer)}")
        if status == 404 or not answer.get("ConfigOnly"):
            options = "" if network.driver == local_networks.BRIDGE else " -o parent=INTERFACE"
            raise CannotMake(
                f"network {network.name} needs the configuration network {network.config}, which this node does not have: "
                f"create it there with `docker network create --config-only --subnet SUBNET{options} {shlex.quote(network.config)}`"
            )

    async def remove(self, network_id: str) -> None:
        """Remove an unwanted network, if it exists, after disconnecting endpoints of dead containers."""
        async with self._locks.setdefault(network_id, asyncio.Lock()):
            found = await self._inspect(network_id)
            if found is not None and network_id not in self._list_wanted():
                await self._remove(network_id, found)
        if network_id not in self._list_wanted():  # a view may have brought it back meanwhile
            self._locks.pop(network_id, None)
            self._local.pop(network_id, None)
            self._known.discard(network_id)

    def _name(self, network_id: str) -> str:
        return self._local.get(network_id) or name_of(network_id)

    def doubt(self) -> None:
        """Ask the engine again which networks it has."""
        self._settings_stale = self._networks_stale = True

    def set_plan(self, wanted: Plan) -> None:
        """Set the plan whose networks ``tidy`` keeps."""
        self._wanted = wanted
        self._known.update(wanted.overlays, wanted.local_networks)

    def _list_wanted(self) -> set[str]:
        wanted = self._wanted or Plan()
        ids = {*wanted.overlays, *wanted.local_networks, *map(gateway_networks.private_name, wanted.tasks)}
        return ids if wanted.node is None else ids | {NODE_NETWORK_ID, gateway_networks.LEGACY}

    async def refresh(self, timeout_s: float = _PATIENCE_S) -> bool:
        """Fetch the engine's bridges and data directory if in doubt. Returns whether the bridges changed."""
        before = self.bridges
        if self._settings_stale:
            self._settings_stale = False
            try:
                async with slowness.timeout(timeout_s):
                    self.bridges = await self._list_bridges()
                    await self._record_data_root()
            except (OSError, SwarmError) as error:
                self._settings_stale = True
                _log_failure("read the engine's settings", error)
        return self.bridges != before

    async def _record_data_root(self) -> None:
        status, answer = await self._engine.request("GET", "/info")
        if status >= 400:
            raise EngineRefused(f"the engine cannot report its data directory: {_words(answer)}")
        self._journal.put_engine(EngineEntry(answer.get("DockerRootDir") or ""))

    async def tidy(self) -> None:
        """Remove the networks that the plan does not have. Failures are logged, and the next call retries."""
        if self._wanted is None:
            return
        if self._networks_stale:
            self._networks_stale = False
            try:
                async with slowness.timeout(_PATIENCE_S):
                    found, node = await self.ours(), self._wanted.node
                    if gateway_networks.LEGACY in found and node is not None:
                        # Its containers move to the shared network; see agent.attachments.
                        await self.make(NODE_NETWORK_ID, Subnet(str(node.subnet), node.gateway))
                self._known |= found
            except (OSError, SwarmError) as error:
                self._networks_stale = True
                _log_failure("list the engine's networks", error)
                return
        for network_id in sorted(self._known - self._list_wanted()):
            try:
                async with slowness.timeout(_PATIENCE_S):
                    await self.remove(network_id)
            except (OSError, SwarmError) as error:
                _log_failure("remove a network of the engine", error)

    async def ours(self) -> set[str]:
        """Ids of our networks that exist in the engine."""
        answer = await self._list(driver=[DRIVER, *local_networks.DRIVERS])
        for network in answer:
            if network.get("Driver") != DRIVER and (network_id := local_networks.id_in(network["Name"])):
                self._local[network_id] = network["Name"]
        names = [network["Name"] for network in answer if network.get("Driver") == DRIVER]
        gateways = filter(gateway_networks.is_gateway, names)
        node = {NODE_NETWORK_ID if name == gateway_networks.SHARED else name for name in gateways}
        return {*node, *self._local, *(n.removeprefix(_PREFIX) for n in names if n.startswith(_PREFIX))}

    async def _list_bridges(self) -> frozenset[str]:
        answer = await self._list(driver=["bridge"])
        found = {_bridge(network) for network in answer if network.get("Driver") == "bridge"}
        return frozenset(found | set(USUAL_BRIDGES))

    async def _list(self, **filters: list[str]) -> list[dict[str, Any]]:
        query = urllib.parse.quote(json.dumps(filters))
        status, answer = await self._engine.request("GET", f"/networks?filters={query}")
        if status >= 400:
            raise EngineRefused(f"the engine cannot list its networks: {_words(answer)}")
        return answer or []

    async def _inspect(self, network_id: str) -> dict[str, Any] | None:
        name = self._name(network_id)
        status, answer = await self._engine.request("GET", f"/networks/{name}")
        if status == 404:
            return None
        if status >= 400:
            raise EngineRefused(f"the engine cannot inspect network {name}: {_words(answer)}")
        found: dict[str, Any] = answer
        return found

    async def _create(self, network_id: str, subnets: tuple[Subnet, ...]) -> str:
        body = {
            "Name": name_of(network_id),
            "CheckDuplicate": True,
            "Driver": DRIVER,
            "Scope": "local",
            "EnableIPv6": any(":" in one.subnet for one in subnets),
            # Engines rank internal networks last: for names, interface numbers and the default route.
            "Internal": _find_link(network_id) == NODE_NETWORK_ID,
            "Options": {OPTION: _find_link(network_id)},
            "IPAM": {
                "Driver": DRIVER,
                "Options": {OPTION: network_id},
                "Config": [{"Subnet": s.subnet, "Gateway": s.gateway} for s in subnets],
            },
            "Labels": {OPTION: network_id},
        }
        status, answer = await self._engine.request("POST", "/networks/create", body)
        if status >= 400:
            found = await self._inspect(network_id) if status == 409 else None
            if found is None:
                raise EngineRefused(
                    f"the engine cannot create network {name_of(network_id)}: {_words(answer)}"
                )
            answer = found
        engine_id: str = answer["Id"]
        return engine_id

    async def _remove(self, network_id: str, found: dict[str, Any]) -> None:
        name = self._name(network_id)
        status, answer = await self._engine.request("DELETE", f"/networks/{name}")
        if status == 403 and network_id not in self._local:
            # it still has endpoints, of containers that were removed while netd was down
            for container in found.get("Containers") or {}:
                await self._engine.request(
                    "POST", f"/networks/{name}/disconnect", {"Container": container, "Force": True}
                )
            status, answer = await self._engine.request("DELETE", f"/networks/{name}")
        if status >= 400 and status != 404:
            raise EngineRefused(f"the engine cannot remove network {name}: {_words(answer)}")


def late(name: str, endpoint: dict[str, Any]) -> dict[str, Any]:
    """The settings for connecting a container that runs. After an engine restart with ``--live-restore`` the engine no longer knows which names its
    interfaces have, and fails with "file exists" when it gives one again; so this one gets a name that only this network gives."""
    known = name.removeprefix(_PREFIX).replace("_", "")[:10]
    return {**endpoint, "DriverOpts": {**endpoint.get("DriverOpts", {}), INTERFACE: f"ov{known}"}}


def container_network(
    req: AttachRequest,
    dns: str | None,
    options: tuple[str, ...] = (),
    resolv_conf: str = "",
    asked: tuple[str, ...] | None = None,
    subnets6: Mapping[str, Subnets6] | None = None,
    local: Mapping[str, str] | None = None,
    hosts_file: str = "",
    *,
    exempt: bool | None = False,
) -> ContainerNetwork:
    """The network settings of a task's container: created on the node network, then connected to the overlays in order, and to local networks.

    ``options`` and ``resolv_conf`` come from :mod:`swarm_agent.core.network.dns.resolvconf`. ``asked``: None if the container has its default route on the node
    network; else the name servers for which it needs a route there. ``subnets6``: the IPv6 subnets of the networks, by network id.
    ``local``: names of local networks in the engine, with the addresses that the user asked for. ``exempt``: the result of
    ``attaching.is_exempt``.
    """
    wanted = []
    if req.node_address is not None:
        wanted.append((_choose_gateway(req), req.node_address))
    wanted += [(network_id, address) for network_id, address, _ in req.overlays]
    if not wanted:
        return ContainerNetwork("none", None)
    settings: list[tuple[str, dict[str, Any]]] = []
    for network_id, address in wanted:
        addresses = {"IPv4Address": address}
        if known := (subnets6 or {}).get(network_id):
            addresses["IPv6Address"] = ipv6_on(known, address)
        settings.append((name_of(network_id), {"IPAMConfig": addresses}))
    if req.node_address is not None:
        settings[0][1]["DriverOpts"] = {GATEWAY: "last" if req.overlays or req.local else "only"}
        if asked is not None:
            settings[0][1]["DriverOpts"][BESIDE] = ",".join(asked)
    if exempt is not None:  # without the option, an endpoint is guarded
        for _, marked in settings if exempt else settings[:1]:
            marked.setdefault("DriverOpts", {})[EXEMPT] = str(exempt).lower()
    for name, address in (local or {}).items():
        settings.append((name, {"IPAMConfig": {"IPv4Address": address}} if address else {}))
    first, endpoint = settings[0]
    return ContainerNetwork(
        network_mode=first,
        first={first: endpoint},
        connect=tuple(settings[1:]),
        dns=(dns,) if dns is not None and req.node_address is not None else (),
        dns_options=options,
        resolv_conf=resolv_conf,
        hosts_file=hosts_file,
    )


def _log_failure(action: str, error: Exception) -> None:
    log.warning(f"cannot {action}, trying again with the next change: {str(error) or 'timeout'}")


def _bridge(network: dict[str, Any]) -> str:
    named: str = (network.get("Options") or {}).get("com.docker.network.bridge.name") or ""
    return named or f"br-{network['Id'][:12]}"


def _fits(found: dict[str, Any], subnets: tuple[Subnet, ...]) -> bool:
    configs = (found.get("IPAM") or {}).get("Config") or []
    have = {(config.get("Subnet"), config.get("Gateway")) for config in configs}
    return found.get("Driver") == DRIVER and have == set(subnets)


def _words(answer: object) -> str:
    if isinstance(answer, dict) and isinstance(answer.get("message"), str):
        return str(answer["message"])
    return str(answer)
