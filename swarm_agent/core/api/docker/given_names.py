"""Shows the engine's part of swarm networks as clients expect it: by the names that people gave them, with the ports that containers publish.

On a host an overlay is an engine network called ``swarm-<id>``, a local network one called ``<name>.<id>``, and published ports reach a container on
a gateway network, without the engine.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from swarm_agent.core.agent.attached.attached_container import read_request, restore_settings
from swarm_agent.core.api.backend import Backend
from swarm_agent.core.network.host.engine_networks import name_of, parse_network_id
from swarm_agent.core.network.model.contract import NetworkView, PublishedPort
from swarm_agent.core.network.model.gateway_networks import (
    LEGACY,
    SHARED,
    find_endpoint,
    is_gateway,
    private_name,
)
from swarm_agent.core.objects.errors import UNDECODABLE
from swarm_agent.core.objects.spec.local_networks import is_local, name_in_engine
from swarm_agent.core.objects.spec.specs import NetworkCreate
from swarm_agent.core.objects.stored.records import Network

INGRESS = "ingress"
GATEWAY_BRIDGE = "docker_gwbridge"
"""Docker's name for the network that gives tasks their way out of the host; here it is the node network."""

_SERVICE = "com.docker.swarm.service.id"


class GivenNames:
    """The names for one request. ``networks``: those of the store, on a manager; ``view``: what this node was told, if anything."""

    def __init__(self, view: NetworkView | None, networks: Iterable[Network] = ()) -> None:
        self._networks = {engine_name(network): network for network in (*told(view), *networks)}
        self._local = [
            f'"{name}"'.encode() for name, network in self._networks.items() if is_local(network.spec)
        ]
        self._published = (
            {port.service_id for port in view.ports if port.mode == "ingress"} if view else set()
        )
        self._of_host = [port for port in view.ports if port.mode == "host"] if view else []
        self._tasks = view.local if view else ()

    def concern(self, body: bytes) -> bool:
        """Whether an answer of the engine mentions one of our networks."""
        return b'"swarm-' in body or b'"swarm_' in body or any(name in body for name in self._local)

    def in_engine(self, wanted: str) -> str:
        """The engine's name of a network that a client refers to by name, id or the beginning of its id."""
        found = [
            name for name, network in self._networks.items() if wanted in (network.id, network.spec.name)
        ]
        found = found or [name for name, network in self._networks.items() if network.id.startswith(wanted)]
        return found[0] if len(found) == 1 else wanted

    def asked(self, filters: str) -> str:
        """The ``filters`` of a request for containers or events, as the engine understands them. What is malformed is left to the engine."""

        def named(name: str) -> list[str]:
            if name == INGRESS:
                return [SHARED, LEGACY, *(private_name(task.task_id) for task in self._tasks)]
            return [self.in_engine(name)]

        try:
            found = msgspec.json.decode(filters)
            networks = found["network"]
        except (*UNDECODABLE, KeyError, TypeError):
            return filters
        if isinstance(networks, dict):
            found["network"] = {one: wanted for name, wanted in networks.items() for one in named(name)}
        elif isinstance(networks, list):
            found["network"] = [one for name in dict.fromkeys(map(str, networks)) for one in named(name)]
        return msgspec.json.encode(found).decode()

    def container(self, shown: dict[str, Any]) -> None:
        """Rename the networks of a container, as ``/containers/json`` lists it or ``/containers/{id}/json`` shows it."""
        labels = shown.get("Labels") or (shown.get("Config") or {}).get("Labels") or {}
        networks = (shown.get("NetworkSettings") or {}).get("Networks")
        if networks is None:
            return
        address = find_endpoint(networks).get("IPAddress")  # it has one while it runs
        if ports := [port for port in self._of_host if address and address in port.backends]:
            _publish(shown, ports)
        renamed, mode = {}, "default"  # as Docker shows its tasks
        for name, endpoint in networks.items():
            network = self._networks.get(name)
            if request := read_request(endpoint):
                network_id = endpoint.get("NetworkID") and parse_network_id(name)  # set by the first start
                renamed[request.network] = {**restore_settings(endpoint), "NetworkID": network_id}
                mode = request.mode or mode
            elif network is not None:
                renamed[network.spec.name or ""] = {**endpoint, "NetworkID": network.id}
                if (
                    mode == "default" and _SERVICE not in labels and "Names" in shown
                ):  # lists lack the request
                    mode = network.spec.name or mode
            elif not is_gateway(name):
                renamed[name] = endpoint
            elif labels.get(_SERVICE) in self._published:
                renamed[INGRESS] = endpoint
        shown["NetworkSettings"]["Networks"] = renamed
        if is_gateway((shown.get("HostConfig") or {}).get("NetworkMode") or ""):
            shown["HostConfig"]["NetworkMode"] = mode

    def event(self, event: dict[str, Any], overlay_names: dict[str, str]) -> None:
        """Rename the network that one of the engine's events is about."""
        if event.get("Type") != "network":
            return
        actor = event["Actor"]
        name = actor["Attributes"].get("name", "")
        if name in self._networks:
            network = self._networks[name]
            actor["ID"] = network.id
            actor["Attributes"] |= {
                "name": network.spec.name or "",
                "type": network.spec.driver or "overlay",
            }
        elif id_ := next((id_ for id_ in overlay_names if name_of(id_) == name), ""):
            actor["ID"] = id_
            actor["Attributes"] |= {"name": overlay_names[id_], "type": "overlay"}

    def network(self, shown: dict[str, Any]) -> dict[str, Any] | Network | None:
        """What clients are shown instead of one of the engine's networks; None if it is hidden."""
        if shown["Name"] == SHARED:
            return {
                **shown,
                "Name": GATEWAY_BRIDGE,
                "Driver": "bridge",
                "Internal": False,
                "Options": {},
                "Labels": {},
            }
        return self._networks.get(shown["Name"])


def _publish(shown: dict[str, Any], ports: list[PublishedPort]) -> None:
    """Add the ports that a container publishes on this host, as the engine shows its own."""
    if isinstance(shown.get("Ports"), list):  # listed
        known = {(port.protocol, port.target) for port in ports}
        exposed = [p for p in shown["Ports"] if (p["Type"], p["PrivatePort"]) not in known]
        shown["Ports"] = exposed + [
            {"IP": "0.0.0.0", "PrivatePort": p.target, "PublicPort": p.published, "Type": p.protocol}
            for p in ports
        ]
        return
    bindings: dict[str, list[dict[str, str]]] = {}
    for port in ports:
        binding = {"HostIp": "0.0.0.0", "HostPort": str(port.published)}
        bindings.setdefault(f"{port.target}/{port.protocol}", []).append(binding)
    shown["NetworkSettings"]["Ports"] = {**(shown["NetworkSettings"].get("Ports") or {}), **bindings}
    shown["HostConfig"]["PortBindings"] = bindings


def given_names(backend: Backend) -> GivenNames:
    """What this node knows: as a manager all networks, otherwise those that its tasks are on."""
    managing = backend.state == "active" and backend.is_manager
    return GivenNames(backend.network_view(), backend.store.networks.all() if managing else ())


def engine_name(network: Network) -> str:
    """What the engine calls its part of a network of the swarm."""
    if is_local(network.spec):
        return name_in_engine(network.spec.name or "", network.id)
    return name_of(network.id)


def told(view: NetworkView | None) -> tuple[Network, ...]:
    """The networks that this node knows. Local ones lack their labels, options and time of creation."""
    if view is None:
        return ()
    overlays = (
        Network(
            id=overlay.network_id,
            created_at=overlay.created_at,
            spec=overlay.spec
            or NetworkCreate(name=overlay.name, driver="overlay", internal=overlay.internal),
            subnets=overlay.subnets,
            vni=overlay.vni,
        )
        for overlay in view.overlays
    )
    local = (
        Network(
            id=network.network_id,
            spec=NetworkCreate(
                name=network.name,
                driver=network.driver,
                internal=network.internal,
                config_from={"Network": network.config},
            ),
        )
        for network in view.local_networks
    )
    return (*overlays, *local)
