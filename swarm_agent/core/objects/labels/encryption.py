"""Which networks are encrypted between hosts: those with Docker's option, or all of them, by a label of the swarm. Pure.

The node network, which carries what clients send to published ports from host to host, goes with the ingress network.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.labels.options import ENCRYPTED, swarm_label
from swarm_agent.core.objects.spec.local_networks import is_local
from swarm_agent.core.objects.spec.specs import NetworkCreate
from swarm_agent.core.objects.stored.records import Cluster, Network, Node

OPTION: Final = "encrypted"
"""``docker network create --opt encrypted``, which has no value there."""
PLUGIN: Final = ("Network", "wireguard")
"""What the description of a node has among the engine's plugins if it can encrypt."""
_VALUES: Final = {"": True, "true": True, "1": True, "false": False, "0": False}


def asked_for(spec: NetworkCreate) -> bool:
    """Whether the network's own option says so. Raises InvalidSpec for a value that it does not have."""
    value = (spec.options or {}).get(OPTION)
    if value is None:
        return False
    if value.lower() not in _VALUES:
        raise InvalidSpec(
            f"invalid value {value!r} for option {OPTION}: leave it empty, or use true or false",
            f"Options.{OPTION}",
        )
    return _VALUES[value.lower()]


def of_all(cluster: Cluster | None) -> bool:
    return cluster is not None and swarm_label(cluster.spec.labels, ENCRYPTED)


def of_network(network: Network, cluster: Cluster | None) -> bool:
    return not is_local(network.spec) and (asked_for(network.spec) or of_all(cluster))


def unable(nodes: Iterable[Node]) -> str:
    """The names of the nodes that cannot encrypt, except those that are down; "" if all can."""
    return ", ".join(
        sorted(
            node.description.hostname or node.id
            for node in nodes
            if node.status.state != NodeState.DOWN and not node.description.tunnel_key
        )
    )


def must_be_possible(nodes: Iterable[Node]) -> None:
    """Raises FailedPrecondition if a node would be cut off by encrypting what all nodes need."""
    if names := unable(nodes):
        raise FailedPrecondition(
            f"{names} would be cut off, because it cannot encrypt without WireGuard. Its kernel has none, "
            "and wireguard-go is not running. On that host, run systemctl status swarm-agent-wireguard"
        )


def of_node_network(networks: Iterable[Network], cluster: Cluster | None) -> bool:
    return of_all(cluster) or any(asked_for(one.spec) for one in networks if one.spec.ingress)
