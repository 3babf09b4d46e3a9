"""Decides when published ports obey the host's firewall, and loads the host's tables accordingly.

``kernel.gate_rules`` has the rules. Runs in the worker thread.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable
from typing import Final

from swarm_agent.core.network.kernel import active_firewall, gate_rules, namespaces, rules
from swarm_agent.core.network.kernel.gate_rules import GateSettings
from swarm_agent.core.network.kernel.host_firewalls import HostTables
from swarm_agent.core.network.kernel.nft import Nft, NftError
from swarm_agent.core.network.model.contract import HOST_LINK, PortKey
from swarm_agent.core.network.model.plan import Guards, NodePlan, PortPlan
from swarm_agent.core.objects.examination import Trouble

log = logging.getLogger(__name__)

HOLD_S: Final = 60.0
"""How long the gate outlasts the firewall, which a reload removes too. Alone, it admits every client."""


class FirewallGate:
    """``obey``: false lets published ports bypass the firewall, as Docker's do."""

    def __init__(self, *, obey: bool, clock: Callable[[], float] = time.monotonic) -> None:
        self._obey = obey
        self._clock = clock
        self._missing_since: float | None = (
            None  # inf while a firewall is active; None before the first check
        )
        self._can_copy: bool | None = None
        self.loaded: GateSettings | None = None

    def load(
        self, nft: HostTables, node: NodePlan, ports: dict[PortKey, PortPlan], guards: Guards | None
    ) -> None:
        """Load the host's tables, with the gate if a firewall is active."""
        self.detect()
        self._load(nft, node, ports, self._plan(node, guards))
        if self.loaded is not None:
            _accept_copies()

    def update(
        self, nft: HostTables, node: NodePlan, ports: dict[PortKey, PortPlan], guards: Guards | None
    ) -> None:
        """Load the host's tables if the gate has changed."""
        if (gate := self._plan(node, guards)) != self.loaded:
            self._load(nft, node, ports, gate)
        if gate is not None:
            _accept_copies()

    def detect(self) -> None:
        """Check whether a firewall is active. In doubt, one is."""
        if not self._obey:
            return
        try:
            active = bool(active_firewall.detect())
            if self._missing_since is None:  # the agent may have restarted during a reload
                had_gate = active_firewall.has_chain("ip", "swarm", gate_rules.CHAIN)
                self._missing_since = math.inf if had_gate else -math.inf
        except OSError as error:
            if self._missing_since != math.inf:
                log.warning("cannot detect whether ufw or firewalld is active, assuming so: %s", error)
            active = True
        if active:
            self._missing_since = math.inf
        elif self._missing_since == math.inf:
            self._missing_since = self._clock()

    def list_errors(self) -> tuple[Trouble, ...]:
        if self.loaded is None or self.loaded.can_copy:
            return ()
        what = (
            "published ports are closed to outside clients, because the kernel cannot pass on packets that "
            "the firewall accepts: install the modules nft_dup_ipv4 and nft_dup_ipv6, and restart swarm-agent"
        )
        return (Trouble(code="FIREWALL_CLOSED", entry="published ports", what=what),)

    def _plan(self, node: NodePlan, guards: Guards | None) -> GateSettings | None:
        if self._missing_since is None or self._clock() - self._missing_since >= HOLD_S:
            return None
        if self._can_copy is None:
            self._can_copy = _test_copying(ipv6=node.ipv6 is not None)
        if guards is None:
            return GateSettings((HOST_LINK,), (), self._can_copy)
        return GateSettings(guards.inner, guards.members, self._can_copy)

    def _load(
        self, nft: HostTables, node: NodePlan, ports: dict[PortKey, PortPlan], gate: GateSettings | None
    ) -> None:
        nft.run(rules.host_table(node, ports, gate))
        if gate is not None and self.loaded is None:
            log.info("published ports obey this host's firewall")
        elif gate is None and self.loaded is not None:
            log.info("neither ufw nor firewalld is active: published ports are open to all clients")
        if gate is not None and node.ipv6 is not None and node.ipv6.outside and not node.ipv6.loopback:
            log.warning(
                "published ports are closed to outside IPv6 clients, because lo has no IPv6: "
                "set net.ipv6.conf.lo.disable_ipv6=0"
            )
        self.loaded = gate


def close_for_shutdown() -> None:
    """Refuse new outside connections if the host has a gate.

    firewalld removes its rules during a shutdown, while published ports still lead to other nodes.
    """
    try:
        gated = [ip for ip in ("ip", "ip6") if active_firewall.has_chain(ip, "swarm", gate_rules.COPY_CHAIN)]
        Nft().run("".join(map(gate_rules.build_closing, gated)))
    except (OSError, NftError) as error:
        log.warning("cannot close the published ports before the firewall stops: %s", error)


def _test_copying(*, ipv6: bool) -> bool:
    try:
        with namespaces.entered_new():
            Nft().run(gate_rules.build_test(ipv6=ipv6))
    except NftError as error:
        log.error("published ports are closed to outside clients: the kernel cannot copy packets: %s", error)
        return False
    except OSError as error:  # no result; loading the real rules will report the cause
        log.warning("cannot test whether this host's kernel can copy packets, assuming so: %s", error)
    return True


def _accept_copies() -> None:
    """Loosen a strict reverse path filter on ``lo``, where copies arrive. Their originals have passed it."""
    if max(namespaces.read_sysctl(f"net/ipv4/conf/{link}/rp_filter") for link in ("all", "lo")) == "1":
        namespaces.set_sysctl("net/ipv4/conf/lo/rp_filter", "2")
