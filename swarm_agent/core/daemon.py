"""Connects this host's node with the API, whose backend it is."""

from __future__ import annotations

import asyncio
import logging
import random
import socket
from collections.abc import AsyncGenerator, Mapping
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import TYPE_CHECKING

from swarm_agent.core.agent.attached.attachment_watcher import AttachmentWatcher
from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.agent.tasks.task_socket import TaskSocket
from swarm_agent.core.api.access import TcpAccess
from swarm_agent.core.api.api_socket import ApiSocket
from swarm_agent.core.api.backend import RemoteManager
from swarm_agent.core.api.cluster_events import ClusterEvents
from swarm_agent.core.api.router import HEADERS, Api
from swarm_agent.core.ca.ca import Source
from swarm_agent.core.config import AgentConfig
from swarm_agent.core.environment import Environment
from swarm_agent.core.extensions import DaemonServer, Extensions
from swarm_agent.core.http.hijacked_streams import StreamLedger
from swarm_agent.core.http.server import HttpServer
from swarm_agent.core.network.model.contract import NetworkView, NodeNetwork
from swarm_agent.core.node import shutdown
from swarm_agent.core.node.context import NodeContext
from swarm_agent.core.node.discovery_socket import DiscoverySocket
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.node.node import LocalNode
from swarm_agent.core.objects.errors import (
    NoLeader,
    NotLeading,
    Unavailable,
)
from swarm_agent.core.objects.ids import new_id
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.objects.underlay import Underlay
from swarm_agent.core.rpc.grpc import Grpc
from swarm_agent.core.rpc.messages import (
    CommandReply,
    ContainerPort,
    DiscoveryQuery,
    DiscoveryResponse,
    ManagerHealth,
    Order,
    UsageQuery,
    UsageResponse,
)
from swarm_agent.core.store import ApplyResult, Group, Store
from swarm_agent.core.system import service_manager
from swarm_agent.core.system.parts import Parts
from swarm_agent.core.system.stalls import LagWatcher

if TYPE_CHECKING:
    from swarm_agent.core.api.leader.extensions import Admission
    from swarm_agent.core.ca.external import ExternalSigner
    from swarm_agent.core.control.controllers import Controllers
    from swarm_agent.core.manager.audit import AuditEntry
    from swarm_agent.core.manager.leadership import Leadership
    from swarm_agent.core.manager.log_reading import LogLine, LogQuery
    from swarm_agent.core.manager.manager import Manager

log = logging.getLogger(__name__)


class Daemon:
    """One agent process. Implements ``core.api.backend.Backend``."""

    def __init__(
        self,
        config: AgentConfig,
        engine: EngineClient,
        network: NodeNetwork,
        rng: random.Random,
        extensions: Extensions,
        environment: Environment | None = None,
    ) -> None:
        self.config = config
        self.engine = engine
        self.rng = rng
        self.extensions = extensions
        self._environment = environment or Environment(rpc=Grpc(Path(f"{config.socket}.rpc")))
        self._events: ClusterEvents | None = None
        self._events_of: Store | None = None
        self._shutdown_lock, self._has_stopped_tasks = asyncio.Lock(), False
        self.api = Api(self)
        self.server = HttpServer(self.api.handle, StreamLedger(config.socket), HEADERS)
        self._socket = ApiSocket(config.socket, config.engine_socket, Path(config.state_dir) / "net")
        client_ca = extensions.api.client_ca(self) if extensions.api.client_ca else None
        self._tcp = TcpAccess(self.server, Path(config.api_tls_dir), client_ca)
        self._listeners = [create(self) for create in extensions.listeners]
        self.lag = LagWatcher(lambda: self.is_manager)
        self.monitors: Parts[DaemonServer] = Parts()
        for create in extensions.monitors:
            self.monitors.add(create(self))
        self.discovery = DiscoverySocket(
            Path(f"{config.socket}.discovery"),
            self._query_discovery,
            self._environment.write_state,
            self._needs_discovery,
        )
        task_socket = TaskSocket(
            config.socket,
            config.engine_socket,
            config.task_socket == "swarm",
            config.state_dir,
            self.discovery,
        )
        self.host = LocalNode(
            NodeContext(
                config,
                engine,
                network,
                self._execute,
                self.new_id,
                rng,
                self._environment,
                task_socket,
                extensions,
            )
        )

    # --- life ----------------------------------------------------------------------------------------------------
    async def start(self) -> None:
        """Start the servers, then resume this host's membership."""
        kept = service_manager.kept()
        self.discovery.resume(kept)
        self.server.listen(await self._socket.open(kept))
        if self.config.api_addr:
            self._tcp.start(self.config.api_addr)
        for server in (*self._listeners, *self.monitors):
            await server.start()
        self.lag.start()
        self.resume()

    def resume(self) -> None:
        """Start as a member again if this host was one."""
        self.host.resume()

    async def stop_tasks(self) -> None:
        """Stop this host's tasks, because it shuts down. A later call does not wait for the network again."""
        async with self._shutdown_lock:
            if self._has_stopped_tasks:
                return
            log.info("the host is shutting down; stopping its tasks")
            state_dir, write = Path(self.config.state_dir), self._environment.write_state
            member = self.member
            containers = member.workload.containers if member else self._environment.containers(self.engine)
            await shutdown.HostShutdown(member, containers, state_dir, write).run()
            self._has_stopped_tasks = True

    async def stop(self, *, pausing: bool = False) -> None:
        """``pausing``: the process is expected to start again within seconds."""
        await self._socket.close()
        await self._tcp.stop()
        for listener in self._listeners:
            await listener.stop()
        await self.server.stop()
        await self.host.stop(pausing=pausing)
        await self.discovery.stop()
        await self.lag.stop()
        for monitor in self.monitors:
            await monitor.stop()
        await self.engine.close()

    async def _query_discovery(self, query: DiscoveryQuery) -> DiscoveryResponse:
        if self.member is None:
            raise Unavailable(f"this node is {self.state}")
        return await self.member.leader.query_discovery(query)

    def _needs_discovery(self) -> bool:
        return (
            self.state != "inactive" if self.member is None else self.member.workload.worker.needs_discovery()
        )

    # --- Backend: this node ------------------------------------------------------------------------------------------
    @property
    def member(self) -> LocalMember | None:
        return self.host.member

    @property
    def state(self) -> str:
        return self.host.state

    @property
    def error(self) -> str:
        return self.host.error

    @property
    def node_id(self) -> str:
        return self.host.node_id

    @property
    def node_addr(self) -> str:
        return self.host.node_addr

    @property
    def role(self) -> str:
        return self.host.role

    @property
    def admission(self) -> Admission:
        return self.extensions.api.load_manager().admission

    @property
    def own_ports(self) -> Mapping[PortKey, str]:
        cluster = self.store.cluster if self.is_manager else None
        underlay = cluster.underlay if cluster is not None else Underlay()
        return self.config.own_ports | {("udp", underlay.vxlan_port): "overlay networks between hosts"}

    @property
    def is_manager(self) -> bool:
        return self.member is not None and self.member.manager is not None

    @property
    def is_leader(self) -> bool:
        return (
            self.member is not None
            and self.member.manager is not None
            and self.member.manager.replica.is_leader
        )

    def remote_managers(self) -> list[RemoteManager]:
        if self.member is None:
            return []
        known = [RemoteManager(m.node_id, m.addr) for m in self.member.membership.managers]
        manager = self.member.manager
        if manager is not None and all(m.node_id != self.node_id for m in known):
            known.append(RemoteManager(self.node_id, manager.settings.manager_addr))
        return known

    async def manager_health(self) -> dict[str, ManagerHealth]:
        return await self.manager.leader.health()

    def describe_tls_port(self, host: str) -> tuple[int, str]:
        return self._tcp.describe(host)

    @property
    def attachments(self) -> AttachmentWatcher | None:
        return self.member.workload.attachments if self.member is not None else None

    def get_overlay_names(self) -> dict[str, str]:
        return self.member.views.overlay_names if self.member is not None else {}

    def network_view(self) -> NetworkView | None:
        return self.member.views.told if self.member is not None else None

    # --- Backend: the cluster's state ----------------------------------------------------------------------------------
    @property
    def store(self) -> Store:
        return self.manager.store

    @property
    def manager(self) -> Manager:
        if (member := self.host.member) is None or (manager := member.manager) is None:
            raise NoLeader
        return manager

    @property
    def controllers(self) -> Controllers:
        return self._get_leadership().control.controllers

    @property
    def leader_parts(self) -> Parts[object]:
        return self._get_leadership().parts

    def _get_leadership(self) -> Leadership:
        leadership = self.manager.replica.leadership
        if leadership is None:
            raise NotLeading
        return leadership

    @property
    def state_dir(self) -> str:
        return self.config.state_dir

    async def propose(self, groups: tuple[Group, ...], by: str = "", did: str = "") -> ApplyResult:
        return await self.manager.replica.propose(groups, by, did)

    def hold_services(self) -> AbstractAsyncContextManager[None]:
        return self.manager.replica.hold_services()

    def audited(self) -> list[AuditEntry]:
        return list(self.manager.audit.entries)

    async def query_usage(self, query: UsageQuery) -> UsageResponse:
        return await self.manager.leader.query_usage(query)

    async def read_barrier(self) -> None:
        await self.manager.replica.read_barrier()

    async def staleness(self) -> float:
        return await self.manager.contact.catch_up()

    async def started(self, within_s: float) -> None:
        await self.host.started(within_s)

    def leaderless_s(self) -> float:
        return self.manager.contact.measure_loss()

    async def ask_leader(self, order: Order) -> CommandReply:
        await self.manager.replica.wait_for_conversion()
        return await self.manager.leader.execute(order)

    async def _execute(self, order: Order) -> CommandReply:
        """Serve a command that another manager sent to this one as the leader."""
        from swarm_agent.core.api.leader.execute import serve  # noqa: PLC0415

        return await serve(self, order)

    def logs(self, query: LogQuery) -> AsyncGenerator[list[LogLine], None]:
        return self.manager.read_logs(query)

    async def engine_of(self, node_id: str, target: ContainerPort | None = None) -> socket.socket:
        return await self.manager.tunnels.open(node_id, target)

    def new_id(self) -> str:
        return new_id(self.rng)

    @property
    def certificates(self) -> Source:
        return self._environment.certificates

    @property
    def external_signer(self) -> ExternalSigner:
        from swarm_agent.core.ca.external import ExternalSigner  # noqa: PLC0415

        return ExternalSigner(lambda: self.member.node_files.identity if self.member is not None else None)

    @property
    def certificate_trouble(self) -> str:
        return self.member.managing.certificate.trouble if self.member is not None else ""

    def now(self) -> int:
        return self._environment.now()

    def cluster_events(self) -> ClusterEvents | None:
        if self.member is None or self.member.manager is None:
            return None
        store = self.member.manager.store
        if self._events_of is not store:
            with self.member.manager.supervisor.adopt("events"):
                self._events, self._events_of = ClusterEvents(store, self.now), store
        return self._events
