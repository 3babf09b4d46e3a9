"""Reports how far the handover of each service's ports has come on this host. Runs in the worker thread.

``Draining`` misses the connections that ``docker-proxy`` relays.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterable, Mapping

from swarm_agent.core.network.kernel import conntrack
from swarm_agent.core.network.model.contract import PortKey
from swarm_agent.core.network.model.flows import TrackedFlow
from swarm_agent.core.network.model.plan import Plan
from swarm_agent.core.objects.labels.handover import BLOCKED, SERVING
from swarm_agent.core.objects.stored.records import PortHandover


class HandoverStatus:
    """Reads the tracked connections only until the side that lost a port has drained."""

    def __init__(self, list_open: Callable[[], Iterable[TrackedFlow]] = conntrack.list_open) -> None:
        self._list_open = list_open
        self._last: dict[str, PortHandover] = {}

    def read(self, shared: Mapping[PortKey, str], applied: Plan) -> dict[str, PortHandover]:
        """Return the status by service id. ``shared``: the service of each port that is handed over."""
        if applied.node is None:  # the rules are not loaded
            return {}
        states: dict[str, str] = {}
        for key, service_id in shared.items():
            if key not in applied.ports:
                states[service_id] = BLOCKED
            elif state := applied.ports[key].handover:
                states.setdefault(service_id, state)
        found = {service_id: PortHandover(state=state) for service_id, state in states.items()}
        unsettled = {id_ for id_, one in found.items() if one.state != BLOCKED and one != self._last.get(id_)}
        tasks = ipaddress.ip_network(applied.node.underlay.node_network)
        for flow in self._list_open() if unsettled else ():
            service_id = shared.get((flow.protocol, flow.port), "")
            if service_id in unsettled and flow.backend:
                is_ours = ipaddress.ip_address(flow.backend) in tasks
                if is_ours != (states[service_id] == SERVING):
                    found[service_id] = PortHandover(state=states[service_id], draining=True)
        self._last = found
        return found
