"""A manager's parts and their life cycle: its replica of the state, RPC server, join server, and what it runs while it leads."""

from __future__ import annotations

import random
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence

from swarm_agent.core.ca import ca
from swarm_agent.core.ca.external import ExternalSigner
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.join_server import JoinServer
from swarm_agent.core.ca.key_file import KeyFile
from swarm_agent.core.environment import Environment
from swarm_agent.core.manager.audit import AuditLog
from swarm_agent.core.manager.backup import VERSION, BackupHeader, Recovery, seal
from swarm_agent.core.manager.certificate_issuer import CertificateIssuer
from swarm_agent.core.manager.extensions import ManagerExtensions, ManagerPart
from swarm_agent.core.manager.key_manager import KeyManager
from swarm_agent.core.manager.leader_client import LeaderClient
from swarm_agent.core.manager.leader_contact import LeaderContact
from swarm_agent.core.manager.leadership import Leadership
from swarm_agent.core.manager.log_broker import LogBroker
from swarm_agent.core.manager.log_reading import (
    AccessLogReading,
    LogLine,
    LogQuery,
    LogReading,
    MergedLogReading,
)
from swarm_agent.core.manager.node_tunnels import NodeTunnels
from swarm_agent.core.manager.recovery import (
    choose_log_start,
    extend_lineage,
    replace_join_tokens,
    unconfirm_keys,
)
from swarm_agent.core.manager.replica import Replica
from swarm_agent.core.manager.role_manager import admit, become_only_manager, stay_manager
from swarm_agent.core.manager.rpc_handlers import Execute, RpcHandlers
from swarm_agent.core.manager.settings import ManagerSettings
from swarm_agent.core.manager.state_digests import StateDigests
from swarm_agent.core.objects.errors import (
    SwarmError,
    Unavailable,
)
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import AnyRecord, Cluster, GroupPart, Node
from swarm_agent.core.raft import (
    Disk,
    LoopHost,
    Member,
    OwnThread,
    RaftConfig,
    RaftNode,
    RaftStatus,
    RealDisk,
    Retention,
    run_on,
)
from swarm_agent.core.rpc.messages import (
    JoinRaft,
)
from swarm_agent.core.store import Change, Group, Put
from swarm_agent.core.system.parts import Parts
from swarm_agent.core.system.supervision import Supervisor
from swarm_agent.version import compute_version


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
        extensions: ManagerExtensions,
    ) -> None:
        self.settings = settings
        self.extensions = extensions
        self.environment = environment
        migrations = extensions.migrations
        replica = self.replica = Replica(
            settings, identity, environment, migrations, lambda raft: Leadership(self, raft)
        )
        self.store = replica.store
        self.supervisor = Supervisor()
        with self.supervisor.adopt("state comparison"):
            self.state_digests = StateDigests(self.store)
        with self.supervisor.adopt("audit log"):
            self.audit = AuditLog(self.store, settings.raft_dir.parent)
        self.new_id = new_id
        self.identity = identity
        self.execute = execute
        self._rng = rng
        self._home: LoopHost | None = None
        self._disk: Disk | None = None
        self.contact = LeaderContact(replica, environment.now)
        self.backed_up_at = 0  # time of the last backup made here; 0: none since the start
        self.former_nodes: frozenset[str] = frozenset()  # ids from the backup that this start has restored
        issuer = CertificateIssuer(
            self.store,
            replica.propose,
            new_id,
            environment.certificates,
            ExternalSigner(identity),
            migrations.is_last_certificate,
        )
        self._unwatch: list[Callable[[], None]] = []
        self.keys = KeyManager(self.store, keys, renew, environment.certificates.entropy)
        self.leader = LeaderClient(replica, identity, environment.rpc, issuer, execute)
        self.logs = LogBroker(settings.rpc_addr, new_id, self.leader.ask_node)
        self.tunnels = NodeTunnels(settings.rpc_addr, new_id, self.leader.ask_node, self._get_node_name)
        self._handlers = RpcHandlers(replica, issuer, self.logs, self.tunnels, execute)
        self.parts: Parts[object] = Parts()
        for create in extensions.parts:
            self.parts.add(create(self))
        self._active_parts = [part for part in self.parts if isinstance(part, ManagerPart)]
        methods = self._handlers.methods()
        for part in self._active_parts:
            methods += part.list_methods()
        self._rpc = environment.rpc.server(identity, self._handlers.allow, methods)
        self._join_server = JoinServer(identity, self.leader, environment.join_transport)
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
        settings, replica = self.settings, self.replica
        replica.access.was_off = ca.life_of(self.identity().cert).ends < self.environment.now()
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
            await run_on(home, lambda: replica.transport.start(settings.listen_host))
            settings.raft_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._disk = (self.environment.disk or RealDisk)(settings.raft_dir)
            me = Member(raft_id=settings.raft_id, node_id=settings.node_id, addr=settings.rpc_addr)
            replica.raft = await RaftNode.start(
                RaftConfig(
                    cluster_id=settings.cluster_id,
                    raft_id=settings.raft_id,
                    node_id=settings.node_id,
                    addr=settings.rpc_addr,
                ).timed(settings.timing),
                disk=self._disk,
                transport=replica.transport,
                fsm=self.store,
                rng=self._rng,
                bootstrap=me if bootstrap is not None else None,
                codec=self.keys.codec,
                begin=choose_log_start(me, recovery, alone=alone),
                home=home,
                known=settings.has_log,
            )
            await self._begin_work(replica.raft, bootstrap, recovery, alone=alone)
        except BaseException:
            await self.stop()
            raise

    def _get_node_name(self, node_id: str) -> str:
        node = self.store.nodes.get(node_id)
        return (node and node.description.hostname) or node_id

    async def _begin_work(
        self,
        raft: RaftNode,
        bootstrap: tuple[AnyRecord, ...] | None,
        recovery: Recovery | None,
        *,
        alone: bool,
    ) -> None:
        replica = self.replica
        self.audit.started()
        replica.transport.receive = raft.receive
        replica.transport.lost = raft.peer_lost
        raft.on_change(self._on_raft_change)
        self._on_raft_change(raft.status())
        assert self._disk is not None
        self.keys.start(raft, self._disk)
        self._unwatch = [
            self.store.watch(self._cluster_changed, Cluster),
            self.store.watch(self._nodes_changed, Node),
            self.store.watch(replica.follow_conversion, Cluster, GroupPart),
        ]
        self._retain()
        replica.role.start(raft)
        for part in self._active_parts:
            part.start(self.supervisor)
        if bootstrap is not None:
            await self._wait_to_lead("of the new cluster")
            if self.store.cluster is None:
                await replica.propose(
                    (Group("bootstrap", tuple(Put(r, 0) for r in bootstrap)),), "swarm init"
                )
        if recovery is not None:
            await self._wait_to_lead("of the recovered cluster")
            self.former_nodes = frozenset(node.id for node in self.store.nodes.all()) - {recovery.node.id}
            await unconfirm_keys(self.store, replica.propose)
            await replace_join_tokens(self.store, replica.propose, self.environment.certificates.bits)
            await extend_lineage(self.store, replica.propose, recovery, replica.now())
            for step in self.extensions.after_restore:  # before any node can take a task
                await step(self.store, replica.propose)
            await become_only_manager(self.store, replica.propose, recovery.node)
        if alone:
            await self._wait_to_lead("as the only manager")
            await unconfirm_keys(self.store, replica.propose)
            for step in self.extensions.after_force_new_cluster:
                await step(self.store, replica.propose)
            await stay_manager(self.store, replica.propose, self.settings.node_id)
            await self.tell_addresses()

    async def _wait_to_lead(self, how: str) -> None:
        await self.replica.wait_until(lambda: self.replica.is_leader, 20.0, f"to become leader {how}")

    def _cluster_changed(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        self._retain()
        self.replica.notify()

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
            self._home.raft.put(self.replica.transport.admit_again)

    def _retain(self) -> None:
        """Apply the cluster spec's settings on how much of the Raft log and how many snapshots to keep."""
        if self.replica.raft is None or self.store.cluster is None:
            return
        wanted = defaults.cluster_defaults(self.store.cluster.spec).raft
        self.replica.raft.retain(
            Retention(
                wanted.snapshot_interval or defaults.SNAPSHOT_INTERVAL,
                wanted.log_entries_for_slow_followers or defaults.SLOW_FOLLOWER_ENTRIES,
                wanted.keep_old_snapshots or 0,
            )
        )

    async def tell_addresses(self) -> None:
        settings = self.settings
        request = JoinRaft(settings.raft_id, settings.rpc_addr, settings.manager_addr, settings.feature_level)
        assert self.replica.raft is not None
        await admit(self.replica.raft, self.store, self.replica.propose, settings.node_id, request)

    async def certificate_renewed(self) -> None:
        """Use the new certificate for all new connections."""
        self.replica.access.was_off = False
        self.leader.certificate_renewed()
        if self._home is not None:
            self._home.raft.put(self.replica.transport.renewed)
        self._rpc.renewed()
        await self._join_server.renewed()

    async def stop(self) -> None:
        """Transfer leadership if there is another manager, then close. The host's containers and networks are left alone."""
        await self.replica.role.stop()
        for part in self._active_parts:
            await part.stop()
        await self.supervisor.stop()
        for unwatch in self._unwatch:
            unwatch()
        self.logs.close()
        self.state_digests.close()
        await self.keys.stop()
        if self.replica.raft is not None:
            await self.replica.raft.stop(transfer=True)
        if self._serving:
            await self._join_server.stop()
        await self._rpc.stop()
        if self._home is not None:
            await run_on(self._home, self.replica.transport.stop)
            home, self._home = self._home, None  # a second stop must not use its closed mailboxes
            await home.leave()
        await self.leader.close()
        if self._disk is not None:
            self._disk.close()
            self._disk = None

    # --- leadership ---------------------------------------------------------------------------------------------
    def _on_raft_change(self, status: RaftStatus) -> None:
        self.contact.observe(status)
        if self._home is not None:
            self._home.raft.put(self.replica.transport.keep, frozenset(m.raft_id for m in status.members))
            self._home.raft.put(self.replica.transport.admit_again)
        self.replica.role.recheck()
        self.replica.notify()

    # --- for the API ---------------------------------------------------------------------------------------------------
    def read_logs(self, query: LogQuery) -> AsyncGenerator[list[LogLine], None]:
        of_tasks = MergedLogReading if query.merged and not query.task_id else LogReading
        reading = AccessLogReading if query.access_log else of_tasks
        return reading(self.store, self.logs, self.environment.now, query).lines()

    async def create_backup(self, key: bytes) -> Iterator[bytes]:
        assert self.replica.raft is not None
        try:
            meta, view = await self.replica.raft.state()
        except SwarmError as err:
            raise Unavailable(
                "no backup was created, because it could be outdated while a majority of managers does not "
                f"respond: {err}"
            ) from err
        head = BackupHeader(
            version=VERSION,
            cluster_id=self.settings.cluster_id,
            created=self.environment.now(),
            index=meta.index,
            feature_level=self.store.feature_level,
            release=compute_version(),
            salt=self.environment.certificates.entropy(16),
        )

        def pieces() -> Iterator[bytes]:
            yield from seal(head, key, meta, view)
            self.backed_up_at = self.environment.now()

        return pieces()
