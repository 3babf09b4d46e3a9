"""Networks that each host has of its own, and that services use by one name: those of the engine's drivers with ``--scope swarm``. Pure.

swarmkit calls them node-local. The swarm stores the name alone; what is behind it on a host, such as its LAN, is in a configuration network of that
host's engine (``docker network create --config-only``). The engine assigns the addresses.
"""

from __future__ import annotations

import re

from swarm_agent.core.objects.errors import InvalidSpec, Unimplemented
from swarm_agent.core.objects.spec.specs import IPAM, NetworkCreate

DRIVERS = ("bridge", "ipvlan", "macvlan")
BRIDGE = "bridge"
"""The driver whose networks end at their host, and the name of the one that every engine has."""

_IN_ENGINE = re.compile(r"[A-Za-z0-9_-]+\.([0-9a-z]{25})")


def is_local(spec: NetworkCreate) -> bool:
    return spec.driver in DRIVERS


def name_in_engine(name: str, network_id: str) -> str:
    """What the engine calls its part of such a network. Unlike the name alone, it is never that of a network that a user has made on the host."""
    return f"{name}.{network_id}"


def id_in(name: str) -> str:
    """The id of the network to which the engine's network of this name belongs; "" if to none."""
    found = _IN_ENGINE.fullmatch(name)
    return found[1] if found else ""


def config_of(spec: NetworkCreate) -> str:
    """The name of the configuration network that each host needs."""
    return str((spec.config_from or {}).get("Network") or "")


def check(spec: NetworkCreate) -> None:
    """Validate the spec of a local network, where possible in Docker's words. Labels stay with the swarm's record, so they may be given."""
    if spec.config_only:
        raise InvalidSpec(
            "configuration network can only contain network specific fields. Network operator fields like [ ingress | internal | attachable | scope ] are not supported: "
            "create it on each host, without --scope",
            "ConfigOnly",
        )
    if spec.ingress:
        raise Unimplemented("only overlay driver is currently supported for ingress network")
    if not config_of(spec):
        raise Unimplemented(
            f"a network of driver {spec.driver} for services needs a configuration network (ConfigFrom.Network): create one on each host with "
            "`docker network create --config-only`, and name it here with --config-from"
        )
    ipam = spec.ipam or IPAM()
    stated = {
        "IPAM.Driver": ipam.driver not in (None, "", "default"),
        "IPAM.Options": ipam.options,
        "IPAM.Config": ipam.config,
        "EnableIPv6": spec.enable_ipv6,
        "Options": spec.options,
    }
    for path, given in stated.items():
        if given:
            raise InvalidSpec(
                "user specified configurations are not supported if the network depends on a configuration "
                f"network: {path} must be set in {config_of(spec)}",
                path,
            )
