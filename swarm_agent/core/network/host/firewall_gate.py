"""Decides when published ports obey the host's firewall, and loads the host's tables accordingly.

``kernel.gate_rules`` has the rules. Runs in the worker thread.

A firewall is active if its chains are in the kernel, if ufw is enabled, or if firewalld runs. A failed
check counts as active. The host itself, ``swarm0`` and the engine's bridges bypass the gate.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable
from typing import Final

from swarm_agent.core.network.kernel import (
    active_firewall,
    gate_filters,
    gate_rules,
    host_firewalls,
    namespaces,
    rules,
)
from swarm_agent.core.network.kernel.gate_rules import GateSettings
from swarm_agent.core.network.kernel.namespace_handles import NamespaceHandles
from swarm_agent.core.network.kernel.nft import Nft, NftError
from swarm_agent.core.network.kernel.ufw_fallback import UfwFallback
from swarm_agent.core.network.model.contract import HOST_LINK, PortKey
from swarm_agent.core.network.model.plan import Guards, NodePlan, PortPlan
from swarm_agent.core.objects.examination import Trouble
from swarm_agent.core.objects.labels.http_routes import PROXY_PORTS

log = logging.getLogger(__name__)

HOLD_S: Final = 60.0
"""How long the gate outlasts the firewall, which a restart removes too. Alone, it admits every client."""
RELOAD_S: Final = 30.0
"""How long the chains of an enabled ufw or a running firewalld may be missing before that is reported."""
RESTART_S: Final = 15.0
"""How long that report outlasts firewalld's process, so that its remedy, a restart, opens no port."""


class FirewallGate:
    """``obey``: false lets published ports bypass the firewall, as Docker's do."""

    def __init__(self, *, obey: bool, clock: Callable[[], float] = time.monotonic) -> None:
        self._obey = obey
        self._clock = clock
        self._missing_since: float | None = (
            None  # inf while a firewall is active; None before the first check
        )
        self._ufw = UfwFallback()
        self._ufw_missing_since = self._firewalld_missing_since = math.inf
        self._ufw_error = self._filter_error = self._firewalld_error = self._firewalld_gap = ""
        self._restart_until = -math.inf
        self._can_copy: bool | None = None
        self.is_proxy = False
        self.loaded: GateSettings | None = None

    def load(
        self, host: NamespaceHandles, node: NodePlan, ports: dict[PortKey, PortPlan], guards: Guards | None
    ) -> None:
        """Load the host's tables, with the gate if a firewall is active."""
        gate = self._prepare(host, node, guards)
        self._load(host, node, ports, gate)
        if gate is None:  # an earlier run may have had one
            self._remove_leftovers(host)

    def update(
        self, host: NamespaceHandles, node: NodePlan, ports: dict[PortKey, PortPlan], guards: Guards | None
    ) -> None:
        """Follow the firewall and the host's links, and load the host's tables if the gate has changed."""
        if (gate := self._prepare(host, node, guards)) != self.loaded:
            self._load(host, node, ports, gate)
            if gate is None:
                self._remove_leftovers(host)

    def forget(self, host: NamespaceHandles) -> None:
        """Remove the gate's other parts, after the host's tables have been deleted."""
        self.loaded = None
        self._ufw_missing_since = self._firewalld_missing_since = math.inf
        self._remove_leftovers(host)

    def list_errors(self) -> tuple[Trouble, ...]:
        if self.loaded is None:
            return ()
        found = []
        if not self._can_copy or self._filter_error:
            what = (
                "published ports are closed to outside clients, because the kernel cannot pass on packets "
                f"that the firewall accepts{self._filter_error}: install the modules nft_dup_ipv4, "
                "nft_dup_ipv6, sch_ingress, cls_bpf and act_mirred, and restart swarm-agent"
            )
            found.append(Trouble(code="FIREWALL_CLOSED", entry="published ports", what=what))
        if self._ufw_error and self.loaded.needs_seal:
            what = f"published ports may be closed, because ufw's rules cannot be copied: {self._ufw_error}"
            found.append(Trouble(code="FIREWALL_CLOSED", entry="ufw", what=what))
        if self._clock() - self._ufw_missing_since >= RELOAD_S:
            what = "ufw is enabled, but its rules are not loaded; published ports follow its saved rules"
            found.append(Trouble(code="FIREWALL_UNLOADED", entry="ufw", what=what))
        if self._clock() - self._firewalld_missing_since >= RELOAD_S:
            what = "firewalld runs, but its rules are not loaded; published ports are closed to outsiders"
            found.append(Trouble(code="FIREWALL_UNLOADED", entry="firewalld", what=what))
        return tuple(found)

    def _prepare(self, host: NamespaceHandles, node: NodePlan, guards: Guards | None) -> GateSettings | None:
        """Return the gate that the host needs, and set up what it relies on."""
        if not self._obey:
            return None
        self._follow_ufw(host, node)
        self._follow_firewalld()
        if not self._is_needed():
            return None
        if self._can_copy is None:
            self._can_copy = _test_copying(ipv6=node.ipv6 is not None)
        inner, members = ((HOST_LINK,), ()) if guards is None else (guards.inner, guards.members)
        links = {link.index: link for link in host.list_links().values()}
        # A bridge's ports never are the input interface, and containers add and remove them all the time.
        entrances = tuple(
            index
            for index, link in sorted(links.items())
            if link.up
            and link.name not in ("lo", *inner)
            and not (link.master in links and links[link.master].kind == "bridge")
        )
        try:
            gate_filters.apply(host.route, entrances)
            self._filter_error = ""
        except OSError as error:  # the gate drops a copy that has no filter
            if not self._filter_error:
                log.error("published ports are closed to outside clients: %s", error)
            self._filter_error = f" ({error})"
        has_ufw = self._ufw.is_enabled
        proxy_ports = PROXY_PORTS if has_ufw and self.is_proxy else ()
        # Only firewalld can turn its settings into rules, so no verdict is known without these. During a
        # reload it drops new connections itself, and a closed gate would open later than it does.
        admits = self._can_copy and self._firewalld_gap != "unloaded"
        return GateSettings(inner, members, entrances if admits else (), has_ufw, proxy_ports)

    def _follow_ufw(self, host: NamespaceHandles, node: NodePlan) -> None:
        generation = -1 if host_firewalls.unwatched() else host.watch.generation()
        try:
            self._ufw.update(generation, ipv6=node.ipv6 is not None)
            self._ufw_error = ""
        except OSError as error:
            if not self._ufw_error:
                log.warning("cannot copy the rules of ufw: %s", error)
            self._ufw_error = str(error)
        is_missing = self._ufw.is_missing
        self._ufw_missing_since = min(self._ufw_missing_since, self._clock()) if is_missing else math.inf

    def _follow_firewalld(self) -> None:
        """Note whether firewalld runs without its rules. A failed check changes nothing."""
        try:
            gap = active_firewall.detect_firewalld_gap()
            if not gap and self._clock() < self._restart_until and active_firewall.detect() != "firewalld":
                return
        except OSError as error:
            if not self._firewalld_error:
                log.warning("cannot detect whether firewalld runs without its rules: %s", error)
            self._firewalld_error = str(error)
            return
        if gap == "unloaded" != self._firewalld_gap:
            log.warning("published ports are closed to outside clients until firewalld loads its rules")
        self._firewalld_gap, self._firewalld_error = gap, ""
        self._firewalld_missing_since = min(self._firewalld_missing_since, self._clock()) if gap else math.inf
        is_reported = self._clock() - self._firewalld_missing_since >= RELOAD_S
        self._restart_until = self._clock() + RESTART_S if is_reported else -math.inf

    def _is_needed(self) -> bool:
        """Whether a firewall is active or enabled, or was so within ``HOLD_S``. In doubt, one is."""
        try:
            active = self._ufw.is_enabled or bool(self._firewalld_gap or active_firewall.detect())
            if self._missing_since is None:  # the agent may have restarted during a reload
                had_gate = active_firewall.has_chain("ip", "swarm", gate_rules.CHAIN)
                self._missing_since = math.inf if had_gate else -math.inf
        except OSError as error:
            if self._missing_since != math.inf:
                log.warning("cannot detect whether ufw or firewalld is active, assuming so: %s", error)
            active = True
        if active or self._missing_since is None:
            self._missing_since = math.inf
        elif self._missing_since == math.inf:
            self._missing_since = self._clock()
        return self._clock() - self._missing_since < HOLD_S

    def _load(
        self,
        host: NamespaceHandles,
        node: NodePlan,
        ports: dict[PortKey, PortPlan],
        gate: GateSettings | None,
    ) -> None:
        host.nft.run(rules.host_table(node, ports, gate))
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

    def _remove_leftovers(self, host: NamespaceHandles) -> None:
        """Remove the filters and ufw's fallback. A failure is harmless, because they need the gate."""
        try:
            self._ufw.remove()
            gate_filters.apply(host.route, ())
        except OSError as error:
            log.warning("cannot remove the unused filters for the host's firewall: %s", error)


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
