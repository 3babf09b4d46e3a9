"""What a plan needs to know about the host's own links. Runs in the worker thread."""

from __future__ import annotations

import logging

from swarm_agent.core.network.kernel import host_ipv6, uplinks
from swarm_agent.core.network.kernel.namespace_handles import NamespaceHandles
from swarm_agent.core.network.model.plan import HostIPv6

log = logging.getLogger(__name__)


class HostLinks:
    """Reads the links again only after the kernel has reported a change."""

    def __init__(self, *, forward_ipv6: bool) -> None:
        self._forward_ipv6 = forward_ipv6
        self._uplinks: frozenset[str] = frozenset()  # the engine's bridges that lead to other hosts
        self._ipv6: tuple[bool, list[str]] = False, []
        self._read_for: dict[str, tuple[object, ...]] = {}

    def list_inner(self, host: NamespaceHandles, bridges: tuple[str, ...], data_addr: str) -> tuple[str, ...]:
        """Return the bridges that have only containers behind them."""
        host.watch.read()
        key = host.watch, host.watch.version, bridges, data_addr
        if self._read_for.get("uplinks") != key:
            found = uplinks.look(bridges, data_addr, host.route)
            for bridge in sorted(found - self._uplinks):
                log.warning(
                    f"the engine's bridge {bridge} is also this host's link to other hosts, so containers "
                    "on it can reach the swarm's control ports"
                )
            self._uplinks, self._read_for["uplinks"] = found, key
        return tuple(bridge for bridge in bridges if bridge not in self._uplinks)

    def read_ipv6(self, host: NamespaceHandles, bridges: frozenset[str]) -> HostIPv6:
        host.watch.read()
        inner = bridges - self._uplinks
        key = host.watch, host.watch.version, inner
        if self._read_for.get("ipv6") != key:
            self._ipv6, self._read_for["ipv6"] = host_ipv6.read_links(host.route, inner), key
        address, links = self._ipv6
        return host_ipv6.look(links, address=address, allowed=self._forward_ipv6)
