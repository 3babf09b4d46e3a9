"""A manager's parts and their life cycle: Raft, store, RPC server, join server, and what it runs while it leads."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence

from swarm_agent.ca import ca
from swarm_agent.ca.external import ExternalSigner
from swarm_agent.ca.identity_files import NodeIdentity
from swarm_agent.ca.join_server import Issued, IssueRequest, JoinServer, ReissueRequest
from swarm_agent.ca.key_file import KeyFile
from swarm_agent.certificates.jobs import run_job
from swarm_agent.certificates.keeper import CertificateKeeper
from swarm_agent.config import IMAGE_FOLDER, LEADER_LOSS_FILE
from swarm_agent.host.environment import Environment
from swarm_agent.images.copies import ImageContext
from swarm_agent.images.service import ImageService
from swarm_agent.manager.access import AccessControl
from swarm_agent.manager.audit import AuditLog
from swarm_agent.manager.backup import Recovery
from swarm_agent.manager.certificate_issuer import CertificateIssuer
from swarm_agent.manager.clock import ClusterClock
from swarm_agent.manager.doctor import Diagnosis
from swarm_agent.manager.examiner import Examiner
from swarm_agent.manager.key_manager import KeyManager
from swarm_agent.manager.leader_client import LEADER_WAIT_S, LeaderClient
from swarm_agent.manager.leader_contact import LeaderContact
from swarm_agent.manager.leader_role import LeaderRole
from swarm_agent.manager.leadership import Leadership
from swarm_agent.manager.log_broker import LogBroker
from swarm_agent.manager.log_reading import LogLine, LogQuery, LogReading
from swarm_agent.manager.node_tunnels import NodeTunnels
from swarm_agent.manager.past import Past
from swarm_agent.manager.recovery import choose_log_start, mark_restored_claims
from swarm_agent.manager.role_manager import admit, become_only_manager, stay_manager
from swarm_agent.manager.rpc_handlers import Execute, RpcHandlers
from swarm_agent.manager.settings import ManagerSettings
from swarm_agent.manager.state_digests import StateDigests
from swarm_agent.notifications.journals import LocalJournal
from swarm_agent.notifications.leader_loss import report_leader_loss
from swarm_agent.notifications.notifier import NotifierContext
from swarm_agent.notifications.sender import transmit
from swarm_agent.objects.errors import (
    NodeRemoved,
    NoLeader,
    NotLeading,
    SwarmError,
    Unavailable,
)
from swarm_agent.objects.ports import PortKey
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.stored.records import AnyRecord, Cluster, Node
from swarm_agent.process import slowness
from swarm_agent.process.supervision import Supervisor
from swarm_agent.raft import (
    Disk,
    LoopHost,
    Member,
    NotLeader,
    OwnThread,
    RaftConfig,
    RaftNode,
    RaftStatus,
    RealDisk,
    Retention,
    run_on,
)
from swarm_agent.rpc.grpc import NotTaken, Redirect
from swarm_agent.rpc.messages import (
    IssueFor,
    ManagerHealth,
)
from swarm_agent.rpc.raft_links import Tls
from swarm_agent.rpc.raft_transport import PeerTransport
from swarm_agent.store import ApplyResult, Change, Group, Put, Store, StoreEntry, encode_entry
from swarm_agent.upstream.copier import UpstreamCopier

log = logging.getLogger(__name__)

MARK_S = 2.0  # for an entry by which managers compare their states


class Manager:
    """One manager. ``start`` it after construction. ``execute`` carries out clients' commands while this manager leads."""

    def __init__(
        self,
        settings: ManagerSettings,
        identity: Callable[[], NodeIdentity],
        execute: Execute,
        new_id: Callable[[], str],
        rng: random.Random,
        environment: Environment,
        keys: KeyFile,
        renew: Callable[[], Awaitable[None]],
    ) -> None:
        self.settings = settings
        self.environment = environment
        self._clock = ClusterClock(environment.now, environment.boottime)
        self.store = Store(settings.feature_level, settings.skipped)
        self.supervisor = Supervisor()
        with self.supervisor.adopt("state comparison"):
            self.state_digests = StateDigests(self.store)
        with self.supervisor.adopt("audit log"):
            self.audit = AuditLog(self.store, settings.raft_dir.parent)
        with self.supervisor.adopt("task history"):
            self.past = Past(self.store)
        self.new_id = new_id
        self._identity = identity
        self._execute = execute
        self._rng = rng
        self.raft: RaftNode | None = None
        self.access = AccessControl(
            settings.cluster_id,
            self.store,
            lambda: self.raft.status() if self.raft is not None else None,
            self.now,
        )
        checks = self.access.admit_link, self.access.admit_date
        self._transport = PeerTransport(identity, environment.links or Tls(), settings.raft_port, *checks)
        self._transport.hints = settings.hints
        self._home: LoopHost | None = None
        self._disk: Disk | None = None
        self._role = LeaderRole(settings.node_id, self._begin_leadership, self._tell)
        self.contact = LeaderContact(self, self._transport)
        self.staleness, self.leaderless_s = self.contact.catch_up, self.contact.measure_loss
        self.backed_up_at = (
            0  # when a backup was last made here, nanoseconds since the epoch; 0: not since the start
        )
        self._authority = CertificateIssuer(
            self.store, self.propose, new_id, environment.certificates, ExternalSigner(identity)
        )
        self._unwatch: list[Callable[[], None]] = []
        self.keys = KeyManager(self.store, keys, renew, environment.certificates.entropy)
        self.examiner = Examiner()
        self._handlers = RpcHandlers(self, self._authority, execute)
        self.leader = LeaderClient(self, identity, execute)
        with self.supervisor.adopt("stored images"):
            self.images = ImageService(
                ImageContext(
                    settings.node_id,
                    self.store,
                    self.now,
                    self.read_barrier,
                    lambda: self.is_leader,
                    self.leader.execute,
                    lambda addr, node_id: environment.rpc.client(addr, identity(), node_id),
                ),
                environment.image_disk(settings.raft_dir.parent / IMAGE_FOLDER),
            )
        methods = [*self._handlers.methods(), *self.images.list_methods()]
        self._rpc = environment.rpc.server(identity, self._handlers.allow, methods)
        self._join_server = JoinServer(identity, self, environment.join_transport)
        self.logs = LogBroker(settings.rpc_addr, new_id, self.leader.ask_node)
        self.tunnels = NodeTunnels(settings.rpc_addr, new_id, self.leader.ask_node)
        self.notifier_context = NotifierContext(
            self.store, settings.node_id, self.now, environment.transmit or transmit
        )
        self._listeners: list[Callable[[], None]] = []
        self._waiting: set[asyncio.Event] = set()
        self._serving = False

    # --- life cycle ------------------------------------------------------------------------------------------------
    async def start(
        self,
        bootstrap: tuple[AnyRecord, ...] | None = None,
        *,
        recovery: Recovery | None = None,
        alone: bool = False,
    ) -> None:
        """Recover from disk, then serve.

        ``bootstrap``: begin a new cluster, with these first records. ``recovery``: begin with the state of a backup. ``alone``: remove all
        other managers from Raft and continue without them.

        Raises:
            Unavailable: a port is taken; nothing is left running.
        """
        settings = self.settings
        self.access.was_off = ca.life_of(self._identity().cert).ends < self.environment.now()
        try:
            await self._rpc.start(f"{settings.listen_host}:{settings.rpc_port}")
            try:
                await self._join_server.start(settings.listen_host, settings.join_port)
            except OSError as err:
                raise Unavailable(
                    f"cannot listen on {settings.listen_host}:{settings.join_port}: {err.strerror}. "
                    "Free the port or set join_port in the agent's configuration"
                ) from err
            self._serving = True
            home = self._home = (self.environment.home or OwnThread)()
            home.enter()
            await run_on(home, lambda: self._transport.start(settings.listen_host))
            settings.raft_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._disk = (self.environment.disk or RealDisk)(settings.raft_dir)
            me = Member(raft_id=settings.raft_id, node_id=settings.node_id, addr=settings.rpc_addr)
            self.raft = await RaftNode.start(
                RaftConfig(
                    cluster_id=settings.cluster_id,
                    raft_id=settings.raft_id,
                    node_id=settings.node_id,
                    addr=settings.rpc_addr,
                ).timed(settings.timing),
                disk=self._disk,
                transport=self._transport,
                fsm=self.store,
                rng=self._rng,
                bootstrap=me if bootstrap is not None else None,
                codec=self.keys.codec,
                begin=choose_log_start(me, recovery, alone=alone),
                home=home,
                known=settings.has_log,
            )
            await self._begin_work(self.raft, bootstrap, recovery, alone=alone)
        except BaseException:
            await self.stop()
            raise

    async def _begin_work(
        self,
        raft: RaftNode,
        bootstrap: tuple[AnyRecord, ...] | None,
        recovery: Recovery | None,
        *,
        alone: bool,
    ) -> None:
        self.audit.started()
        self._transport.receive = raft.receive
        self._transport.lost = raft.peer_lost
        raft.on_change(self._on_raft_change)
        self._on_raft_change(raft.status())
        assert self._disk is not None
        self.keys.start(raft, self._disk)
        self._unwatch = [
            self.store.watch(self._cluster_changed, Cluster),
            self.store.watch(self._nodes_changed, Node),
        ]
        self._retain()
        self._role.start(raft)
        self.images.start(self.supervisor)
        self.supervisor.start("notifications without a leader", self._report_leader_loss)
        if bootstrap is not None:
            await self.wait_until(lambda: self.is_leader, 20.0, "to become leader of the new cluster")
            if self.store.cluster is None:
                await self.propose((Group("bootstrap", tuple(Put(r, 0) for r in bootstrap)),), "swarm init")
        if recovery is not None:
            await self.wait_until(lambda: self.is_leader, 20.0, "to become leader of the recovered cluster")
            await mark_restored_claims(self.store, self.propose)  # before any node can take a task
            await become_only_manager(self.store, self.propose, recovery.node)
        if alone:
            await self.wait_until(lambda: self.is_leader, 20.0, "to become leader as the only manager")
            await stay_manager(self.store, self.propose, self.settings.node_id)
            await self.tell_addresses()

    async def _report_leader_loss(self) -> None:
        path = self.settings.raft_dir.parent / LEADER_LOSS_FILE
        journal = LocalJournal(path, self.settings.cluster_id, self.environment.write_state)
        await report_leader_loss(
            self.notifier_context, journal, self.contact.explain_loss, lambda: self.works
        )

    def _cluster_changed(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        self._retain()
        self._tell()

    def _nodes_changed(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        """End the open links and streams of nodes that were demoted or removed."""
        for change in changes:
            old, new = change.old, change.new
            if isinstance(old, Node) and (new is None or old.role != new.role):
                self._admit_again()
                return

    def _admit_again(self) -> None:
        self._handlers.admit_again()
        if self._home is not None:
            self._home.raft.put(self._transport.admit_again)

    def _retain(self) -> None:
        """Apply the cluster spec's settings on how much of the Raft log and how many snapshots to keep."""
        if self.raft is None or self.store.cluster is None:
            return
        wanted = defaults.cluster_defaults(self.store.cluster.spec).raft
        self.raft.retain(
            Retention(
                wanted.snapshot_interval or defaults.SNAPSHOT_INTERVAL,
                wanted.log_entries_for_slow_followers or defaults.SLOW_FOLLOWER_ENTRIES,
                wanted.keep_old_snapshots or 0,
            )
        )

    async def tell_addresses(self) -> None:
        settings = self.settings
        assert self.raft is not None
        await admit(
            self.raft,
            self.store,
            self.propose,
            settings.node_id,
            settings.raft_id,
            settings.rpc_addr,
            settings.manager_addr,
            settings.feature_level,
        )

    async def certificate_renewed(self) -> None:
        """Use the new certificate for all new connections."""
        self.access.was_off = False
        self.leader.certificate_renewed()
        if self._home is not None:
            self._home.raft.put(self._transport.renewed)
        self._rpc.renewed()
        await self._join_server.renewed()

    def on_change(self, listener: Callable[[], None]) -> None:
        """Call ``listener`` when Raft's status changes (role, leader, members, removal, end), when this manager starts or stops leading, and
        when the cluster record changes."""
        self._listeners.append(listener)

    async def stop(self) -> None:
        """Transfer leadership if there is another manager, then close. The host's containers and networks are left alone."""
        await self._role.stop()
        await self.images.stop()
        await self.supervisor.stop()
        for unwatch in self._unwatch:
            unwatch()
        self.logs.close()
        self.state_digests.close()
        await self.keys.stop()
        if self.raft is not None:
            await self.raft.stop(transfer=True)
        if self._serving:
            await self._join_server.stop()
        await self._rpc.stop()
        if self._home is not None:
            await run_on(self._home, self._transport.stop)
            home, self._home = self._home, None  # a second stop must not use its closed mailboxes
            await home.leave()
        await self.leader.close()
        if self._disk is not None:
            self._disk.close()
            self._disk = None

    # --- leadership ------------------------------------------------------------------------------------------------
    @property
    def status(self) -> RaftStatus:
        assert self.raft is not None, "the manager is not started"
        return self.raft.status()

    @property
    def leadership(self) -> Leadership | None:
        return self._role.leadership

    @property
    def is_leader(self) -> bool:
        """Whether this manager leads and has applied its whole log, so that it can make decisions."""
        return self.leadership is not None

    @property
    def works(self) -> bool:
        """Whether this manager leads or follows a known leader. One that has just won an election does not count until ``is_leader``."""
        status = self.status
        if status.failure or status.leader is None:
            return False
        return self.is_leader or status.leader.raft_id != self.settings.raft_id

    def _on_raft_change(self, status: RaftStatus) -> None:
        self.contact.observe(status)
        if self._home is not None:
            self._home.raft.put(self._transport.keep, frozenset(m.raft_id for m in status.members))
            self._home.raft.put(self._transport.admit_again)
        self._role.recheck()
        self._tell()

    def _tell(self) -> None:
        for waiting in self._waiting:
            waiting.set()
        for listener in self._listeners:
            listener()

    def _begin_leadership(self, raft: RaftNode) -> Leadership:
        keys, run = self.environment.certificates, self.environment.run_certificate_job or run_job
        return Leadership(
            raft,
            self.store,
            self.propose,
            self.new_id,
            self.now,
            self.settings.node_id,
            self.environment.certificates.bits,
            self.settings.raft_port,
            self.notifier_context,
            lambda: CertificateKeeper(self.store, self.propose, keys, run),
            self._execute,
            lambda: UpstreamCopier(self.store, self.images, self._execute, self.settings.engine_socket),
        )

    async def wait_until(self, condition: Callable[[], bool], seconds: float, what: str) -> None:
        """Wait until ``condition`` holds; it is checked at each event of ``on_change``. ``what`` completes "timed out waiting ...".

        Raises:
            Unavailable: it did not hold within ``seconds``.
        """
        if not await self.holds(condition, seconds):
            raise Unavailable(f"timed out after {seconds:g} s waiting {what}; see this node's log")

    async def holds(self, condition: Callable[[], bool], seconds: float) -> bool:
        """Wait until ``condition`` holds, which has to depend on what ``on_change`` reports; return whether it did in time."""
        changed = asyncio.Event()
        self._waiting.add(changed)
        try:
            async with slowness.timeout(seconds):
                while not condition():
                    changed.clear()
                    await changed.wait()
        except TimeoutError:
            return condition()
        finally:
            self._waiting.discard(changed)
        return True

    def now(self) -> int:
        """The clock for decisions. Never behind the newest time in the store, which may come from another leader's clock."""
        return self._clock.read(self.store.now)

    # --- state -----------------------------------------------------------------------------------------------------
    async def propose(self, groups: tuple[Group, ...], by: str = "", did: str = "") -> ApplyResult:
        """Commit an entry and return its result once it is applied here. ``by``, ``did``: as in ``StoreEntry``. Raises NotLeading if this manager does not lead."""
        entry = encode_entry(StoreEntry(self.now(), groups, by, did=did))
        if by:  # it may hold anything that the checks let through
            self._rehearse(entry)
        return await self._propose(entry)

    def _rehearse(self, entry: bytes) -> None:
        """Refuse what would stop every manager once it is in the log."""
        try:
            self.store.rehearse(entry)
        except Exception as err:
            log.exception("refused a change that no manager could apply")
            raise SwarmError(f"internal error, nothing was changed: {type(err).__name__}: {err}") from err

    async def _propose(self, entry: bytes) -> ApplyResult:
        assert self.raft is not None
        try:
            result = await self.raft.propose(entry)
        except NotLeader as err:
            raise NotLeading from err
        assert isinstance(result, ApplyResult)
        return result

    async def read_barrier(self) -> None:
        """Return once reads of the local store see everything that was acknowledged before the call."""
        assert self.raft is not None
        try:
            async with slowness.timeout(LEADER_WAIT_S):
                await self.raft.read_barrier()
        except NotLeader as err:
            raise NotLeading from err
        except TimeoutError as err:
            raise NoLeader from err

    # --- redirects -------------------------------------------------------------------------------------------------
    def must_lead(self) -> Leadership:
        """This manager's leadership.

        Raises at once, because the caller can ask other managers:
            Redirect: another manager leads.
            NotTaken: no leader is known.
        """
        if self.leadership is None:
            leader = self.status.leader if self.raft is not None else None
            if leader is None or leader.raft_id == self.settings.raft_id:
                raise NotTaken("this manager does not know a leader at the moment")
            raise Redirect(leader.addr)
        return self.leadership

    async def issue(self, request: IssueRequest) -> Issued:
        """Issue a certificate for the join server: here if this manager leads, else through the leader."""
        if self.is_leader:
            return await self._authority.issue(request)
        issued: Issued = await self.leader.unary("Issue", IssueFor(request))
        return issued

    async def reissue(self, request: ReissueRequest) -> Issued:
        """Likewise for a member that proves who it is."""
        if self.is_leader:
            return await self._authority.reissue(request)
        try:
            issued: Issued = await self.leader.unary("Reissue", request)
        except NodeRemoved as err:
            if ca.subject_of(request.cert).node_id in str(err):
                raise
            raise Unavailable("this manager was removed from the swarm: ask another one") from err
        return issued

    def root(self) -> bytes:
        """The certificate of the root that join tokens are made for."""
        cluster = self.store.cluster
        return cluster.root_ca.cert if cluster is not None else self._identity().root

    # --- for the API ---------------------------------------------------------------------------------------------------
    def read_logs(self, query: LogQuery) -> AsyncGenerator[list[LogLine], None]:
        return LogReading(self.store, self.logs, self.environment.now, query).lines()

    async def diagnose(self, port: PortKey | None = None) -> Diagnosis:
        """Have all nodes examine themselves, and conclude what is wrong. ``port``: a published one to report about."""
        doctor, request_id = self.must_lead().doctor, self.new_id()
        with contextlib.suppress(TimeoutError):  # then nobody compares the managers' states
            async with slowness.timeout(MARK_S):
                await self._propose(encode_entry(StoreEntry(self.now(), (), mark=request_id)))
        return await doctor.diagnose(self.examiner, request_id, port)

    def health(self) -> dict[str, ManagerHealth]:
        """The health of all managers, by node id: as Raft sees them if this manager leads, else by its connections to them."""
        status = self.status
        heard = {p.raft_id for p in status.peers if p.active} if self.is_leader else self._transport.reached()
        leader = status.leader.raft_id if status.leader is not None else 0
        behind = {p.raft_id: max(0, status.last_index - p.match) for p in status.peers}
        return {
            m.node_id: ManagerHealth(
                m.raft_id == leader,
                m.raft_id in heard or m.raft_id in (status.raft_id, leader),
                behind.get(m.raft_id, 0),
                tuple(self.raft.latency.counts)
                if self.raft and self.is_leader and m.raft_id == leader
                else (),
            )
            for m in status.members
        }

    def may_lose(self, node_id: str) -> bool:
        """Whether a majority of the voters remains reachable without this manager."""
        status = self.status
        voters = [m for m in status.members if not m.learner]
        active = {p.raft_id for p in status.peers if p.active} | {status.raft_id}
        left = [m for m in voters if m.node_id != node_id]
        return sum(1 for m in left if m.raft_id in active) >= len(left) // 2 + 1
