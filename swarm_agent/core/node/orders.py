"""Passes each of the leader's messages to the parts of the member that it concerns."""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine, Iterable
from typing import Any

import msgspec

from swarm_agent.core.agent.network_applier import NetworkApplier
from swarm_agent.core.agent.session.assigned import Assigned
from swarm_agent.core.agent.session.engine_tunnel import open_tunnel
from swarm_agent.core.agent.session.handover_reporter import HandoverReporter
from swarm_agent.core.agent.session.log_sender import LogSender
from swarm_agent.core.agent.session.manager_clients import ManagerClients
from swarm_agent.core.ca.join_server import ManagerAddress
from swarm_agent.core.network.model.contract import NetworkView
from swarm_agent.core.node.context import NodeContext
from swarm_agent.core.node.extensions import NodePart, PartOrder
from swarm_agent.core.node.manager_role import ManagerRole
from swarm_agent.core.node.state import NodeStateFiles
from swarm_agent.core.node.workload import Workload
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.rpc.grpc import Client
from swarm_agent.core.rpc.messages import (
    ExaminationWanted,
    LogsWanted,
    Piece,
    Trust,
    TunnelWanted,
)
from swarm_agent.core.system.supervision import Supervisor

log = logging.getLogger(__name__)


class MemberOrders:
    """Implements ``agent.session.Orders``. Call ``attach`` before the session runs."""

    def __init__(
        self,
        context: NodeContext,
        node_files: NodeStateFiles,
        connect: Callable[[str], Client],
        supervisor: Supervisor,
        removed: Callable[[], Coroutine[Any, Any, None]],
    ) -> None:
        self._context = context
        self._node_files = node_files
        self._supervisor = supervisor
        self._readers = ManagerClients(connect)
        self.logs = LogSender(context.engine, self._readers)
        self.removed = removed

    def attach(
        self,
        workload: Workload,
        views: NetworkApplier,
        handover: HandoverReporter,
        managing: ManagerRole,
        parts: Iterable[NodePart],
    ) -> None:
        """Set the recipients. They report to the session, so they are built after it and after its orders."""
        worker = self._worker = workload.worker
        self._views, self._handover = views, handover
        self._managing, self._parts = managing, parts
        self.statuses, self.lease_wanted = worker.statuses, worker.lease_wanted
        self.lease_beat, self.leased = worker.lease.beat, worker.renew_lease
        self.silent = views.peer_monitor.set_silent

    async def assign(self, full: bool, assignments: tuple[Assigned, ...], removed: tuple[str, ...]) -> None:
        await self._views.ready()
        await self._worker.assign(full, assignments, removed)

    async def contents(self, pieces: tuple[Piece, ...]) -> None:
        self._worker.take(pieces)

    async def network(self, view: NetworkView) -> None:
        self._views.take(view)
        self._handover.take(view)

    async def node_changed(self, node: Node) -> None:
        self._worker.node_changed(node)
        self._managing.follow(node)

    async def managers_changed(self, managers: tuple[ManagerAddress, ...]) -> None:
        if managers:
            await self._context.environment.write_state(self._node_files.hear_of, managers)
            await self._readers.only_to({manager.rpc_addr for manager in managers})

    async def trust(self, told: Trust) -> None:
        try:
            await self._managing.certificate.trust(told)
        except OSError as err:  # managers prove their descent from the old root for a while
            log.error("cannot save the new root certificate: %s", err)

    def pass_on(self, order: PartOrder) -> None:
        for part in self._parts:
            part.handle_order(order)

    def logs_wanted(self, wanted: LogsWanted) -> None:
        self._supervisor.spawn(self.logs.send(wanted), "logs")

    def tunnel_wanted(self, wanted: TunnelWanted) -> None:
        self._supervisor.spawn(open_tunnel(self._context.engine, self._readers, wanted), "tunnel")

    def examination_wanted(self, wanted: ExaminationWanted, outdated: tuple[str, ...]) -> None:
        for part in self._parts:
            part.examine(wanted, outdated)

    async def displaced(self) -> None:
        """Remove the tasks, which would run twice, and the peers, whose encrypted tunnels would lead here."""
        for part in self._parts:
            part.drop_orders()
        await self._worker.assign(True, (), ())
        if self._views.told is not None:
            self._views.take(msgspec.structs.replace(self._views.told, peers=()))
