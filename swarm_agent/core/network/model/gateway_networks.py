"""Names of the engine networks that connect containers to the node network. Pure.

The engine's resolver answers for every container that shares an engine network with the client, before it
forwards a query to netd. Containers cannot reach each other on the node network, so it must not answer from
there.

So the engine sees the node network as an *internal* network with a gateway. Engines 20.10 to 29 answer from
the client's first network that has the name, rank internal networks last, and still accept their gateway. A
task with a host name of its own gets a private copy. Engine 28 cannot start the containers on ``LEGACY``, so
the agent moves stopped ones.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

SHARED = "swarm_gateway"
LEGACY = "swarm_node"
"""Has the containers of earlier releases. It is not internal, and an engine cannot change that flag."""
_PRIVATE = f"{SHARED}."


def private_name(task_id: str) -> str:
    """The network of one task, which keeps its host name from shadowing names on other overlays."""
    return _PRIVATE + task_id


def is_private(name: str) -> bool:
    return name.startswith(_PRIVATE)


def is_gateway(name: str) -> bool:
    return name in (SHARED, LEGACY) or is_private(name)


def find_endpoint(networks: Mapping[str, Any]) -> Mapping[str, Any]:
    """The node-network endpoint in a container's ``NetworkSettings.Networks``; empty if it has none."""
    return next((endpoint or {} for name, endpoint in networks.items() if is_gateway(name)), {})
