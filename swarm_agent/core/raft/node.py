"""``RaftNode``: a member, as its owner uses it.

Owns the state machine's side: applying entries, and reporting the outcome of proposals and reads. Runs on the owner's loop, while the driver
runs on Raft's. Calls between them go through mailboxes that keep their order, so this side always knows a prefix of what happened on the
other. ``driver`` decides when anything is sent, synced or voted on.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable, Coroutine, Iterable
from typing import Any

import msgspec

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.raft import wire
from swarm_agent.core.raft.config import RaftConfig, Retention
from swarm_agent.core.raft.core import (
    ConfChange,
    ConfState,
    Core,
    Entry,
    EntryKind,
    HardState,
    Member,
    SnapshotMeta,
)
from swarm_agent.core.raft.core.conf import decode_change, encode_change
from swarm_agent.core.raft.disk import Disk
from swarm_agent.core.raft.driver import Driver
from swarm_agent.core.raft.errors import (
    EntryTooLarge,
    LogCorrupt,
    NotLeader,
    OutcomeUnknown,
    ReadTimedOut,
    Stopped,
)
from swarm_agent.core.raft.latency import LatencyHistogram
from swarm_agent.core.raft.log import Codec, Log, Owner, Recovered
from swarm_agent.core.raft.loops import LoopHost, SameLoop, run_on
from swarm_agent.core.raft.pending import Proposals, Reads
from swarm_agent.core.raft.status import RaftStatus, StateMachine
from swarm_agent.core.system import slowness

log = logging.getLogger(__name__)

Begin = Callable[[Log, Recovered], Recovered]


class RaftNode:
    """One member. ``start`` it, pass it frames with ``receive``, ``stop`` it. It cannot be started again.

    Implements ``driver.DriverListener``.
    """

    @classmethod
    async def start(
        cls,
        config: RaftConfig,
        *,
        disk: Disk,
        transport: wire.Transport,
        fsm: StateMachine,
        rng: random.Random,
        bootstrap: Member | None,
        codec: Codec | None = None,
        begin: Begin | None = None,
        home: LoopHost | None = None,
        known: bool = False,
    ) -> RaftNode:
        """Recover from disk and start.

        ``bootstrap``: this member, to create a cluster with one member if the disk is empty. Without it, a member with an empty disk waits
        until a leader adds it. ``codec``: how records are stored; None for plain records. ``begin``: another way to recover, from
        ``force_new_cluster``. ``home``: the loop for Raft, already entered; the running loop by default. The caller closes ``disk`` and
        ``home`` after ``stop``. ``known``: this member has taken part already, so an empty disk has lost its log. Raises LogError if the log cannot be used.
        """
        if bootstrap is not None and (bootstrap.raft_id != config.raft_id or bootstrap.learner):
            raise InvalidSpec("bootstrap must be this member, as a voter", "bootstrap")
        if home is None:
            home = SameLoop()
            home.enter()
        owner = Owner(config.cluster_id, config.node_id, config.raft_id)
        store, recovered = await disk.run(
            lambda: Log.open(disk, owner, codec=codec, segment_bytes=config.segment_bytes)
        )
        if recovered.is_new and known:
            raise LogCorrupt("the log is missing, although this member had one; rejoin this node")
        if recovered.is_new and bootstrap is not None:
            entry = Entry(1, 1, EntryKind.CONF, encode_change(ConfChange(bootstrap)))
            state = HardState(1, 0, 1)
            await disk.run(lambda: store.append(state, (entry,)))
            recovered = Recovered(state, None, (), [entry])
        if begin is not None:
            make, first = begin, recovered
            recovered = await disk.run(lambda: make(store, first))
        node = cls(config, fsm, recovered, home, rng)
        try:
            await run_on(home, lambda: node._begin(disk, store, recovered, transport, rng))
        except asyncio.CancelledError:
            home.raft.put(node._abort)  # it may have started nevertheless
            raise
        return node

    def __init__(
        self, config: RaftConfig, fsm: StateMachine, recovered: Recovered, home: LoopHost, rng: random.Random
    ) -> None:
        self._config = config
        self._retention = config.retention
        self._fsm = fsm
        self._home = home
        self._loop = asyncio.get_running_loop()
        meta = recovered.snapshot
        if meta is not None:
            fsm.restore(meta.index, recovered.snapshot_pieces)
        self._applied = self._kept = meta.index if meta else 0
        self._applied_term = meta.term if meta else 0
        self._applied_conf = meta.conf if meta else ConfState()
        self._bytes_since_snapshot = 0
        self._proposals = Proposals()
        self.latency = LatencyHistogram()  # of proposals, until they are applied here
        self._reads = Reads(rng.getrandbits(60))
        self._callbacks: list[Callable[[RaftStatus], None]] = []
        self._accepting = True
        self._wants_snapshot = False
        self._drained: asyncio.Future[None] | None = None
        self._failure: Exception | None = None
        self._closed: asyncio.Future[None] = self._loop.create_future()
        self.driver: Driver
        self._status: RaftStatus

    async def _begin(
        self, disk: Disk, store: Log, recovered: Recovered, transport: wire.Transport, rng: random.Random
    ) -> None:
        self.driver = Driver(self._config, disk, store, recovered, transport, rng, self._home.owner.put, self)
        self._status = self.driver.status()

    def _abort(self) -> None:
        if hasattr(self, "driver"):
            self.driver.abandon()

    # -- public interface ---------------------------------------------------------------------------------------------

    def retain(self, retention: Retention) -> None:
        """Use these settings from the next snapshot on."""
        self._retention = retention
        self._home.raft.put(self.driver.retain, retention)

    def request_snapshot(self) -> None:
        """Take a snapshot after the entries that are being applied. Call this from the state machine."""
        self._wants_snapshot = True

    async def propose(self, data: bytes) -> object:
        """Replicate ``data``, and return what ``apply`` returns for it once it is applied here. Cancelling does not undo what is in the log.

        Raises:
            NotLeader, EntryTooLarge, Overloaded, Stopped: nothing was done.
            OutcomeUnknown: it may still be committed.
        """
        if len(data) > self._config.max_entry_bytes:
            raise EntryTooLarge(len(data), self._config.max_entry_bytes)
        self._require_open()
        if not self.is_leader:
            raise NotLeader(self._status.leader)
        ticket, future = self._proposals.offer()
        began = self._loop.time()
        self._home.raft.put(self.driver.offer, ticket, data)
        try:
            result = await future
        except asyncio.CancelledError:
            if self._proposals.withdraw(ticket):
                self._home.raft.put(self.driver.withdraw, ticket)
            raise
        self.latency.add(self._loop.time() - began)
        return result

    async def read_barrier(self) -> int:
        """Return once the local state includes everything that any member acknowledged before the call. Works on every member that has a
        leader; raises ``NotLeader`` if none confirms within two election timeouts."""
        self._require_open()
        context, future = self._reads.ask()
        self._home.raft.put(self.driver.ask, context)
        patience = 2 * self._config.election_ticks_max * self._config.tick_s * slowness.get_factor()
        timer = self._loop.call_later(patience, self._read_expired, context, future)
        try:
            return await future
        finally:
            timer.cancel()
            self._reads.forget(context)

    def _read_expired(self, context: int, future: asyncio.Future[int]) -> None:
        self._reads.forget(context)
        if not future.done():
            future.set_exception(ReadTimedOut(self._find_other_leader()))

    def _find_other_leader(self) -> Member | None:
        leader = self._status.leader
        return None if leader is None or leader.raft_id == self._config.raft_id else leader

    async def add_member(self, m: Member) -> None:
        """Add a learner, wait until it has caught up, and make it a voter unless ``m`` is a learner. May be repeated after any failure. Waits
        without a time limit; set one in the caller."""
        await self._on_raft(lambda: self.driver.add_member(m))

    async def update_member(self, m: Member) -> None:
        """Change the address, promote or demote. A leader that is to be demoted transfers leadership and raises ``NotLeader``."""
        await self._on_raft(lambda: self.driver.update_member(m))

    async def remove_member(self, raft_id: int) -> None:
        """Remove for good. A leader that is to be removed transfers leadership and raises ``NotLeader``: ask the new leader."""
        await self._on_raft(lambda: self.driver.remove_member(raft_id))

    async def transfer(self, to: int | None = None) -> None:
        """Transfer leadership to ``to``, by default to the most up-to-date reachable voter. Raises ``TransferFailed``."""
        await self._on_raft(lambda: self.driver.transfer(to or 0))

    async def state(self) -> tuple[SnapshotMeta, Iterable[bytes]]:
        """A view of the state that includes everything acknowledged before the call, for a backup."""
        await self.read_barrier()
        return self._meta(), self._fsm.snapshot()

    async def rotate_log(self) -> None:
        """Replace every file that was written before the call by a snapshot and new segments. Waits until all of their entries are applied,
        which takes a majority. May be repeated after any failure.
        """
        await self._on_raft(self.driver.rotate_log)

    async def _on_raft(self, make: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._require_open()
        await run_on(self._home, make)

    def receive(self, frame: bytes, peer_id: str | None = None) -> None:
        """Process a frame; call this on Raft's loop. ``peer_id``: the node that the transport has authenticated, None if it authenticates
        nobody. Frames from other clusters, or in the name of another node, are dropped with a warning.
        """
        self.driver.receive(frame, peer_id)

    def peer_lost(self, raft_id: int) -> None:
        """The connection to this peer was reset; call this on Raft's loop. If the peer is the leader, an election starts soon instead of at the
        timeout."""
        self.driver.peer_lost(raft_id)

    @property
    def core(self) -> Core:
        """The inner state, for checks in tests and simulations that run both halves on one loop."""
        return self.driver.core

    @property
    def is_leader(self) -> bool:
        return self._status.role == "leader"

    def status(self) -> RaftStatus:
        """The driver's last report, with the index that is applied here."""
        return msgspec.structs.replace(self._status, applied=self._applied)

    def on_change(self, callback: Callable[[RaftStatus], None]) -> None:
        """Call ``callback`` on the owner's loop whenever role, leader, membership, ``is_confirmed`` or ``removed`` changes, and once at the end."""
        self._callbacks.append(callback)

    async def stop(self, *, transfer: bool = True) -> None:
        """Refuse new calls, wait for accepted proposals and transfer leadership, both with a time limit, and end."""
        if self._accepting and not self._closed.done():
            self._accepting = False
            if transfer and self.is_leader:
                await self._drain()
                await run_on(self._home, self.driver.leave_office)
        if not self._closed.done():
            await run_on(self._home, self.driver.close)
        await self.wait_closed(quietly=True)

    async def _drain(self) -> None:
        if self._proposals:
            self._drained = self._loop.create_future()
            await asyncio.wait([self._drained], timeout=self._config.drain_s)

    def abandon(self) -> None:
        """End at once, like a killed process; for simulators, which run both halves on one loop."""
        self._home.raft.close()
        self.driver.abandon()
        self._home.owner.close()
        self._status = msgspec.structs.replace(self._status, role="stopped", leader=None)
        self._end(OutcomeUnknown)

    async def wait_closed(self, *, quietly: bool = False) -> None:
        """Wait until the member and its last write have ended. Unless ``quietly``, raises the error that ended it, if there was one."""
        await asyncio.wait([self._closed])
        if not self._home.raft.closed:
            await run_on(self._home, self.driver.wait_ended)
        if self._failure is not None and not quietly:
            raise self._failure

    def _require_open(self) -> None:
        if self._closed.done() or not self._accepting:
            raise Stopped(str(self._failure) if self._failure else "")

    # -- calls from the driver ----------------------------------------------------------------------------------------

    def logged(self, tickets: tuple[int, ...], first_index: int, term: int) -> None:
        self._proposals.logged(tickets, first_index, term)

    def refused(self, tickets: tuple[int, ...], error: Callable[[], Exception]) -> None:
        self._proposals.refused(tickets, error)
        self._note_drained()

    def committed(self, entries: tuple[Entry, ...]) -> None:
        if self._failure is not None:
            return
        try:
            for entry in entries:
                self._apply(entry)
            self._reads.applied(self._applied)
            self._note_drained()
            self._maybe_snapshot()
        except Exception as error:  # noqa: BLE001
            self._fail(error)

    def _apply(self, entry: Entry) -> None:
        result: object = None
        if entry.kind == EntryKind.DATA:
            result = self._fsm.apply(entry.index, entry.term, entry.data)
        elif entry.kind == EntryKind.CONF:
            self._applied_conf = self._applied_conf.apply(decode_change(entry.data))
        self._applied, self._applied_term = entry.index, entry.term
        self._bytes_since_snapshot += len(entry.data)
        self._proposals.applied(entry.index, entry.term, result)

    def read_at(self, context: int, index: int) -> None:
        self._reads.confirmed(context, index)
        self._reads.applied(self._applied)

    def read_refused(self, context: int) -> None:
        self._reads.refused(context, NotLeader(None))

    def leadership_changed(self, oldest_term: int, last_context: int) -> None:
        self._proposals.lose_older_than(oldest_term)
        self._reads.fail_asked(last_context, lambda: NotLeader(self._find_other_leader()))
        self._note_drained()

    def restored(self, meta: SnapshotMeta, pieces: tuple[bytes, ...]) -> None:
        if self._failure is not None:
            return
        try:
            self._fsm.restore(meta.index, pieces)
            self._applied = self._kept = meta.index
            self._applied_term, self._applied_conf = meta.term, meta.conf
            self._bytes_since_snapshot = 0
            self._reads.applied(self._applied)
        except Exception as error:  # noqa: BLE001
            self._fail(error)

    def state_wanted(self, ticket: int) -> None:
        if self._failure is not None:
            return
        try:
            meta, view = self._meta(), self._fsm.snapshot()
        except Exception as error:  # noqa: BLE001
            self._fail(error)
            return
        self._home.raft.put(self.driver.state_is, ticket, meta, view)

    def status_is(self, status: RaftStatus, announce: bool) -> None:
        self._status = status
        if announce:
            for callback in self._callbacks:
                try:
                    callback(self.status())
                except Exception:
                    log.exception("a listener for raft changes failed")

    def closed(self, failure: Exception | None) -> None:
        self._failure = self._failure or failure
        reason = str(self._failure) if self._failure else ""
        self._end(lambda: Stopped(reason))

    # -- helpers of the above -----------------------------------------------------------------------------------------

    def _meta(self) -> SnapshotMeta:
        return SnapshotMeta(self._applied, self._applied_term, self._applied_conf)

    def _maybe_snapshot(self) -> None:
        config = self._config
        due = (
            self._applied - self._kept >= self._retention.snapshot_interval
            or self._bytes_since_snapshot >= config.snapshot_bytes
        )
        if due or self._wants_snapshot:
            self._wants_snapshot = False
            self._kept = self._applied
            self._bytes_since_snapshot = 0
            self._home.raft.put(self.driver.keep_snapshot, self._meta(), self._fsm.snapshot())

    def _note_drained(self) -> None:
        if self._drained is not None and not self._drained.done() and not self._proposals:
            self._drained.set_result(None)

    def _fail(self, error: Exception) -> None:
        """Apply nothing more: the state is in doubt."""
        self._failure = error
        self._home.raft.put(self.driver.fail, error)

    def _end(self, offered: Callable[[], Exception]) -> None:
        if self._closed.done():
            return
        self._closed.set_result(None)
        reason = str(self._failure) if self._failure else ""
        self._proposals.end(offered=offered)
        self._reads.end(lambda: Stopped(reason))
        self._note_drained()
