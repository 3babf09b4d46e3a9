"""The running member: its worker, its session with the leader, and, on a manager, its manager side; how it starts, runs and leaves."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

import msgspec

from swarm_agent.agent.attached.attachment_client import AttachmentClient
from swarm_agent.agent.attached.attachment_watcher import create_watcher
from swarm_agent.agent.checks.self_check import SELF_CHECK, SelfCheck
from swarm_agent.agent.conditions import LocalConditions
from swarm_agent.agent.engine.engine_client import Engine
from swarm_agent.agent.engine.engine_health import EngineHealth
from swarm_agent.agent.network_applier import NetworkApplier
from swarm_agent.agent.session.assigned import Assigned
from swarm_agent.agent.session.describe import Certified, describe, volume_events
from swarm_agent.agent.session.engine_tunnel import open_tunnel
from swarm_agent.agent.session.handover_reporter import HandoverReporter
from swarm_agent.agent.session.held_ports import HeldPorts
from swarm_agent.agent.session.log_sender import LogSender
from swarm_agent.agent.session.manager_clients import ManagerClients
from swarm_agent.agent.session.refusal import RefusalFile
from swarm_agent.agent.session.session import SessionAgent
from swarm_agent.agent.tasks.lease import Lease
from swarm_agent.agent.tasks.task_socket import TaskSocket
from swarm_agent.agent.tasks.worker import Worker
from swarm_agent.agent.usage.usage_sampler import UsageSampler
from swarm_agent.agent.volume_steps import StepExecutor, StepRunner
from swarm_agent.agent.volume_support import find_pool_shortage, thaw_abandoned
from swarm_agent.ca import ca
from swarm_agent.ca.identity_files import NodeIdentity
from swarm_agent.ca.join_server import Issued, ManagerAddress, ReissueRequest
from swarm_agent.ca.tokens import root_digest
from swarm_agent.config import AgentConfig
from swarm_agent.host.environment import Environment
from swarm_agent.network.model.contract import NetworkView, NodeNetwork
from swarm_agent.node.address_tracker import AddressTracker
from swarm_agent.node.description_cache import load_description, save_description
from swarm_agent.node.image_sources import NodeImages
from swarm_agent.node.leader_calls import LeaderCalls
from swarm_agent.node.lifecycle import Event
from swarm_agent.node.manager_role import ManagerRole
from swarm_agent.node.membership import MembershipRecord
from swarm_agent.node.shutdown import read_stopped_tasks
from swarm_agent.node.state import NodeStateFiles
from swarm_agent.objects import features
from swarm_agent.objects.errors import SwarmError
from swarm_agent.objects.stored import conditions
from swarm_agent.objects.stored.records import HostNet, Node, NodeDescription, TaskStatus
from swarm_agent.objects.volume_steps import VolumeStep
from swarm_agent.process import slowness, ticks
from swarm_agent.process.supervision import FeatureFailure, LoopFunction, Supervisor
from swarm_agent.reverse_proxy.controller import ReverseProxy
from swarm_agent.rpc.messages import (
    COMPARE_ONLY,
    ExaminationWanted,
    Examined,
    Hello,
    Leave,
    LogsWanted,
    Piece,
    Trust,
    TunnelWanted,
)

if TYPE_CHECKING:
    from swarm_agent.manager.manager import Manager
    from swarm_agent.manager.rpc_handlers import Execute

log = logging.getLogger(__name__)

DESCRIBE_EVERY_S = 20.0
LOOK_EVERY_S = 1.0
ENGINE_AT_START_S = 3.0
HAND_OVER_S = 2.0
LEAVE_TIMEOUT_S = 12.0
EXAMINED_TIMEOUT_S = 10.0
FORCED_S = 2.0  # time for tasks to stop when the node leaves by force
FORCED_TELL_S = 5.0  # time for managers to answer then


class LocalMember:
    """See the module docstring. Implements ``agent.session.Orders`` and ``node.certificate.Surroundings``."""

    def __init__(
        self,
        node_files: NodeStateFiles,
        config: AgentConfig,
        engine: Engine,
        network: NodeNetwork,
        execute: Execute,
        new_id: Callable[[], str],
        rng: random.Random,
        wake: Callable[[], None],
        environment: Environment,
        task_socket: TaskSocket,
        level: int | None = None,
    ) -> None:
        """``wake`` is called when something changed that may cause a transition of this host's life cycle."""
        self._environment = environment
        self._level = features.latest() if level is None else level
        self.node_files = node_files
        self._config = config
        self._engine = engine
        self._network = network
        self._wake = wake
        self.cast_out = False  # whether the cluster has removed this node
        self._description = NodeDescription()
        self._held_ports = HeldPorts()
        self._host_net = HostNet()
        self._mtu = 0  # the last one that was known
        self._describe_now = asyncio.Event()
        self._describing = asyncio.Lock()  # an older description must not overtake a newer one
        self._room = environment.room(node_files.state_dir)
        self.conditions = LocalConditions(self._tell)
        self._address = AddressTracker(node_files, config, environment, self.conditions, self._readdressed)
        self._told = NodeDescription()  # the description last sent to a manager
        refusal = RefusalFile(node_files.state_dir, environment.write_state)
        self._supervisor = Supervisor()
        self._spawn = self._supervisor.spawn
        self.session = SessionAgent(
            self, lambda: self.identity, self._known_managers, self._hello, rng, environment.rpc, refusal
        )
        self._readers = ManagerClients(lambda addr: environment.rpc.client(addr, self.identity))
        self.leader = LeaderCalls(
            self.session,
            self._known_managers,
            lambda addr: environment.rpc.client(addr, self.identity),
            self._spawn,
        )
        self._logs = LogSender(engine, self._readers)
        self.views = NetworkApplier(network, environment.echoes)
        self.proxy = ReverseProxy(environment.proxy_directory, self.views.ready, self.conditions.set)
        self.views.on_change = self._supervisor.contain("reverse proxy")(self.proxy.take)
        self._handover = HandoverReporter(network, self.views, self._tell)
        client = AttachmentClient(node_files.membership.node_id, self.leader.attach, lambda: self.views.done)
        self.attachments = create_watcher(
            client, engine, network, node_files.state_dir, environment.write_state
        )
        self._node_images = NodeImages(self, engine, config, environment, self.leader)
        self._images = self._node_images.images
        thaw_abandoned(config.state_dir)
        self._volume_steps = StepRunner(
            environment.volume_executor or self._create_volume_executor,
            self._images,
            self.session.report_volume,
            self._send_description,
            config.state_dir,
        )
        self.worker = Worker(
            node_files.membership.node_id,
            engine,
            network,
            self.session.report,
            environment.files,
            environment.now,
            Lease(engine, environment.guard(config.engine_socket), environment.boottime),
            EngineHealth(engine, self.conditions, environment.engine_disks(), network.check_netd),
            environment.processes,
            environment.port_is_free,
            environment.connections,
            self._cannot_write,
            node_files.membership.cluster_id,
            self.views.engine_changed,
            self.attachments.poke,
            task_socket,
            self._volume_steps.prepare_start,
            images=self._images,
        )
        self.worker.must_halt = read_stopped_tasks(node_files.state_dir).__contains__
        self.usage = UsageSampler(
            environment.usage(engine), self.worker.runners.values, self.session.report_usage, environment.now
        )
        self.usage.complete = self.proxy.add_traffic
        self.managing = ManagerRole(
            node_files,
            config,
            execute,
            new_id,
            rng,
            environment,
            self._level,
            self.leader.ask,
            self._spawn,
            self._room,
            wake,
            self,
        )
        self.checks = SelfCheck(
            environment,
            network,
            self.views,
            self.worker,
            self.managing.certificate.troubles,
            lambda: self.manager.state_digests if self.manager is not None else None,
            self.session.report_check,
            self._supervisor,
            self._list_failures,
        )
        self.session.build_check_report = self.checks.build_report

    # --- identity and trouble --------------------------------------------------------------------------------------
    @property
    def membership(self) -> MembershipRecord:
        return self.node_files.membership

    @property
    def identity(self) -> NodeIdentity:
        return self.node_files.identity

    @property
    def manager(self) -> Manager | None:
        return self.managing.manager

    @property
    def trouble(self) -> str:
        """Why this node cannot serve as a manager or cannot write its state; "" if nothing is wrong."""
        return self.managing.trouble or self._room.trouble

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
            await self._describe_at_start()
            self._look_for_room()
            if self.membership.role == "manager":
                became = await manager_side()
            else:
                await self.managing.finish_demotion()
            await self._network.start()
            await self.worker.start(self._supervisor)
        except BaseException:
            await self.stop()
            raise
        loops: dict[str, LoopFunction] = {
            "session": self.session.run,
            "address tracking": self._address.run,
            "network": self.views.run,
            "network check": self.views.keep,
            "peer monitor": lambda: self.views.peer_monitor.run(self._environment.unanswered),
            "node description": self._keep_described,
            "state directory check": self._watch_trouble,
            "volume events": self._watch_volumes,
            "host ports": self._watch_ports,
            "port handover": self._handover.run,
            "node certificate": self.managing.certificate.keep,
            "attachments": self.attachments.run,
            "resource usage": self.usage.run,
            "reverse proxy": self.proxy.run,
            SELF_CHECK: self.checks.run,
            "image clean-up": self._node_images.run,
            "attachment events": self.attachments.listen,
        }
        for feature, loop in loops.items():
            self._supervisor.start(feature, loop)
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
        await self._supervisor.stop()
        self._address.close()
        await self._volume_steps.close()
        await self.worker.stop()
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

    def _list_failures(self) -> list[FeatureFailure]:
        own = self._supervisor.list_failures()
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
        self._report_state_conditions()
        self._told = self._whole_description()
        return Hello(
            self._told,
            self.membership.data_addr,
            manager.settings.manager_addr if manager is not None else "",
            manager.settings.rpc_addr if manager is not None else "",
            self._level,
            boot=self._environment.boot_id(),
            local_addr=self._address.local_addr,
        )

    def _readdressed(self) -> None:
        self._describe_now.set()
        self.session.reopen("the address of this host has changed")

    async def _describe(self) -> None:
        """Update the description. Raises errors of the engine; if the host's network cannot be read, its last description is kept."""
        self._network.use_key(ca.derived_key(self.identity.key, "WireGuard"))
        try:
            self._host_net = await self._network.host_net()
        except (SwarmError, OSError) as err:
            log.warning("cannot read the addresses and routes of this host: %s", err)
        described = await describe(
            self._engine,
            self._certificate_shown(),
            self._config.generic,
            self._held_ports.ports,
            self._host_net,
            self.membership.data_addr,
        )
        port = self._config.volume_port
        tools = self._environment.volume_tools(port, self._config.volume_pool)
        # The link may be down for a moment, and the whole swarm follows its MTU.
        self._mtu = described.mtu or self._mtu
        described = msgspec.structs.replace(described, volume_tools=tools, volume_port=port, mtu=self._mtu)
        changed, self._description = described != self._description, described
        if changed:
            await self._environment.write_state(save_description, self.node_files.state_dir, described)

    async def _describe_at_start(self) -> None:
        """Fall back on the saved description: the node's tasks and its manager do not need the engine."""
        saved = load_description(self.node_files.state_dir)
        self._description = saved or self._description
        try:
            async with asyncio.timeout(ENGINE_AT_START_S if saved else None):
                await self._describe()
        except (SwarmError, TimeoutError) as err:
            if saved is None:
                raise
            self.worker.health.set_unavailable(
                f"the Docker Engine is unavailable: {str(err) or 'no response'}"
            )

    def _certificate_shown(self) -> Certified:
        """What the node's description says of its certificate."""
        identity = self.identity
        issuer = ca.issuer_of(identity.cert, identity.root)
        return Certified(*(issuer or (b"", b"")), root_digest(identity.root))

    async def _watch_volumes(self) -> None:
        async for _ in volume_events(self._engine):
            self._describe_now.set()

    async def _watch_ports(self) -> None:
        """Poll for ports in use, because the kernel sends no event when a program begins to listen."""
        while True:
            try:
                if self._held_ports.look(await self._network.port_holders()):
                    self._describe_now.set()
                await self.views.look_at_ports()
            except (SwarmError, OSError) as err:
                log.warning("cannot check which ports of this host are in use: %s", err)
            await asyncio.sleep(ticks.compute_delay(self._held_ports.poll_s))

    async def _keep_described(self) -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(ticks.compute_delay(DESCRIBE_EVERY_S)):
                    await self._describe_now.wait()
            self._describe_now.clear()
            await self._send_description()

    async def _send_description(self) -> bool:
        try:
            async with self._describing:
                with self.worker.health.expect_response():
                    await self._describe()
        except (SwarmError, OSError) as err:
            log.warning("cannot describe this node: %s", err)
            return False
        self._tell()
        return True

    async def _watch_trouble(self) -> None:
        """Report to the managers whether this host can write its state and whether its manager side works."""
        while True:
            if self.node_files.hints.hosts or not self.in_session():
                self.node_files.hints.reload()
            self._look_for_room()
            self._report_state_conditions()
            await asyncio.sleep(ticks.compute_delay(LOOK_EVERY_S))

    def _look_for_room(self) -> None:
        """Check the state directory's disk space. File systems send no events; this poll serves all parts of the host."""
        before = self._room.trouble
        if self._room.look() != before:
            self.managing.room_changed()

    def _cannot_write(self, err: OSError) -> bool:
        """Handle a failed write of a task's files; returns whether the disk is the reason. Managers are told before the task fails."""
        before = self._room.trouble
        found = self._room.failed(err)
        if self._room.trouble != before:
            self.managing.room_changed()
        self._report_state_conditions()
        return found

    def _report_state_conditions(self) -> None:
        self.conditions.set(conditions.STATE_DISK, self._room.trouble)
        self.conditions.set(conditions.MANAGER_FAILED, self.managing.trouble)
        if pool := self._config.volume_pool:
            was_low = bool(self.conditions.get(conditions.VOLUME_POOL))
            self.conditions.set(conditions.VOLUME_POOL, find_pool_shortage(pool, was_low=was_low))

    def _whole_description(self) -> NodeDescription:
        tasks, manager = conditions.encode_legacy(self.conditions.current)  # for older leaders
        return msgspec.structs.replace(
            self._description,
            conditions=self.conditions.current,
            trouble=tasks,
            manager_trouble=manager,
            port_handover=self._handover.status,
        )

    def _tell(self) -> None:
        whole = self._whole_description()
        if whole != self._told:
            self._told = whole
            self.session.described(whole)

    # --- Orders: messages from the leader ------------------------------------------------------------------------------
    async def assign(self, full: bool, assignments: tuple[Assigned, ...], removed: tuple[str, ...]) -> None:
        await self.views.ready()
        await self.worker.assign(full, assignments, removed)

    async def contents(self, pieces: tuple[Piece, ...]) -> None:
        self.worker.take(pieces)

    async def network(self, view: NetworkView) -> None:
        self.views.take(view)
        self._handover.take(view)

    async def node_changed(self, node: Node) -> None:
        self.worker.node_changed(node)
        self.managing.follow(node)

    async def managers_changed(self, managers: tuple[ManagerAddress, ...]) -> None:
        if managers:
            await self._environment.write_state(self.node_files.hear_of, managers)
            await self._readers.only_to({manager.rpc_addr for manager in managers})

    async def trust(self, told: Trust) -> None:
        try:
            await self.managing.certificate.trust(told)
        except OSError as err:  # managers prove their descent from the old root for a while
            log.error("cannot save the new root certificate: %s", err)

    def silent(self, nodes: tuple[str, ...]) -> None:
        self.views.peer_monitor.set_silent(nodes)

    def assign_volume_steps(self, steps: tuple[VolumeStep, ...]) -> None:
        with self._supervisor.contain("volume steps"):
            self._volume_steps.assign(steps)

    def _create_volume_executor(self) -> StepExecutor:
        from swarm_agent.volumes.executor import VolumeExecutor  # noqa: PLC0415 - most nodes never need it

        return VolumeExecutor(
            self._engine, self._config, lambda: self.identity, self._describe_now.set, self._images
        )

    def logs_wanted(self, wanted: LogsWanted) -> None:
        self._spawn(self._logs.send(wanted), "logs")

    def tunnel_wanted(self, wanted: TunnelWanted) -> None:
        self._spawn(open_tunnel(self._config.engine_socket, self._readers, wanted), "tunnel")

    def examination_wanted(self, wanted: ExaminationWanted, outdated: tuple[str, ...]) -> None:
        with self._supervisor.contain(SELF_CHECK):
            self.checks.compare(wanted, outdated)
        if wanted.request_id != COMPARE_ONLY:
            self._spawn(self._examine(wanted), "examination")

    async def _examine(self, wanted: ExaminationWanted) -> None:
        found = await self.checks.examine(wanted)
        try:
            await self.leader.ask("Examined", Examined(wanted.request_id, found), EXAMINED_TIMEOUT_S)
        except SwarmError as err:
            log.info("cannot send this node's diagnostics to the leader: %s", err)

    def statuses(self) -> list[tuple[str, TaskStatus]]:
        return self.worker.statuses()

    def lease_wanted(self) -> bool:
        return self.worker.lease_wanted()

    def lease_beat(self) -> int:
        return self.worker.lease.beat()

    def leased(self, number: int) -> None:
        self.worker.lease.confirmed(number)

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
        self._describe_now.set()

    async def removed(self) -> None:
        self.cast_out = True
        self._wake()

    async def displaced(self) -> None:
        """Remove the tasks, which would run twice, and the peers, whose encrypted tunnels would lead here."""
        self._volume_steps.assign(())
        await self.worker.assign(True, (), ())
        if self.views.told is not None:
            self.views.take(msgspec.structs.replace(self.views.told, peers=()))

    # --- leaving -----------------------------------------------------------------------------------------------------
    async def leave(self, *, force: bool) -> None:
        """Leave for good: stop the tasks, tell the leader, stop. Succeeds even if no manager answers. With ``force``, tasks have two seconds to
        stop and managers five to answer, or longer on a slow host."""
        self.worker.leave()
        removing = asyncio.create_task(self.worker.remove_all(FORCED_S if force else None))
        alone = self.manager is not None and len(self.manager.replica.status.members) <= 1
        if not alone:
            with contextlib.suppress(SwarmError, TimeoutError):
                async with slowness.timeout(FORCED_TELL_S) if force else contextlib.nullcontext():
                    if self.manager is not None:
                        await self.leader.ask("Leave", Leave(), LEAVE_TIMEOUT_S)
                    await self.session.leave()
        self._supervisor.cancel(besides="session")
        await removing
        await self._leave_network()
        await self.stop()

    async def end(self) -> None:
        """Leave as by force, but without telling any manager: the cluster has removed this node and runs its tasks elsewhere."""
        await self.worker.remove_all(FORCED_S)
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
        await self.proxy.remove()
        try:
            await self._network.leave()
        except Exception:  # errors of the kernel, nft or the engine must not stop the departure halfway
            log.exception("parts of the swarm's network are left on this host: reboot it to remove them")
