"""The running member: its worker, its session with the leader, and, on a manager, its manager side; how it starts, runs and leaves."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from swarm_agent.core.agent.network_applier import NetworkApplier
from swarm_agent.core.agent.session.refusal import RefusalFile
from swarm_agent.core.agent.session.session import SessionAgent
from swarm_agent.core.ca.join_server import Issued, ManagerAddress, ReissueRequest
from swarm_agent.core.node.address_tracker import AddressTracker
from swarm_agent.core.node.context import NodeContext
from swarm_agent.core.node.describer import NodeDescriber
from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.node.leader_calls import LeaderCalls
from swarm_agent.core.node.lifecycle import Event
from swarm_agent.core.node.manager_role import ManagerRole
from swarm_agent.core.node.membership import MembershipRecord
from swarm_agent.core.node.orders import MemberOrders
from swarm_agent.core.node.state import NodeStateFiles
from swarm_agent.core.node.state_monitor import StateMonitor
from swarm_agent.core.node.workload import Workload
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.rpc.grpc import Client
from swarm_agent.core.rpc.messages import (
    Hello,
    Leave,
)
from swarm_agent.core.system import slowness
from swarm_agent.core.system.parts import Parts
from swarm_agent.core.system.supervision import FeatureFailure, LoopFunction, Supervisor

if TYPE_CHECKING:
    from swarm_agent.core.manager.manager import Manager

log = logging.getLogger(__name__)

HAND_OVER_S = 2.0
LEAVE_TIMEOUT_S = 12.0
FORCED_S = 2.0  # time for tasks to stop when the node leaves by force
FORCED_TELL_S = 5.0  # time for managers to answer then


class LocalMember:
    """Connects the member's parts, and starts and stops them. Implements ``certificate.Surroundings``."""

    def __init__(self, context: NodeContext, node_files: NodeStateFiles, wake: Callable[[], None]) -> None:
        """``wake`` is called when something changed that may cause a transition of this host's life cycle."""
        config, network, environment = context.config, context.network, context.environment
        self._config, self._network, self._environment = config, network, environment
        self.context = context
        self.node_files = node_files
        self.parts: Parts[NodePart] = Parts()  # filled last, because they are built from this member
        self._wake = wake
        self.cast_out = False  # whether the cluster has removed this node
        supervisor = self.supervisor = Supervisor()

        def connect(addr: str) -> Client:
            return environment.rpc.client(addr, node_files.identity)

        orders = MemberOrders(context, node_files, connect, supervisor, self.removed)
        refusal = RefusalFile(node_files.state_dir, environment.write_state)
        self.session = SessionAgent(
            orders,
            lambda: node_files.identity,
            self._known_managers,
            self._hello,
            context.rng,
            environment.rpc,
            refusal,
        )
        self.leader = LeaderCalls(self.session, self._known_managers, connect, supervisor.spawn)
        self.views = NetworkApplier(network, environment.echoes)
        self.describer = NodeDescriber(context, node_files, self.views, self.session.described, self.parts)
        self.conditions = self.describer.conditions
        self._address = AddressTracker(node_files, config, environment, self.conditions, self._readdressed)
        room = environment.room(node_files.state_dir)
        self.managing = ManagerRole(context, node_files, self.leader.ask, supervisor.spawn, room, wake, self)
        self.managing.list_unreachable = self.views.peer_monitor.list_gone
        self.monitor = StateMonitor(room, self.managing, self.conditions, self.parts)
        self.workload = Workload(
            context,
            node_files,
            self.session,
            self.leader,
            self.views,
            self.describer,
            self.parts,
            self.monitor.handle_write_error,
        )
        orders.attach(self.workload, self.views, self.describer.handover, self.managing, self.parts)
        self.logs = orders.logs
        for create in context.extensions.node_parts:
            self.parts.add(create(self))

    @property
    def membership(self) -> MembershipRecord:
        return self.node_files.membership

    @property
    def manager(self) -> Manager | None:
        return self.managing.manager

    @property
    def network_trouble(self) -> str:
        """What is wrong with this node's network; "" if nothing is."""
        return self._network.trouble()

    # --- life ----------------------------------------------------------------------------------------------------
    async def start(self, manager_side: Callable[[], Awaitable[Event]]) -> Event:
        """Start all parts, using ``manager_side`` for the manager side of a manager. Returns the event that says what the host is now."""
        became = Event.STARTED_WORKER
        try:
            await self._address.start()
            await self.describer.start()
            self.monitor.check_room()
            if self.membership.role == "manager":
                became = await manager_side()
            else:
                await self.managing.finish_demotion()
            await self._network.start()
            await self.workload.worker.start(self.supervisor)
        except BaseException:
            await self.stop()
            raise
        loops: dict[str, LoopFunction] = {
            "session": self.session.run,
            "address tracking": self._address.run,
            "network": self.views.run,
            "network check": self.views.keep,
            "peer monitor": lambda: self.views.peer_monitor.run(self._environment.unanswered),
            "node description": self.describer.run,
            "state directory check": lambda: self.monitor.run(self.node_files.hints, self.in_session),
            "disk reserve": lambda: self.monitor.keep_ballast(self.workload.worker.is_removal_stuck),
            "volume events": self.describer.watch_volumes,
            "host ports": self.describer.watch_ports,
            "port handover": self.describer.handover.run,
            "node certificate": self.managing.certificate.keep,
            "attachments": self.workload.attachments.run,
            "resource usage": self.workload.usage.run,
            "attachment events": self.workload.attachments.listen,
        }
        for part in self.parts:
            loops |= part.list_loops()
        for feature, loop in loops.items():
            self.supervisor.start(feature, loop)
        return became

    async def pause(self) -> None:
        """Announce to the leader that this node restarts. If it is the leader itself, transfer leadership first."""
        await self.hand_over()
        await self.session.pause()

    async def hand_over(self) -> None:
        """Transfer leadership, if this node has it and another manager can take it."""
        manager = self.manager
        if manager is not None and manager.replica.is_leader:
            assert manager.replica.raft is not None
            with contextlib.suppress(SwarmError, TimeoutError):
                async with slowness.timeout(HAND_OVER_S):
                    await manager.replica.raft.transfer()
                    await self.session.until_served(lambda leader: leader != manager.settings.rpc_addr)

    async def stop(self) -> None:
        """Stop all parts. Containers and networks keep running."""
        await self.supervisor.stop()
        self._address.close()
        for part in self.parts:
            await part.stop()
        await self.workload.worker.stop()
        await self._network.stop()
        await self.managing.stop()

    async def wait_connected(self, seconds: float) -> bool:
        """Wait for a session with the leader; returns whether there was one in time."""
        try:
            async with slowness.timeout(seconds):
                await self.session.connected.wait()
        except TimeoutError:
            return False
        return True

    def list_failures(self) -> list[FeatureFailure]:
        own = self.supervisor.list_failures()
        return own if self.manager is None else own + self.manager.supervisor.list_failures()

    # --- what managers are sent --------------------------------------------------------------------------------------
    def _known_managers(self) -> tuple[ManagerAddress, ...]:
        manager = self.manager
        hinted = tuple(
            ManagerAddress("", f"{host}:{self._config.join_port}", f"{host}:{self._config.rpc_port}")
            for host in self.node_files.hints.hosts
        )
        if manager is None:
            return (*hinted, *self.membership.managers)
        own = ManagerAddress(
            self.membership.node_id, manager.settings.manager_addr, manager.settings.rpc_addr
        )
        return (own, *hinted, *(m for m in self.membership.managers if m.node_id != own.node_id))

    def _hello(self) -> Hello:
        manager = self.manager
        self.monitor.report()
        return Hello(
            self.describer.build_for_hello(),
            self.membership.data_addr,
            manager.settings.manager_addr if manager is not None else "",
            manager.settings.rpc_addr if manager is not None else "",
            self.managing.level,
            boot=self._environment.boot_id(),
            local_addr=self._address.local_addr,
        )

    def _readdressed(self) -> None:
        self.describer.due.set()
        self.session.reopen("the address of this host has changed")

    # --- node.certificate.Surroundings -----------------------------------------------------------------------------------
    def in_session(self) -> bool:
        return self.session.connected.is_set()

    async def reissue_here(self, request: ReissueRequest) -> Issued | None:
        self.leader.require_identity()
        manager = self.manager
        return (
            await manager.leader.reissue(request)
            if manager is not None and manager.replica.is_leader
            else None
        )

    async def certificate_renewed(self) -> None:
        if self.manager is not None:
            await self.manager.certificate_renewed()
        self.describer.due.set()

    async def removed(self) -> None:
        self.cast_out = True
        self._wake()

    # --- leaving -----------------------------------------------------------------------------------------------------
    async def leave(self, *, force: bool) -> None:
        """Leave for good: stop the tasks, tell the leader, stop. Succeeds even if no manager answers. With ``force``, tasks have two seconds to
        stop and managers five to answer, or longer on a slow host."""
        self.workload.worker.leave()
        removing = asyncio.create_task(self.workload.worker.remove_all(FORCED_S if force else None))
        alone = self.manager is not None and all(
            one.node_id == self.membership.node_id for one in self.manager.replica.status.members
        )
        if not alone:
            with contextlib.suppress(SwarmError, TimeoutError):
                async with slowness.timeout(FORCED_TELL_S) if force else contextlib.nullcontext():
                    if self.manager is not None:
                        await self.leader.ask("Leave", Leave(), LEAVE_TIMEOUT_S)
                    await self.session.leave()
        self.supervisor.cancel(besides="session")
        await removing
        await self._leave_network()
        await self.stop()

    async def end(self) -> None:
        """Leave as by force, but without telling any manager: the cluster has removed this node and runs its tasks elsewhere.

        Anonymous volumes stay, because a host that was declared lost may have the only copy of their data.
        """
        self.workload.containers.keeps_volumes = True
        self.supervisor.cancel(besides="session")  # or a part's loop would restore what it removes
        await self.workload.worker.remove_all(FORCED_S)
        await self._leave_network()
        await self.stop()

    async def end_unstarted(self) -> None:
        """``end`` for a member that was never started, for example because its keys are locked or the engine does not answer."""
        try:
            await self._network.start()
        except Exception:  # leave anyway; `_leave_network` logs what could not be removed
            log.exception("cannot start the network of this host in order to remove it")
        await self.end()

    async def _leave_network(self) -> None:
        for part in self.parts:
            await part.leave()
        try:
            await self._network.leave()
        except Exception:  # errors of the kernel, nft or the engine must not stop the departure halfway
            log.exception("parts of the swarm's network are left on this host: reboot it to remove them")
