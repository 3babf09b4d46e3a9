"""Checks whether this host's network is still as configured, and repairs what other programs changed.

Owns what the checks found: containers' links that are gone, not on their bridge or without the network's MTU, and which entries other programs
changed. ``repair_loop`` decides when to check, ``reconciler`` knows what the network should be. A part that is untouched costs only a few reads.
"""

from __future__ import annotations

import contextlib
import logging
import math
import time
from collections.abc import Callable, Collection, Container, Iterable, Iterator
from functools import partial

from swarm_agent.core.network.host import entries, source_guard
from swarm_agent.core.network.host.firewall_gate import FirewallGate
from swarm_agent.core.network.host.guard_exemptions import Exemptions
from swarm_agent.core.network.host.repair_loop import POLL_S, NetworkTrouble
from swarm_agent.core.network.kernel import (
    container_links,
    host_firewalls,
    host_ipv6,
    links,
    rules,
    sysctl_conntrack,
    veth,
)
from swarm_agent.core.network.kernel import guards as guarding
from swarm_agent.core.network.kernel.differences import RULES, Difference, abridged, of_settings
from swarm_agent.core.network.kernel.encryption import Encryption
from swarm_agent.core.network.kernel.namespace_handles import NamespaceHandles, Spaces, noting, write_rules
from swarm_agent.core.network.kernel.nft import NftError
from swarm_agent.core.network.kernel.sysctl_conntrack import MissingPart
from swarm_agent.core.network.model.contract import HOST_LINK, NODE_NETNS, NODE_NETWORK_ID, WIREGUARD_NETNS
from swarm_agent.core.network.model.plan import EncryptionPlan, NodePlan, OverlayPlan, Plan
from swarm_agent.core.network.state_files import EndpointEntry, NetworkEntry, StateFiles
from swarm_agent.core.objects.examination import Repairs, Trouble

log = logging.getLogger(__name__)

# what one part of the network can fail with; the others are set up nevertheless
FAILURES = (OSError, NftError, MissingPart, KeyError, ValueError)
_FIREWALL_S = (
    2.0  # at least between two looks at others' rules, which may be many and change all the time, ...
)
_RELOAD_S = 0.5  # ... unless the last look found a change that matters: a firewall's reload makes several
_SETTLED_S = 5.0
"""What a link lacks within this time after it was made was not taken from it: it is being set up, on a host also by udev."""


def _touched(space: NamespaceHandles) -> bool:
    """Whether to check the namespace now. Changed neighbour and forwarding entries alone cause a check only every ``POLL_S``."""
    watch = space.watch
    entries_ = watch.entries and time.monotonic() - space.looked_at >= POLL_S
    return watch.stirred or watch.rules or entries_


def _is_looked_at(space: NamespaceHandles) -> None:
    space.watch.stirred = space.watch.entries = False
    space.looked_at = time.monotonic()


class NetworkRepair:
    """All methods but ``repaired`` run in the network's worker thread."""

    def __init__(self, journal: StateFiles, encryption: Encryption, gate: FirewallGate) -> None:
        self._journal = journal
        self._gate = gate
        self._encryption = encryption
        self.exemptions = Exemptions(journal)
        self.closed: tuple[Trouble, ...] = ()  # firewalls that drop the swarm's packets
        self._ways: frozenset[str] = frozenset()  # chains of others that have our rules
        self._gone: frozenset[str] = frozenset()  # containers' links known to have disappeared
        # links not on their bridge at the last check, by namespace
        self._loose: dict[str, frozenset[str]] = {}
        # containers' links that could not get the network's MTU yet
        self._unfit: frozenset[str] = frozenset()
        # containers' links by namespace, and the MTU that they had at the last check
        self._fit: dict[str, tuple[int, frozenset[str]]] = {}
        # containers' links on the node network that have their IPv6 address
        self._with_ipv6: frozenset[str] = frozenset()
        self._firewalls_due = 0.0  # when others' firewalls may be looked at again (time.monotonic)
        self._without_ipv6: frozenset[str] = frozenset()  # those that could not get one yet
        # the last check of containers' links that left nothing to do, by namespace: when, and the links
        self._checked: dict[str, tuple[object, frozenset[str]]] = {}
        self._polled_at = -math.inf  # when the kernel settings were last read
        self._poll = True  # whether the current check reads them
        self._repairs = Repairs()
        self._rebuilt: dict[
            str, float
        ] = {}  # when a bridge was last made anew, by namespace (time.monotonic)
        self._task_addresses: dict[str, str] = {}  # by containers' link; "" for a plain container
        self._tunnel_source = ""  # the data address, once all tunnels have it as their source
        self._host_kept = math.inf  # since when the host's settings have been as they should

    def look(
        self, spaces: Spaces, current: Plan, troubled: Collection[str], *, thorough: bool = False
    ) -> NetworkTrouble:
        """Check and repair what other programs may have changed. ``troubled``: ids of networks that the last look could not repair; ``thorough``: compare
        everything with the plan, also what the kernel has reported no change of."""
        spaces.read_news()
        self._poll = thorough or time.monotonic() - self._polled_at >= POLL_S
        if self._poll:
            self._polled_at = time.monotonic()
        if thorough:
            self._checked.clear()
            self.restore_files(current)
        with contextlib.suppress(*FAILURES):  # the checks below report a broken network
            self._set_tunnel_sources(spaces, current)
        checked, self._checked = self._checked, {}
        troubles: dict[str, str] = {}
        gone = self._joined()
        self._task_addresses = {port: a for port, a in self._task_addresses.items() if port in gone}
        parts: dict[str, tuple[str, Callable[..., None]]] = {}
        if current.encryption is not None:
            try:
                self._look_at_encryption(spaces, current.encryption, sure=bool(troubled))
            except FAILURES as error:
                what = f"encryption on this node cannot be repaired: {error}"
                troubles |= {id_: what for id_, overlay in current.overlays.items() if overlay.encrypted}
                if current.node is not None and current.node.encrypted:
                    troubles[NODE_NETWORK_ID] = what
        if current.node is not None:
            parts[NODE_NETWORK_ID] = NODE_NETNS, partial(self._look_at_node, spaces, current.node, current)
        for network_id, overlay in current.overlays.items():
            parts[network_id] = overlay.netns, partial(self._look_at_overlay, spaces, overlay)
        for network_id, (netns, look) in parts.items():
            try:
                space = spaces.get(netns)
                look(space, sure=thorough or network_id in troubled, rewrite=thorough)
                watch = space.watch
                version, ports = checked.get(netns, (None, frozenset()))
                if version != (watch, watch.version):
                    version = watch, watch.version  # first, so that a change during the check causes another
                    ports = self._look_at_ports(spaces, current, network_id, netns, sure=netns not in checked)
                if self._fit.get(netns, (0, None))[1] == ports and not self._loose.get(netns):
                    self._checked[netns] = version, ports
                gone -= ports
                if network_id in current.overlays:
                    self._drop_superseded(spaces, current.overlays[network_id], ports)
                if network_id == NODE_NETWORK_ID and ports != self._with_ipv6:
                    self.finish(spaces, current)
            except FAILURES as error:
                troubles[network_id] = f"network {network_id} of this node cannot be repaired: {error}"
        news, self._gone = frozenset(gone) - self._gone, frozenset(gone)
        return NetworkTrouble(troubles, news)

    def restore_files(self, current: Plan, intact: Container[str] = ()) -> None:
        """Restore what netd has to know."""
        self._tell(entries.restore(self._journal, current, intact))

    def _tell(self, found: Iterable[Difference]) -> None:
        now = time.monotonic()
        for code, entry, was in abridged(found):
            log.warning(f"{entry} {was}: repaired")
            self._repairs.add(Trouble(code=code, entry=entry, what=f"{entry} {was}, and was repaired"), now)

    def repaired(self) -> tuple[Trouble, ...]:
        """What other programs changed within the last hour."""
        return self._repairs.told(time.monotonic())

    def _set_tunnel_sources(self, spaces: Spaces, current: Plan) -> None:
        """Recreate the tunnels that were created before the host got its data address, as during a boot."""
        node = current.node
        if node is None or node.data_addr == self._tunnel_source:
            return
        if not spaces.has_had_address(node.data_addr):
            return
        if links.lacks_source(spaces.get(NODE_NETNS)):
            links.make_node(spaces, node, rewrite=False)
        for overlay in current.overlays.values():
            if links.lacks_source(spaces.get(overlay.netns)):
                links.make_overlay(spaces, overlay, rewrite=False)
        self._tunnel_source = node.data_addr

    def _look_at_encryption(self, spaces: Spaces, encryption: EncryptionPlan, *, sure: bool) -> None:
        space = spaces.get(WIREGUARD_NETNS)
        if not (sure or self._poll or space.watch.stirred):
            return
        space.watch.stirred = False
        with self._noting(space):
            self._encryption.make(spaces, encryption, following=True)

    def _look_at_overlay(
        self, spaces: Spaces, overlay: OverlayPlan, space: NamespaceHandles, *, sure: bool, rewrite: bool
    ) -> None:
        if not (sure or self._poll or _touched(space)):
            return
        with self._noting(space, spaces.host()) as found:
            changed = links.keep_overlay_sysctls(space, ipv6=bool(overlay.subnets6))
            found.extend(of_settings(changed or (), space.place))
            if sure or changed != [] or _touched(space):
                _is_looked_at(space)
                links.make_overlay(spaces, overlay, rewrite=rewrite)

    def _look_at_node(
        self,
        spaces: Spaces,
        node: NodePlan,
        current: Plan,
        space: NamespaceHandles,
        *,
        sure: bool,
        rewrite: bool,
    ) -> None:
        host = spaces.host()
        if not (sure or self._poll or host.watch.firewall or _touched(space) or _touched(host)):
            return
        self._gate.update(host, node, current.ports, current.guards)
        with self._noting(space, host) as found:
            changed = links.keep_node_sysctls(space, ipv6=node.ipv6 is not None)
            found.extend(of_settings(changed or (), space.place))
            of_host = self._keep_host(node, found)
            asked = host.watch.firewall or host_firewalls.unwatched()
            if sure or (asked and time.monotonic() >= self._firewalls_due):
                found.extend(self.open_forwarding(host, node))
            if not (sure or changed != [] or of_host != [] or _touched(space) or _touched(host)):
                return
            _is_looked_at(space)
            _is_looked_at(host)
            links.make_node(spaces, node, rewrite=rewrite)
            sysctl_conntrack.open_host_link()
            # Again, because the steps above can take seconds: after a flush, the old gate would admit all.
            self._gate.update(host, node, current.ports, current.guards)
            tables = [rules.host_table(node, current.ports, self._gate.loaded)]
            tables += [guarding.table(current.guards)] if current.guards is not None else []
            write_rules(host, *tables, rewrite=rewrite)

    def _keep_host(self, node: NodePlan, found: list[Difference]) -> list[str] | None:
        """Restore the host's own settings, and add them to ``found`` unless they are just being made. Returns as ``sysctl_conntrack.keep_host_sysctls``."""
        changed, now = sysctl_conntrack.keep_host_sysctls(node.ipv6), time.monotonic()
        if changed and now - self._host_kept >= _SETTLED_S:
            found += of_settings(changed, "")
        if changed != [] or self._host_kept == math.inf:
            self._host_kept = now
        return changed

    @contextlib.contextmanager
    def _noting(self, *spaces: NamespaceHandles) -> Iterator[list[Difference]]:
        """Remember what other programs changed in these namespaces, from how it is repaired meanwhile."""
        found: list[Difference] = []
        try:
            with noting(*spaces) as found:
                yield found
        finally:
            self._tell(found)
            for space in spaces:
                if any(difference.entry == f"bridge br0{space.place}" for difference in found):
                    self._rebuilt[space.name or ""] = time.monotonic()

    def open_forwarding(self, host: NamespaceHandles, node: NodePlan) -> list[Difference]:
        """Let the node network's packets through the host's firewalls. One that stays closed is no reason to do without the rest of the network. Returns
        what another program had taken out."""
        host.watch.firewall = False
        before, had = self.closed, self._ways
        ways = host_firewalls.open_forwarding(host.nft, ipv6=node.ipv6 is not None and node.ipv6.outside)
        self.closed = tuple(
            Trouble(code="FIREWALL_CLOSED", entry=way.place, what=way.fault) for way in ways if way.fault
        )
        self._ways = frozenset(way.place for way in ways if not way.fault)
        stirred = self._ways != had or any(way.opened for way in ways)
        self._firewalls_due = time.monotonic() + (_RELOAD_S if stirred else _FIREWALL_S)
        for closed in self.closed:
            if closed not in before:
                log.warning(closed.what)
        return [
            Difference(RULES, f"rules for {HOST_LINK} in {way.place}", "were missing")
            for way in ways
            if way.opened and way.place in had
        ]

    def recheck(self, spaces: Spaces, current: Plan, intact: Container[str]) -> None:
        """Check what changes without a notification and is too costly to poll."""
        self.restore_files(current, intact)
        self._checked.clear()
        spaces.host().watch.firewall = True
        if current.node is not None and current.node.ipv6 is not None and current.node.ipv6.outside:
            host_ipv6.keep_addresses()

    def _joined(self) -> set[str]:
        """Names of the links that containers should have: one for each endpoint that the engine created through netd and has not deleted."""
        return {veth.port_name(key) for key in self._journal.keys(EndpointEntry)}

    def _look_at_ports(
        self, spaces: Spaces, current: Plan, network_id: str, netns: str, *, sure: bool
    ) -> frozenset[str]:
        """Put containers' links back on their bridge; returns the names of the existing ones.

        ``sure``: also check what changes without a notification.
        """
        entry = self._journal.get(NetworkEntry, network_id)
        if entry is None:
            self._fit.pop(netns, None)
            return frozenset()
        mtu, known = self._fit.get(netns, (0, frozenset()))
        if mtu != entry.mtu or time.monotonic() - self._rebuilt.get(netns, -math.inf) < _SETTLED_S:
            known = frozenset()  # what their links lack now was not taken from them
        with noting(
            spaces.get(netns), is_young=lambda link: veth.is_port(link) and link not in known
        ) as found:
            there, self._loose[netns] = container_links.make_ports(
                spaces,
                netns,
                self._loose.get(netns, frozenset()),
                self._mac_behind,
                hairpin=entry.hairpin,
                isolated=entry.isolated,
            )
            if entry.locked or not known:  # without the guard, only an earlier process has locked any
                verdicts = self.exemptions.decide(current.tasks.values()) if entry.locked else {}
                thorough = sure or not known <= there  # a link that has left may have had another's entry
                source_guard.keep_locks(
                    spaces.get(netns), self._mac_behind, verdicts, guarded=entry.locked, thorough=thorough
                )
            self.keep_mtu(spaces, netns, entry.mtu)
        self._tell(found)
        self._fit[netns] = (entry.mtu, there - self._unfit)
        return there

    def update_exemptions(self, spaces: Spaces, current: Plan) -> None:
        """Guard or exempt running containers, after a change of which the kernel reports nothing."""
        if current.node is None or not current.node.guarded:
            return
        verdicts = self.exemptions.decide(current.tasks.values())
        for netns in (NODE_NETNS, *(overlay.netns for overlay in current.overlays.values())):
            try:
                source_guard.keep_locks(spaces.get(netns), self._mac_behind, verdicts, guarded=True)
            except FAILURES:  # the next check repeats it, and reports the fault
                self._checked.pop(netns, None)

    def _drop_superseded(self, spaces: Spaces, overlay: OverlayPlan, ports: frozenset[str]) -> None:
        """Delete the links of ended tasks whose address is now on another host, and would attract its traffic.

        An engine that is down leaves them behind.
        """
        endpoint_of = self._endpoints()
        for port in ports if overlay.remotes else ():
            if port not in self._task_addresses and (endpoint := endpoint_of(port)) is not None:
                self._task_addresses[port] = "" if endpoint.attachment else endpoint.address
            address = self._task_addresses.get(port)
            superseded = address in overlay.remotes and address not in overlay.locals
            if superseded and spaces.get(overlay.netns).route.delete_link(port):
                log.info(f"removed link {port} of an ended task: {address} is now on another host")

    def finish(self, spaces: Spaces, current: Plan) -> None:
        """Give new containers their IPv6 addresses on the node network."""
        if current.node is None or current.node.ipv6 is None:
            return
        ports = container_links.ports_in(spaces, NODE_NETNS)
        new, gateway = ports - self._with_ipv6, current.node.gateway6
        tried = container_links.give_ipv6(spaces, new, gateway, self._endpoints()) if new else {}
        for port, why in tried.items():
            if why and port not in self._without_ipv6:
                log.warning(f"container of {port} has no IPv6 address for published ports yet: {why}")
        self._without_ipv6 = frozenset(port for port, why in tried.items() if why)
        self._with_ipv6 = self._with_ipv6 & ports | tried.keys() - self._without_ipv6

    def keep_mtu(self, spaces: Spaces, netns: str, mtu: int) -> None:
        """Give running containers the network's MTU. Those that cannot have it yet are tried again at each check."""
        failed = container_links.keep_mtu(spaces, netns, mtu, self._endpoints())
        for port, why in failed.items():
            if port not in self._unfit:
                log.warning(
                    f"container of {port} keeps its old MTU for now, and may lose large packets: {why}"
                )
        if self._unfit or failed:
            self._unfit = self._unfit - container_links.ports_in(spaces, netns) | failed.keys()

    def _mac_behind(self, port: str) -> str:
        endpoint = self._endpoints()(port)
        return endpoint.mac if endpoint is not None else ""

    def _endpoints(self) -> Callable[[str], EndpointEntry | None]:
        """A function that finds the engine's endpoint with a link. The directory is listed once, if at all."""
        keys: dict[str, str] = {}

        def endpoint_of(port: str) -> EndpointEntry | None:
            if not keys:
                keys.update({veth.port_name(key): key for key in self._journal.keys(EndpointEntry)})
            key = keys.get(port)
            return self._journal.get(EndpointEntry, key) if key else None

        return endpoint_of
