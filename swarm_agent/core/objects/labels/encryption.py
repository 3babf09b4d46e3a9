"""Which networks are encrypted between hosts: all of them unless the swarm opts out, and those with Docker's option. Pure.

A swarm from an earlier release, or one whose opt-out was removed, is *pending* until no node would be cut off.
The node network, which carries what clients send to published ports from host to host, goes with the ingress network.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.labels.options import ENCRYPTED
from swarm_agent.core.objects.spec.local_networks import is_local
from swarm_agent.core.objects.spec.specs import ClusterSpec, NetworkCreate
from swarm_agent.core.objects.stored.records import Cluster, Network, Node
from swarm_agent.core.objects.underlay import ENCRYPTED_OPTION

PLUGIN: Final = ("Network", "wireguard")
"""What the description of a node has among the engine's plugins if it can encrypt."""
WITHOUT_WIREGUARD: Final = (
    "traffic between nodes is encrypted with WireGuard, but the host's kernel has none and wireguard-go is "
    "not running. Install it with the playbook swarm.cluster.site, or opt out with "
    f"swarm_encrypt_networks: false (the swarm's label {ENCRYPTED}=false)"
)
"""Why a host can neither create nor join a swarm."""
_NAMED: Final = 5  # nodes in a message
_VALUES: Final = {"": True, "true": True, "1": True, "false": False, "0": False}


def asked_for(spec: NetworkCreate) -> bool:
    """Whether the network's own option says so. Raises InvalidSpec for a value that it does not have."""
    value = (spec.options or {}).get(ENCRYPTED_OPTION)
    if value is None:
        return False
    if value.lower() not in _VALUES:
        raise InvalidSpec(
            f"invalid value {value!r} for option {ENCRYPTED_OPTION}: leave it empty, or use true or false",
            f"Options.{ENCRYPTED_OPTION}",
        )
    return _VALUES[value.lower()]


def of_all(cluster: Cluster | None) -> bool:
    """Whether all traffic between nodes is encrypted. The swarm's label overrides the stored default."""
    if cluster is None:
        return False
    stated = _get_label(cluster.spec)
    return cluster.encrypted if stated is None else stated == "true"


def _get_label(spec: ClusterSpec) -> str | None:
    return (spec.labels or {}).get(ENCRYPTED)


def is_opted_out(spec: ClusterSpec) -> bool:
    return _get_label(spec) == "false"


def is_pending(cluster: Cluster | None) -> bool:
    """Whether the nodes try out WireGuard beside their plain tunnels, so that the leader can switch to it."""
    return cluster is not None and not (cluster.encrypted or _get_label(cluster.spec))


def replace_spec(cluster: Cluster, spec: ClusterSpec, nodes: Iterable[Node]) -> Cluster:
    """Return the cluster with a new spec. One that omits the label switches nothing by itself.

    Raises:
        FailedPrecondition: the label demands encryption, and a node would be cut off.
    """
    if _get_label(spec) == "true" and not of_all(cluster):
        must_be_possible(nodes)
    stays = of_all(cluster) and not is_opted_out(spec)
    return msgspec.structs.replace(cluster, spec=spec, encrypted=stays)


def find_obstacle(nodes: Sequence[Node]) -> str:
    """Return why a pending swarm cannot switch yet, with the remedy; "" if it can.

    A node that is down counts, because it may return without WireGuard or behind a closed port.
    """
    if down := [node for node in nodes if node.status.state != NodeState.READY]:
        return f"waiting for nodes that are not ready ({_name(down)}). Start or remove them"
    if lacking := [node for node in nodes if not node.description.tunnel_key]:
        return f"WireGuard is missing on {_name(lacking)}. Install it with the playbook swarm.cluster.site"
    numbers = {node.number for node in nodes}
    for node in nodes:
        if missed := numbers.difference(node.description.tunnel_peers, (node.number,)):
            peers = [peer for peer in nodes if peer.number in missed]
            return (
                f"{_name([node])} has no WireGuard handshake with {_name(peers)}. Allow UDP "
                f"{peers[0].description.tunnel_port} between the hosts, in host and cloud firewalls"
            )
    return ""


def _name(nodes: Sequence[Node]) -> str:
    names = sorted(node.description.hostname or node.id for node in nodes)
    return ", ".join(names[:_NAMED]) + (f" and {len(names) - _NAMED} more" if names[_NAMED:] else "")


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
