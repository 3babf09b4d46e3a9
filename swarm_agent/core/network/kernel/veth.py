"""Connects containers to networks: netd creates and removes one veth pair per endpoint.

Owns the links ``vp<endpoint>`` (in the network's namespace, a port of its bridge) and ``vc<endpoint>`` (created in the host's namespace; the engine
moves it into the container and renames it). The daemon creates the networks themselves.
Standard library only. Blocks (creating a pair takes 1 ms, deleting it 16 ms), so it is called in netd's worker thread.
"""

from __future__ import annotations

import contextlib
import logging
import os
import re
import socket

from swarm_agent.core.network.kernel import namespaces
from swarm_agent.core.network.kernel.netlink import Netlink
from swarm_agent.core.network.state_files import (
    NOT_YET,
    EndpointEntry,
    EngineNetworkEntry,
    NetworkEntry,
    StateFiles,
)
from swarm_agent.core.objects.ipv6 import NODE_SUBNET, ipv6_of

log = logging.getLogger(__name__)

PREFIX = "ov-"
EXEMPT_GROUP = 83  # the link group of the ports that the source guard leaves alone
_PORT, _CONTAINER = "vp", "vc"
_CONTAINER_END = re.compile(_CONTAINER + "[0-9a-f]{11}")


class NoNetwork(Exception):
    """The network does not exist on this host at the moment. ``docker start`` shows the text to the user."""


def port_name(endpoint: str) -> str:
    return _PORT + endpoint[:11]


def is_port(link: str) -> bool:
    """Whether a link is the bridge's end of a container's."""
    return link.startswith(_PORT)


def is_container_end(link: str) -> bool:
    """Whether a link of the host is on its way into a container, or out of it."""
    return _CONTAINER_END.fullmatch(link) is not None


def container_name(endpoint: str) -> str:
    return _CONTAINER + endpoint[:11]


def check_namespace(network: NetworkEntry) -> None:
    """Raise NoNetwork if the network's namespace is missing, as after a boot."""
    if not namespaces.usable(network.netns):
        raise NoNetwork(
            f"network {network.network} {NOT_YET} (no namespace {network.netns}): check that swarm-agent is running"
        )


def join(network: NetworkEntry, endpoint: EndpointEntry) -> str:
    """Create the pair and attach its port to the bridge; returns the name of the container's end."""
    port, inner = port_name(endpoint.endpoint), container_name(endpoint.endpoint)
    check_namespace(network)
    with namespaces.entered(network.netns):
        inside = Netlink()
    with inside, Netlink() as host:
        inside.delete_link(port)  # left by an earlier Join whose answer was lost
        target = os.open(namespaces.path_of(network.netns), os.O_RDONLY | os.O_CLOEXEC)
        try:
            host.make_veth(inner, port, peer_netns_fd=target, mtu=network.mtu, mac=endpoint.mac)
        finally:
            os.close(target)
        try:
            if endpoint.exempt:
                inside.set_group(port, EXEMPT_GROUP)
            inside.set_link(port, master=inside.index(network.bridge))
            inside.set_bridge_port(port, hairpin=network.hairpin, isolated=network.isolated)
            inside.bind_port(port, endpoint.mac, sticky=network.locked)
            if network.locked and not endpoint.exempt:
                inside.lock_port(port, locked=True)
            _bind_address(inside, network, endpoint)
        except OSError:
            host.delete_link(inner)
            raise
    return inner


def _bind_address(inside: Netlink, network: NetworkEntry, endpoint: EndpointEntry) -> None:
    """Have this host send what is for the address to the container alone, whatever others answer to ARP. The entry may stay when the container has gone: whoever has the
    address has this MAC (``netlink_format.mac_of``)."""
    inside.do(inside.neighbour_message(network.bridge, endpoint.address, endpoint.mac, add=True))
    if not network.default_gateway:
        return
    with contextlib.suppress(OSError):  # this host has no IPv6
        address = ipv6_of(NODE_SUBNET, endpoint.address)
        inside.do(inside.neighbour_message(network.bridge, address, endpoint.mac, add=True))


def leave(network: NetworkEntry | None, endpoint: str) -> None:
    """Delete the pair, if it exists."""
    if network is not None and namespaces.usable(network.netns):
        with namespaces.entered(network.netns):
            inside = Netlink()
        with inside:
            if inside.delete_link(port_name(endpoint)):
                return
    with Netlink() as host:
        host.delete_link(container_name(endpoint))


class Sweeper:
    """Removes leftover pairs. Their container's end is in the host's namespace, where it normally is only between ``Join`` and the engine moving it
    into the container, for milliseconds. So a pair is removed if two sweeps in a row find it there.
    """

    def __init__(self, journal: StateFiles) -> None:
        self._journal = journal
        self._suspects: set[str] = set()

    def sweep(self, now: float, grace: float) -> list[str]:
        """Returns the removed links. ``grace``: minimum age of an endpoint's record, in seconds, for its link to be suspected."""
        with Netlink() as host:
            lying = {
                name
                for name, link in host.links().items()
                if name.startswith(_CONTAINER) and link.kind == "veth"
            }
            keys = {container_name(key): key for key in self._journal.keys(EndpointEntry)}
            suspects = {
                name
                for name in lying
                if name in keys and self._journal.age(EndpointEntry, keys[name], now) >= grace
            }
            # A pair of ours without a record: the engine has deleted its endpoint.
            suspects |= {name for name in lying if name not in keys and self._is_ours(name)}
            removed = sorted(suspects & self._suspects)
            for name in removed:
                host.delete_link(name)
                log.info(f"removed link {name}, left by a container that no longer exists")
        self._suspects = suspects - set(removed)
        self._forget_lost(now, grace)
        return removed

    def _forget_lost(self, now: float, grace: float) -> None:
        """Remove records of endpoints whose port does not exist: the engine deleted them while netd was down, or the host rebooted."""
        links = {link for netns in namespaces.names(PREFIX) for link in _links_in(netns)}
        for key in self._journal.keys(EndpointEntry):
            if port_name(key) not in links and self._journal.age(EndpointEntry, key, now) >= grace:
                self._journal.drop(EndpointEntry, key)

    @staticmethod
    def _is_ours(name: str) -> bool:
        """Whether the other end is in one of our namespaces."""
        port = _PORT + name.removeprefix(_CONTAINER)
        return any(port in _links_in(netns) for netns in namespaces.names(PREFIX))


def _links_in(netns: str) -> set[str]:
    if not namespaces.usable(netns):
        return set()
    with namespaces.entered(netns):
        return {name for _, name in socket.if_nameindex()}


def network_of(journal: StateFiles, engine_id: str) -> NetworkEntry:
    """The network that belongs to an engine's network id. Raises NoNetwork."""
    known = journal.get(EngineNetworkEntry, engine_id)
    if known is None:
        raise NoNetwork(f"the engine's network {engine_id[:12]} is not one of swarm-agent's")
    network = journal.get(NetworkEntry, known.network)
    if network is None:
        raise NoNetwork(f"network {known.network} {NOT_YET}: check that swarm-agent is running")
    return network
