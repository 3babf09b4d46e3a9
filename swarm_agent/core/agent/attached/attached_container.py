"""What the engine stores about a container on attachable networks, and how clients see it. Pure.

Each endpoint carries the attachment's id and the user's own settings as driver options. They therefore live
exactly as long as the container is connected, and the leader's record can be rebuilt from them.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import msgspec

from swarm_agent.core.network.host.engine_networks import (
    ALIASES,
    ATTACHMENT,
    BESIDE,
    CONTAINERS,
    EXEMPT,
    GATEWAY,
    LINKS,
    parse_network_id,
)
from swarm_agent.core.network.model.capabilities import grants_net_admin
from swarm_agent.core.network.model.gateway_networks import find_endpoint
from swarm_agent.core.objects.commands import WantedNetwork
from swarm_agent.core.objects.errors import UNDECODABLE
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import AttachmentState

_REQUEST = "swarm.request"


class EndpointRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """The user's settings for one network. ``mode``: their ``NetworkMode``, if it is a swarm network."""

    network: str
    settings: Json = {}
    mode: str = ""

    @property
    def address(self) -> str:
        return read_address(self.settings)

    @property
    def aliases(self) -> tuple[str, ...]:
        return tuple(self.settings.get("Aliases") or ())


class AttachedContainer:
    """The engine's inspect response. ``by_node_address``: the ids of this node's attachments.

    ``lost``: the endpoints that the engine removed when a start failed. They still count as the container's.
    """

    def __init__(self, shown: Json, by_node_address: Mapping[str, str], lost: Mapping[str, Json]) -> None:
        self.shown = shown
        self.lost = lost
        self.id: str = shown["Id"]
        self.name: str = shown["Name"].lstrip("/")
        self.running: bool = shown["State"]["Running"] and not shown["State"].get("Restarting")
        self.endpoints: dict[str, Json] = {**lost, **(shown["NetworkSettings"].get("Networks") or {})}
        self.requests = {name: one for name, e in self.endpoints.items() if (one := read_request(e))}
        self.network_ids = {id_ for name in self.endpoints if (id_ := parse_network_id(name))}
        gateway = find_endpoint(self.endpoints)
        # Tasks and the containers of earlier releases have their own address on the node network.
        self.on_node_network = bool(gateway) and ATTACHMENT not in _read_options(gateway)
        legacy_id = by_node_address.get(read_address(gateway), "") if self.on_node_network else ""
        self.legacy = bool(legacy_id)
        marks = (_read_options(endpoint).get(ATTACHMENT) for endpoint in self.endpoints.values())
        self.attachment = legacy_id or next(filter(None, marks), "")

    @property
    def state(self) -> AttachmentState:
        if self.running:
            return "running"
        # Only the leader's record has a legacy container's aliases and ports.
        return "stopped" if self.legacy else "reclaimable"

    @property
    def is_exempt(self) -> bool | None:
        """From the source guard. None for a task, which may have a policy."""
        return None if self.on_node_network else grants_net_admin(self.shown["HostConfig"])

    def locate_requests(self) -> dict[str, EndpointRequest]:
        """The requests, with network ids while it runs. Otherwise names count: a network may be recreated."""
        return {
            name: msgspec.structs.replace(request, network=parse_network_id(name))
            if self.running
            else request
            for name, request in self.requests.items()
        }

    def describe(self, request: EndpointRequest, network: str, address: str = "") -> WantedNetwork:
        """An endpoint for the leader, with all names that Docker resolves to a container."""
        names = (*request.aliases, self.id[:12], self.shown["Config"].get("Hostname"))
        return WantedNetwork(network, request.address or address, tuple(dict.fromkeys(filter(None, names))))


def build_endpoint(
    request: EndpointRequest, attachment: str, addresses: Json, data_root: str, *, egress: bool
) -> Json:
    """The engine's endpoint settings. ``egress``: the engine may add its gateway bridge.

    Aliases are withheld, because the engine would resolve them to the containers of this host alone.
    """
    settings = {key: value for key, value in request.settings.items() if key != "Aliases"}
    options = {
        **_read_options(settings),
        ATTACHMENT: attachment,
        ALIASES: ",".join(request.aliases),
        CONTAINERS: f"{data_root}/containers",
        _REQUEST: json.dumps(msgspec.to_builtins(request)),
    }
    if egress:
        options[GATEWAY] = "engine"
    if settings.get("Links"):
        options[LINKS] = ",".join(settings["Links"])
    ipam = {**(settings.get("IPAMConfig") or {}), **addresses}
    return {**settings, "IPAMConfig": ipam, "DriverOpts": options}


def build_dns_endpoint(attachment: str, node_address: str) -> Json:
    """A node-network endpoint without routes. Local networks need it, as their drivers never call netd."""
    options = {ATTACHMENT: attachment, BESIDE: "", GATEWAY: "last"}
    return {"IPAMConfig": {"IPv4Address": node_address}, "DriverOpts": options}


def mark_exempt(endpoint: Json, *, exempt: bool | None) -> Json:
    """Add whether the source guard exempts the endpoint's container, if that is known."""
    if exempt is None:
        return endpoint
    return {**endpoint, "DriverOpts": {**_read_options(endpoint), EXEMPT: str(exempt).lower()}}


def restore_settings(endpoint: Json) -> Json:
    """An endpoint of an inspect response with the user's settings in place of ours."""
    request = read_request(endpoint)
    if request is None:
        return endpoint
    shown = {**endpoint, "DriverOpts": request.settings.get("DriverOpts")}
    shown["Aliases"] = list(dict.fromkeys((*request.aliases, *(endpoint.get("Aliases") or ())))) or None
    if names := endpoint.get("DNSNames"):
        shown["DNSNames"] = list(dict.fromkeys((names[0], *request.aliases, *names)))
    if not endpoint.get("IPAddress"):  # Docker shows the assigned address only while the container runs
        shown["IPAMConfig"] = request.settings.get("IPAMConfig")
    return shown


def read_request(endpoint: Mapping[str, Any] | None) -> EndpointRequest | None:
    try:
        return msgspec.json.decode(_read_options(endpoint)[_REQUEST], type=EndpointRequest)
    except (KeyError, *UNDECODABLE):
        return None


def read_address(endpoint: Mapping[str, Any] | None) -> str:
    """An endpoint's configured address, which stays while the container is stopped."""
    return ((endpoint or {}).get("IPAMConfig") or {}).get("IPv4Address") or ""


def _read_options(endpoint: Mapping[str, Any] | None) -> dict[str, str]:
    return (endpoint or {}).get("DriverOpts") or {}
