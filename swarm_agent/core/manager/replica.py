"""A manager's replica of the state: its store, its member of Raft, and whether it leads."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Iterator, Sequence

from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.environment import Environment
from swarm_agent.core.manager.access import AccessControl
from swarm_agent.core.manager.extensions import ManagerMigrations
from swarm_agent.core.manager.leader_role import LeaderRole
from swarm_agent.core.manager.leadership import Leadership
from swarm_agent.core.manager.settings import ManagerSettings
from swarm_agent.core.objects.errors import (
    NoLeader,
    NotLeading,
    SwarmError,
    Unavailable,
)
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import Cluster, Service, Stack
from swarm_agent.core.raft import (
    NotLeader,
    RaftNode,
    RaftStatus,
)
from swarm_agent.core.rpc.grpc import NotTaken, Redirect
from swarm_agent.core.rpc.messages import (
    ManagerHealth,
)
from swarm_agent.core.rpc.raft_links import Tls
from swarm_agent.core.rpc.raft_transport import PeerTransport
from swarm_agent.core.store import ApplyResult, Change, Group, Put, Store, StoreEntry, encode_entry, staging
from swarm_agent.core.store.store import CONVERSION_MARKER
from swarm_agent.core.system import slowness

log = logging.getLogger(__name__)

LEADER_WAIT_S = 5.0  # how long a call waits for an election before it fails for want of a leader
CATCH_UP_RATE = 0.5  # of ``ClusterClock``, while it is ahead of the wall clock
NOT_CONVERTED = (
    "the swarm's state is of an earlier release, and no leader has converted it yet. If this lasts, run the "
    "playbook swarm.cluster.upgrade, so that a majority of the managers runs this release"
)


class ClusterClock:
    """Follows the wall clock, but never goes back and never stands still.

    The store's time is ahead after the wall clock was set back, or after a leader whose clock was fast.
    Waiting for the wall clock would hold up every restart delay for that long, so time runs slower instead.
    """

    def __init__(self, wall: Callable[[], int], monotonic_s: Callable[[], float]) -> None:
        self._wall = wall
        self._monotonic_s = monotonic_s
        self._base = 0
        self._base_at_s = monotonic_s()

    def read(self, floor: int) -> int:
        """Return the time in nanoseconds, which is at least ``floor``."""
        now_s = self._monotonic_s()
        slowed = self._base + int((now_s - self._base_at_s) * CATCH_UP_RATE * SECOND)
        observed = max(self._wall(), floor)
        if observed <= slowed:
            return slowed
        self._base, self._base_at_s = observed, now_s
        return observed


class Replica:
    """Reads and proposes. ``Manager`` starts and stops its parts, in order with the manager's other parts."""

    def __init__(
        self,
        settings: ManagerSettings,
        identity: Callable[[], NodeIdentity],
        environment: Environment,
        migrations: ManagerMigrations,
        begin_leadership: Callable[[RaftNode], Leadership],
    ) -> None:
        self.settings = settings
        self._clock = ClusterClock(environment.now, environment.boottime)
        self._migrations = migrations
        self.store = Store(settings.feature_level, settings.skipped, migrations.reader)
        self.raft: RaftNode | None = None
        self.access = AccessControl(
            settings.cluster_id,
            self.store,
            lambda: self.status if self.raft is not None else None,
            self.now,
            migrations.is_last_certificate,
        )
        checks = self.access.admit_link, self.access.admit_date
        self.transport = PeerTransport(identity, environment.links or Tls(), settings.raft_port, *checks)
        self.transport.hints = settings.hints
        self.role = LeaderRole(settings.node_id, self.convert_state, begin_leadership, self.notify)
        self._listeners: list[Callable[[], None]] = []
        self._waiting: dict[asyncio.Event, None] = {}  # ordered, so that a simulation is repeatable
        self._hold = asyncio.Lock()
        self._holder: object = None  # the task that is in ``hold_services``

    @property
    def status(self) -> RaftStatus:
        assert self.raft is not None, "the manager is not started"
        return self.raft.status()

    @property
    def leadership(self) -> Leadership | None:
        return self.role.leadership

    @property
    def is_leader(self) -> bool:
        """Whether this manager leads and has applied its whole log, so that it can make decisions."""
        return self.leadership is not None

    @property
    def works(self) -> bool:
        """Whether this manager leads or follows a known leader. One that has just won an election does not
        count until ``is_leader``."""
        status = self.status
        if status.failure or status.leader is None:
            return False
        return self.is_leader or status.leader.raft_id != self.settings.raft_id

    def on_change(self, listener: Callable[[], None]) -> None:
        """Call ``listener`` when Raft's status changes (role, leader, members, removal, end), when this
        manager starts or stops leading, and when the cluster record changes."""
        self._listeners.append(listener)

    def notify(self) -> None:
        for waiting in self._waiting:
            waiting.set()
        for listener in self._listeners:
            listener()

    async def wait_until(self, condition: Callable[[], bool], seconds: float, what: str) -> None:
        """Wait until ``condition`` holds; it is checked at each event of ``on_change``.
        ``what`` completes "timed out waiting ...".

        Raises:
            Unavailable: it did not hold within ``seconds``.
        """
        if not await self.holds(condition, seconds):
            raise Unavailable(f"timed out after {seconds:g} s waiting {what}; see this node's log")

    async def holds(self, condition: Callable[[], bool], seconds: float) -> bool:
        """Return whether ``condition`` held in time. It has to depend on what ``on_change`` reports."""
        changed = asyncio.Event()
        self._waiting[changed] = None
        try:
            async with slowness.timeout(seconds):
                while not condition():
                    changed.clear()
                    await changed.wait()
        except TimeoutError:
            return condition()
        finally:
            del self._waiting[changed]
        return True

    async def convert_state(self) -> None:
        """Convert the rows of earlier releases. Raises SwarmError if that has to be repeated."""
        await self._migrations.convert_state(self.store, self.propose, self.now())

    async def wait_for_conversion(self) -> None:
        """Raises Unavailable if the store's rows stay in a form that the API cannot read."""
        if self.store.awaits_conversion and not await self.holds(
            lambda: not self.store.awaits_conversion, LEADER_WAIT_S
        ):
            raise Unavailable(NOT_CONVERTED)

    def follow_conversion(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        """Take a snapshot after a conversion or a rise of the level, so that no start replays old entries."""
        if not self.store.awaits_conversion and any(map(_ends_conversion, changes)):
            assert self.raft is not None
            self.raft.request_snapshot()
            self.notify()

    def now(self) -> int:
        """The clock for decisions. Never behind the store's time, which may be another leader's."""
        return self._clock.read(self.store.now)

    async def propose(self, groups: tuple[Group, ...], by: str = "", did: str = "") -> ApplyResult:
        """Commit an entry and return its result once it is applied here. ``by``, ``did``: as in
        ``StoreEntry``. Raises NotLeading if this manager does not lead."""
        if self._holder not in (None, asyncio.current_task()) and _puts(groups, Service):
            async with self._hold:
                pass
        if self._needs_staging(groups):
            staged = await self._stage(groups[0])
            return await self.propose_entry(encode_entry(StoreEntry(self.now(), (staged,), by, did=did)))
        entry = encode_entry(StoreEntry(self.now(), groups, by, did=did))
        if by:  # it may hold anything that the checks let through
            with _rehearsing():
                self.store.rehearse(entry)
        return await self.propose_entry(entry)

    def _needs_staging(self, groups: tuple[Group, ...]) -> bool:
        """Only stacks and drafts are staged: other writers divide their work, and their rows fit an entry."""
        is_atomic = len(groups) == 1 and (groups[0].key == staging.DRAFT_KEY or _puts(groups, Stack))
        return is_atomic and staging.needs_parts(groups[0].writes)

    async def _stage(self, group: Group) -> Group:
        """Commit a group's writes as parts, and return the group that applies them."""
        with _rehearsing():
            parts = await asyncio.to_thread(staging.split_writes, group.writes, self.now())
            self.store.rehearse_group(Group(group.key, await asyncio.to_thread(staging.join_parts, parts)))
        for part in parts:  # one at a time, so that heartbeats and other entries pass between them
            await self.propose((Group("part", (Put(part, 0),)),))
        return Group(group.key, (), tuple(part.id for part in parts))

    @contextlib.asynccontextmanager
    async def hold_services(self) -> AsyncIterator[None]:
        """Delay other tasks' writes of services, which would keep rejecting a change of many of them."""
        async with self._hold:
            self._holder = asyncio.current_task()
            try:
                await self.propose(())  # those that are proposed already are applied before this one
                yield
            finally:
                self._holder = None

    async def propose_entry(self, entry: bytes) -> ApplyResult:
        """Like ``propose``, for an encoded entry, which is not checked first."""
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

    def health(self) -> dict[str, ManagerHealth]:
        """The managers' health by node id: from Raft if this manager leads, else from its connections."""
        status = self.status
        heard = {p.raft_id for p in status.peers if p.active} if self.is_leader else self.transport.reached()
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

    def has_member(self, node_id: str) -> bool:
        return any(member.node_id == node_id for member in self.status.members)

    def has_voter(self, node_id: str) -> bool:
        return any(member.node_id == node_id and not member.learner for member in self.status.members)

    def may_lose(self, node_id: str) -> bool:
        """Whether a majority of the voters remains reachable without this manager."""
        status = self.status
        voters = [m for m in status.members if not m.learner]
        active = {p.raft_id for p in status.peers if p.active} | {status.raft_id}
        left = [m for m in voters if m.node_id != node_id]
        return sum(1 for m in left if m.raft_id in active) >= len(left) // 2 + 1


def _ends_conversion(change: Change) -> bool:
    if change.new is None:
        return bool(change.old.id == CONVERSION_MARKER)
    return isinstance(change.old, Cluster) and change.old.feature_level != change.new.feature_level


def _puts(groups: tuple[Group, ...], kind: type[Service | Stack]) -> bool:
    return any(type(write) is Put and type(write.record) is kind for one in groups for write in one.writes)


@contextlib.contextmanager
def _rehearsing() -> Iterator[None]:
    """Refuse what would stop every manager once it is in the log."""
    try:
        yield
    except Exception as err:
        log.exception("refused a change that no manager could apply")
        raise SwarmError(f"internal error, nothing was changed: {type(err).__name__}: {err}") from err
