"""Decides which tasks get requests, and which backend of HAProxy each route has. Pure.

The rules for unreachable peers are those of published ports (``core.network.host.avoidance``):

1. A task on an avoided peer gets no new requests, unless its service has no other ready task.
2. If the leader reports the peer too, the task's requests are aborted once the leader has withdrawn it.
3. On a lost peer they are aborted as soon as the service has another ready task.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from enum import Enum

from swarm_agent.core.network.host.avoidance import UnreachablePeers
from swarm_agent.core.network.model.proxy_view import ProxyRoute, ProxyTarget
from swarm_agent.https.proxy.compression import is_compressing
from swarm_agent.https.proxy.configuration import BACKENDS, COMPRESSING_BACKENDS


class TargetState(Enum):
    READY = "ready"
    DRAINING = "draining"
    ABORTED = "aborted"


def classify_targets(targets: Collection[ProxyTarget], peers: UnreachablePeers) -> dict[str, TargetState]:
    """Return the state of each task, by id."""
    served = {one.service_id for one in targets if one.ready and one.node_id not in peers.avoided}

    def classify(target: ProxyTarget) -> TargetState:
        if target.ready and (target.node_id not in peers.avoided or target.service_id not in served):
            return TargetState.READY
        unreachable = peers.lost if target.ready else peers.gone
        return TargetState.ABORTED if target.node_id in unreachable else TargetState.DRAINING

    return {target.task_id: classify(target) for target in targets}


def assign_backends(
    routes: Iterable[ProxyRoute],
    current: Mapping[str, str],
    occupied: Collection[str],
    *,
    can_compress: bool = True,
) -> dict[str, str]:
    """Return the backend of each route, by id.

    A backend in ``current`` is not given to another route, even if its own is gone: HAProxy still sends
    it that route's requests. A route that finds none is left for the next pass. Backends that are
    ``occupied`` by the servers of a removed route are taken last. A route moves when it starts or stops
    compressing.
    """
    taken = set(current.values())
    free = {
        compresses: iter(sorted((name for name in names if name not in taken), key=occupied.__contains__))
        for compresses, names in ((False, BACKENDS), (True, COMPRESSING_BACKENDS))
    }
    assigned = {}
    for route in routes:
        backend, compresses = current.get(route.id, ""), route.compress and can_compress
        if not backend or is_compressing(backend) != compresses:
            backend = next(free[compresses], backend) or next(free[False], "")
        if backend:
            assigned[route.id] = backend
    return assigned
