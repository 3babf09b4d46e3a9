"""Keeps the node's description up to date, with its conditions, and reports each change to the leader.

The last description is saved, so that an agent can start while its engine is unavailable.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from swarm_agent.core.agent.conditions import LocalConditions
from swarm_agent.core.agent.engine.engine_health import EngineHealth
from swarm_agent.core.agent.network_applier import NetworkApplier
from swarm_agent.core.agent.session.describe import Certified, describe, volume_events
from swarm_agent.core.agent.session.handover_reporter import HandoverReporter
from swarm_agent.core.agent.session.held_ports import HeldPorts
from swarm_agent.core.ca import ca
from swarm_agent.core.ca.tokens import root_digest
from swarm_agent.core.node.context import NodeContext
from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.node.state import DESCRIPTION, NodeStateFiles
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.stored.records import HostNet, NodeDescription
from swarm_agent.core.system import ticks
from swarm_agent.core.system.durable_files import read_written, remove_written, write_atomically
from swarm_agent.core.system.waiting import wait_for_event
from swarm_agent.version import compute_version

log = logging.getLogger(__name__)

DESCRIBE_EVERY_S = 20.0
ENGINE_AT_START_S = 3.0


class NodeDescriber:
    def __init__(
        self,
        context: NodeContext,
        node_files: NodeStateFiles,
        views: NetworkApplier,
        report: Callable[[NodeDescription], None],
        parts: Iterable[NodePart],
    ) -> None:
        self._parts = parts
        self._config, self._environment = context.config, context.environment
        self._engine, self._network = context.engine, context.network
        self._node_files = node_files
        self._views = views
        self._report = report
        self._description = NodeDescription()
        self._reported = NodeDescription()  # the description last sent to a manager
        self._held_ports = HeldPorts()
        self._host_net = HostNet()
        self.info: dict[str, Any] = {}  # the engine's last response to /info
        self.on_pooled: Callable[[list[str]], None] = lambda _names: None  # as in ``describe``
        self._unlimited_logs = False
        self._mtu = 0  # the last one that was known
        self._describing = asyncio.Lock()  # an older description must not overtake a newer one
        self.due = asyncio.Event()  # set it to have the node described again soon
        self.conditions = LocalConditions(self.report_change)
        self.handover = HandoverReporter(self._network, views, self.report_change)
        self.health = EngineHealth(
            self._engine, self.conditions, self._environment.engine_disks(), self._network.check_netd
        )

    def _record_info(self, info: dict[str, Any]) -> None:
        self.health.record_info(info)
        self.info = info
        self._unlimited_logs = has_unlimited_logs(info, self._environment.engine_settings)

    async def _describe(self) -> None:
        """Update the description. Raises the engine's errors. An unreadable network keeps its last state."""
        self._network.use_key(ca.derived_key(self._node_files.identity.key, "WireGuard"))
        try:
            self._host_net = await self._network.host_net()
        except (SwarmError, OSError) as err:
            log.warning("cannot read the addresses and routes of this host: %s", err)
        described = await describe(
            self._engine,
            self._describe_certificate(),
            self._config.generic,
            self._held_ports.ports,
            self._host_net,
            self._node_files.membership.data_addr,
            self._record_info,
            self.on_pooled,
        )
        # The link may be down for a moment, and the whole swarm follows its MTU.
        self._mtu = described.mtu or self._mtu
        described = msgspec.structs.replace(described, mtu=self._mtu, unlimited_logs=self._unlimited_logs)
        for part in self._parts:
            described = part.describe(described)
        changed, self._description = described != self._description, described
        if changed:
            await self._environment.write_state(save_description, self._node_files.state_dir, described)

    async def start(self) -> None:
        """Fall back on the saved description: the node's tasks and its manager do not need the engine."""
        saved = load_description(self._node_files.state_dir)
        self._description = saved or self._description
        try:
            async with asyncio.timeout(ENGINE_AT_START_S if saved else None):
                await self._describe()
        except (SwarmError, TimeoutError) as err:
            if saved is None:
                raise
            self.health.set_unavailable(f"the Docker Engine is unavailable: {str(err) or 'no response'}")

    def _describe_certificate(self) -> Certified:
        identity = self._node_files.identity
        issuer = ca.issuer_of(identity.cert, identity.root)
        return Certified(*(issuer or (b"", b"")), root_digest(identity.root))

    async def watch_volumes(self) -> None:
        async for _ in volume_events(self._engine):
            self.due.set()

    async def watch_ports(self) -> None:
        """Poll for ports in use, because the kernel sends no event when a program begins to listen.

        WireGuard sends none either, and shares this timer.
        """
        while True:
            try:
                if (
                    self._held_ports.look(await self._network.port_holders())
                    or await self._has_tunnel_changed()
                ):
                    self.due.set()
                await self._views.look_at_ports()
            except (SwarmError, OSError) as err:
                log.warning("cannot check which ports of this host are in use: %s", err)
            await asyncio.sleep(ticks.compute_delay(self._held_ports.poll_s))

    async def _has_tunnel_changed(self) -> bool:
        """Whether WireGuard has started or reached other peers. It is read only while that is awaited."""
        view, known = self._views.told, self._host_net
        is_awaited = view is not None and (
            view.is_encryption_pending or (view.encrypted and not known.tunnel_key)
        )
        if not (is_awaited or known.tunnel_peers):
            return False
        found = await self._network.host_net()
        return (found.tunnel_key, found.tunnel_peers) != (known.tunnel_key, known.tunnel_peers)

    async def run(self) -> None:
        while True:
            await wait_for_event(self.due, ticks.compute_delay(DESCRIBE_EVERY_S))
            self.due.clear()
            await self.send()

    async def send(self) -> bool:
        try:
            async with self._describing:
                with self.health.expect_response():
                    await self._describe()
        except (SwarmError, OSError) as err:
            log.warning("cannot describe this node: %s", err)
            return False
        self.report_change()
        return True

    def _build(self) -> NodeDescription:
        whole = msgspec.structs.replace(
            self._description, conditions=self.conditions.current, port_handover=self.handover.status
        )
        for part in self._parts:
            whole = part.add_status(whole)
        return whole

    def build_for_hello(self) -> NodeDescription:
        """Return the description for a new session, and count it as reported."""
        self._reported = self._build()
        return self._reported

    def report_change(self) -> None:
        whole = self._build()
        if whole != self._reported:
            self._reported = whole
            self._report(whole)


def load_description(state_dir: Path) -> NodeDescription | None:
    """Return None also after an upgrade, because an older release may have run without saving it."""
    try:
        saved = msgspec.msgpack.decode(read_written(state_dir / DESCRIPTION), type=NodeDescription)
    except (OSError, msgspec.DecodeError):
        return None
    return saved if saved.agent_version == compute_version() else None


def save_description(state_dir: Path, description: NodeDescription) -> None:
    """Replace the file, or else remove it: an outdated list of volumes would report data as deleted."""
    try:
        write_atomically(state_dir / DESCRIPTION, msgspec.msgpack.encode(description))
    except OSError as err:
        log.info("cannot save this node's description: %s", err)
        with contextlib.suppress(OSError):
            remove_written(state_dir / DESCRIPTION)


def has_unlimited_logs(info: Mapping[str, Any], read_settings: Callable[[], Mapping[str, object]]) -> bool:
    """Return whether the engine lets the logs of containers grow without a limit.

    Its ``/info`` has the log driver but not its options, so these come from ``daemon.json``.
    """
    if info.get("LoggingDriver") != "json-file":
        return False
    configured = read_settings().get("log-opts")
    return not (isinstance(configured, dict) and "max-size" in configured)
