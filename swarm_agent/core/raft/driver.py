"""``Driver``: runs the core, the log and the transport on one asyncio loop.

Owns the order of operations: what is sent before a sync and what after it, group commit, ticks. Consensus is decided in ``core``, formats are
defined in ``log`` and ``wire``, snapshots are taken and sent by ``compaction``. The state machine and the callers that wait for results belong
to its owner (``node``), which may run on another loop; the two communicate through ordered mailboxes (``loops``).

``_pump`` runs at most once per iteration of the loop and does everything that has become possible: it proposes what is queued, sends
messages that need no sync, passes on committed entries, and gives the next batch to the disk unless the disk is busy. Whatever arrives
meanwhile forms the next batch: group commit without a timer. Time comes from the loop and blocking calls go through ``disk.run``, so the same
code runs in virtual time.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import random
from collections.abc import Callable, Coroutine, Iterable
from typing import Protocol

from swarm_agent.core.objects.errors import UNDECODABLE, ReleaseTooOld
from swarm_agent.core.raft import wire
from swarm_agent.core.raft.commit_delay import CommitDelay
from swarm_agent.core.raft.compaction import Compaction, State
from swarm_agent.core.raft.config import RaftConfig, Retention
from swarm_agent.core.raft.core import (
    Core,
    Effects,
    Entry,
    LostEntries,
    Member,
    Message,
    Ready,
    SnapshotMeta,
)
from swarm_agent.core.raft.disk import Disk
from swarm_agent.core.raft.errors import LogCorrupt, NotLeader, Overloaded, Stopped, TransferFailed
from swarm_agent.core.raft.log import Log, Recovered
from swarm_agent.core.raft.membership import Membership
from swarm_agent.core.raft.pending import Logged, settle
from swarm_agent.core.raft.status import PeerProgress, RaftStatus
from swarm_agent.core.raft.ticker import Ticker

log = logging.getLogger(__name__)
FRAME_BYTES = 1 << 20  # a frame is sent once it holds this many bytes of entries
PART_ENTRIES = 64  # committed entries per call, so that the owner's loop can do other work in between


class DriverListener(Protocol):
    """The driver's calls to its owner. They go through a mailbox, so none returns anything."""

    def logged(self, tickets: tuple[int, ...], first_index: int, term: int) -> None:
        """These proposals are in the log now, in this order from ``first_index`` on."""

    def refused(self, tickets: tuple[int, ...], error: Callable[[], Exception]) -> None: ...

    def committed(self, entries: tuple[Entry, ...]) -> None:
        """Apply these entries, in order. Each entry is passed on once."""

    def read_at(self, context: int, index: int) -> None:
        """The read may be answered from any state that has applied ``index``."""

    def read_refused(self, context: int) -> None: ...

    def leadership_changed(self, oldest_term: int, last_context: int) -> None:
        """Entries from terms before ``oldest_term`` may be lost. Reads up to ``last_context`` will not be confirmed: their leader was deposed."""

    def restored(self, meta: SnapshotMeta, pieces: tuple[bytes, ...]) -> None:
        """The leader's state replaces the local one. It is on disk already."""

    def state_wanted(self, ticket: int) -> None:
        """Answer with ``Driver.state_is``."""

    def status_is(self, status: RaftStatus, announce: bool) -> None:
        """``announce``: role, leader, membership, ``is_confirmed`` or ``removed`` changed."""

    def closed(self, failure: Exception | None) -> None:
        """The last call."""


class Driver:
    """The inner half of a member. Everything here runs on Raft's loop."""

    def __init__(
        self,
        config: RaftConfig,
        disk: Disk,
        store: Log,
        recovered: Recovered,
        transport: wire.Transport,
        rng: random.Random,
        post: Callable[..., None],
        desk: DriverListener,
    ) -> None:
        self._config = config
        self._disk = disk
        self._store = store
        self._transport = transport
        self._post = post
        self._desk = desk
        self._loop = asyncio.get_running_loop()
        self._me = Member(config.raft_id, config.node_id, config.addr)
        meta = recovered.snapshot
        self.core = Core(
            config.core(),
            rng,
            hard_state=recovered.hard_state,
            snapshot=meta,
            entries=recovered.entries,
        )
        self._membership = Membership(self)
        self._compaction = Compaction(self, config, disk, store, rng, meta.index if meta else 0)
        self._book: dict[int, Member] = {}  # the senders of frames; a joining member knows no others
        self._offered: dict[int, bytes] = {}  # proposals that are not in the log yet, by ticket
        self._logged = Logged()  # the driver's own entries: changes of membership
        self._watchers: list[asyncio.Future[None]] = []
        self._last_context = 0

        self._tasks: dict[asyncio.Task[None], None] = {}
        self._states: dict[int, asyncio.Future[State]] = {}  # requested from the owner, by ticket
        self._tickets = itertools.count()
        self._closed: asyncio.Future[None] = self._loop.create_future()
        self._failure: Exception | None = None
        self._woken = False
        self._commit_delay = CommitDelay(self.wake)
        self._ticker = Ticker(config, self.core, self._tick)
        self._seen = self._outline()
        self._seen_leader = (0, 0)
        self._told = self.status()
        self._ticker.plan(soon=True)
        if self.core.conf_voters == {config.raft_id}:
            self.core.campaign()  # there is no other voter to wait for
        self.wake()

    # -- calls from the owner -----------------------------------------------------------------------------------------

    def offer(self, ticket: int, data: bytes) -> None:
        """A proposal: answered by ``logged`` or ``refused``."""
        self._offered[ticket] = data
        self.wake()

    def withdraw(self, ticket: int) -> None:
        """Forget a proposal whose caller gave up before it was in the log."""
        self._offered.pop(ticket, None)

    def ask(self, context: int) -> None:
        """A read: answered by ``read_at`` or ``read_refused``, or not at all."""
        if self._closed.done():
            return
        try:
            self._notice_changes()  # else a change of leader before this call would fail this read
            self._last_context = context
            if not self.core.read_index(context):
                self._post(self._desk.read_refused, context)
        except Exception as error:  # noqa: BLE001
            self.fail(error)
            return
        self.wake()

    def keep_snapshot(self, meta: SnapshotMeta, view: Iterable[bytes]) -> None:
        self._compaction.keep(meta, view)

    def retain(self, retention: Retention) -> None:
        self._compaction.retention = retention

    async def rotate_log(self) -> None:
        await self._compaction.rotate_log()

    def state_is(self, ticket: int, meta: SnapshotMeta, view: Iterable[bytes]) -> None:
        future = self._states.get(ticket)
        if future is not None and not future.done():
            future.set_result((meta, view))

    async def add_member(self, m: Member) -> None:
        await self._membership.add(m)

    async def update_member(self, m: Member) -> None:
        await self._membership.update(m)

    async def remove_member(self, raft_id: int) -> None:
        await self._membership.remove(raft_id)

    async def transfer(self, to: int) -> None:
        self.require_leader()
        await self.hand_over(to)

    async def leave_office(self) -> None:
        """Before a planned stop, transfer leadership if there is another voter."""
        if self.core.leading is not None and self.core.conf_voters != {self._config.raft_id}:
            try:
                await self.hand_over(0)
            except (TransferFailed, Stopped) as error:
                log.info("stopping without transferring leadership: %s", error)

    async def close(self) -> None:
        """End, and wait for the last write."""
        self._close()
        await self.wait_ended()

    async def wait_ended(self) -> None:
        pending = [task for task in self._tasks if task is not asyncio.current_task()]
        if pending:
            await asyncio.wait(pending)

    def abandon(self) -> None:
        """End at once, like a killed process; for simulators."""
        self._close()
        for task in list(self._tasks):
            task.cancel()

    def fail(self, error: Exception) -> None:
        """Stop this member and log the error: continuing could spread a wrong state or break a vote or acknowledgement."""
        if self._closed.done():
            return
        self._failure = error
        trace = None if isinstance(error, ReleaseTooOld) else error
        log.critical("raft member %d stops: %s", self._config.raft_id, error, exc_info=trace)
        self._close()

    # -- input from the network ---------------------------------------------------------------------------------------

    def receive(self, frame: bytes, peer_id: str | None = None) -> None:
        """See ``RaftNode.receive``."""
        if self._closed.done():
            return
        try:
            decoded = wire.decode(frame)
        except UNDECODABLE as error:
            log.warning("dropped a frame that cannot be read: %s", error)
            return
        if decoded.cluster_id != self._config.cluster_id:
            log.warning("dropped a frame of cluster %s from %s", decoded.cluster_id, decoded.sender.node_id)
            return
        if peer_id is not None and self._speaks_for_another(decoded, peer_id):
            log.warning("dropped a frame from %s in the name of another member", peer_id)
            return
        self._book[decoded.sender.raft_id] = decoded.sender
        try:
            self._catch_up()
            for item in decoded.items:
                if isinstance(item, wire.SnapshotChunk):
                    self._compaction.on_chunk(item)
                elif isinstance(item, wire.ChunkReceipt):
                    self._compaction.on_receipt(item)
                else:
                    self.core.step(item)
        except LostEntries as error:
            self.fail(
                LogCorrupt(
                    f"the log was damaged: {error}, although they had been written to disk; rejoin this node"
                )
            )
            return
        except Exception as error:  # noqa: BLE001
            self.fail(error)
            return
        self.wake()

    def peer_lost(self, raft_id: int) -> None:
        """See ``RaftNode.peer_lost``."""
        if not self._closed.done():
            self._catch_up()
            self.core.peer_lost(raft_id)
            self.core.report_unreachable(raft_id)
            self._ticker.plan(soon=True)
            self.wake()

    def _speaks_for_another(self, frame: wire.Frame, peer_id: str) -> bool:
        sender = frame.sender
        known = self.core.conf.get(sender.raft_id)
        return (
            sender.node_id != peer_id
            or (known is not None and known.node_id != peer_id)
            or any(item.frm != sender.raft_id for item in frame.items)
        )

    # -- for membership and compaction -------------------------------------------------------------------------------

    def status(self) -> RaftStatus:
        core = self.core
        leading = core.leading
        peers = (
            [
                PeerProgress(raft_id, p.match, p.flow.value, leading.is_active(raft_id))
                for raft_id, p in leading.peers.items()
            ]
            if leading
            else []
        )
        closed = self._closed.done()
        return RaftStatus(
            raft_id=self._config.raft_id,
            role="stopped" if closed else core.role.value,
            term=core.term,
            leader=None if closed else self.leader(),
            commit=core.log.commit,
            applied=core.log.handed,
            last_index=core.log.last_index,
            snapshot_index=self._compaction.snapshot_index,
            members=core.conf.members,
            peers=tuple(peers),
            removed=core.removed,
            is_confirmed=core.is_confirmed,
            missed_ticks=self._ticker.missed,
            failure=str(self._failure) if self._failure else "",
            damaged=isinstance(self._failure, LogCorrupt),
        )

    @property
    def closed(self) -> bool:
        return self._closed.done()

    def require_open(self) -> None:
        if self._closed.done():
            raise Stopped(str(self._failure) if self._failure else "")

    def require_leader(self) -> None:
        self.require_open()
        if self.core.leading is None:
            raise NotLeader(self.leader())

    def leader(self) -> Member | None:
        leader = self.core.leader
        if not leader:
            return None
        sender = self._me if leader == self._me.raft_id else self._book.get(leader)
        return self.core.conf.get(leader) or sender

    async def logged(self, index: int) -> None:
        """Wait until the entry is committed and passed on. Raises OutcomeUnknown if leadership is lost before."""
        future: asyncio.Future[object] = self._loop.create_future()
        self._logged.add(index, self.core.term, future)
        self.wake()
        await future

    async def hand_over(self, to: int) -> None:
        self._catch_up()
        term = self.core.term
        target = self.core.transfer(to)
        if not target:
            raise TransferFailed("there is no other voter to transfer leadership to")
        self.wake()
        while (
            (leading := self.core.leading) is not None
            and self.core.term == term
            and leading.transferee == target
        ):
            await self.progress()
        if self._closed.done():
            raise Stopped
        if self.core.leading is not None and self.core.term == term:
            raise TransferFailed(f"member {target} did not take over within an election timeout")
        for _ in range(self._config.election_ticks * self.core.stretch):
            if self.core.leader not in {0, self._config.raft_id}:
                return
            await self.progress()
        raise TransferFailed("leadership was given up, but no other member has taken over yet")

    async def progress(self) -> None:
        """Wait for the next tick or change."""
        self.require_open()
        future: asyncio.Future[None] = self._loop.create_future()
        self._watchers.append(future)
        self._plan_tick()
        await future

    async def state(self) -> State:
        """The owner's state at the time it answers."""
        self.require_open()
        ticket = next(self._tickets)
        future: asyncio.Future[State] = self._loop.create_future()
        self._states[ticket] = future
        self._post(self._desk.state_wanted, ticket)
        try:
            return await future
        finally:
            self._states.pop(ticket, None)

    # -- time ---------------------------------------------------------------------------------------------------------

    def _tick(self) -> None:
        try:
            self._catch_up(due=True)
        except Exception as error:  # noqa: BLE001
            self.fail(error)
            return
        self.wake()

    def _catch_up(self, *, due: bool = False) -> None:
        """Call this before the core is given anything: it must know what time it is."""
        if self._ticker.catch_up(due=due):
            self._release_watchers()
            self.tell(announce=False)

    def _plan_tick(self) -> None:
        log, told = self.core.log, self._told
        news = (log.commit, log.handed, log.last_index) != (told.commit, told.applied, told.last_index)
        self._ticker.plan(soon=news or bool(self._watchers))

    def _release_watchers(self) -> None:
        watchers, self._watchers = self._watchers, []
        settle(watchers)

    # -- the pump -----------------------------------------------------------------------------------------------------

    def wake(self) -> None:
        if not self._woken and not self._closed.done():
            self._woken = True
            self._loop.call_soon(self._pump)

    def _pump(self) -> None:
        self._woken = False
        if self._closed.done():
            return
        try:
            self._offer_proposals()
            delay = self.core.leading is not None and self._commit_delay.is_active(self.core.log.commit)
            self._carry_out(self.core.flush(delay_commit=delay))
            if self.core.has_ready():
                self._make_durable(self.core.ready())
            self._notice_changes()
            self._plan_tick()
        except Exception as error:  # noqa: BLE001
            self.fail(error)

    def _offer_proposals(self) -> None:
        if not self._offered:
            return
        leading = self.core.leading
        if leading is not None and leading.transferee:
            return  # wait for the outcome of the transfer
        offered, self._offered = self._offered, {}
        tickets = tuple(offered)
        if leading is None:
            leader = self.leader()
            self._post(self._desk.refused, tickets, lambda: NotLeader(leader))
            return
        first, term = self.core.log.last_index + 1, self.core.term
        taken = self.core.propose_batch(list(offered.values()))
        if taken:
            self._post(self._desk.logged, tickets[:taken], first, term)
        if taken < len(tickets):
            self._post(self._desk.refused, tickets[taken:], Overloaded)

    def _carry_out(self, effects: Effects) -> None:
        self._send(effects.messages)
        for read in effects.reads:
            self._post(self._desk.read_at, read.context, read.index)
        self._hand_on(effects.committed)
        for raft_id in effects.snapshots:
            self._compaction.send_to(raft_id)
        if effects.snapshots:
            self.tell(announce=False)
        if len(effects.committed) >= self.core.settings.max_handed:
            self.wake()  # continue in the next iteration, so that heartbeats are not delayed

    def _hand_on(self, committed: tuple[Entry, ...]) -> None:
        for start in range(0, len(committed), PART_ENTRIES):
            self._post(self._desk.committed, committed[start : start + PART_ENTRIES])
        if self._logged:
            for entry in committed:
                self._logged.applied(entry.index, entry.term, None)

    def _send(self, messages: tuple[Message, ...]) -> None:
        """Send all messages for one peer in one frame, or in a few if they are large."""
        batches: dict[int, list[wire.FrameItem]] = {}
        sizes: dict[int, int] = {}
        for m in messages:
            batches.setdefault(m.to, []).append(m)
            entries = getattr(m, "entries", None)
            if entries:
                sizes[m.to] = sizes.get(m.to, 0) + sum(len(e.data) for e in entries)
                if sizes[m.to] >= FRAME_BYTES:
                    self.send_frame(m.to, batches.pop(m.to))
                    sizes[m.to] = 0
        for to, items in batches.items():
            self.send_frame(to, items)

    def send_frame(self, to: int, items: list[wire.FrameItem]) -> None:
        member = self._book.get(to) or self.core.conf.get(to) or self._removed_member(to)
        if member is not None:
            self._transport.send(
                member, wire.encode(wire.Frame(self._config.cluster_id, self._me, tuple(items)))
            )

    def _removed_member(self, raft_id: int) -> Member | None:
        return next((m for m in self.core.conf.removed if m.raft_id == raft_id), None)

    # -- disk ---------------------------------------------------------------------------------------------------------

    def _make_durable(self, ready: Ready) -> None:
        if not ready.must_sync:
            self._send(ready.messages)
            self.core.advance()
            return
        self.spawn(self._write(ready))

    async def _write(self, ready: Ready) -> None:
        try:
            meta = ready.snapshot
            pieces = await self._compaction.install(meta) if meta is not None else ()
            await self._disk.run(lambda: self._store.append(ready.hard_state, ready.entries))
            if self._closed.done():
                return
            if meta is not None:
                self._compaction.snapshot_index = meta.index
                self._post(self._desk.restored, meta, pieces)
            self._send(ready.messages)
            self.core.advance()
        except Exception as error:  # noqa: BLE001
            self.fail(error)
        self.wake()

    def spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    # -- changes and the end ------------------------------------------------------------------------------------------

    def _outline(self) -> tuple[object, ...]:
        core = self.core
        return (core.role, core.leader, core.conf, core.is_confirmed, core.removed)

    def _notice_changes(self) -> None:
        core = self.core
        if self._seen_leader != (core.term, core.leader):
            self._seen_leader = (core.term, core.leader)
            oldest = core.term if core.leading else core.term + 1
            self._logged.lose_older_than(oldest)
            self._post(self._desk.leadership_changed, oldest, self._last_context)
        outline = self._outline()
        if outline != self._seen:
            self._seen = outline
            self._ticker.plan(soon=True)
            self._release_watchers()
            self.tell(announce=True)

    def tell(self, *, announce: bool) -> None:
        status = self.status()
        if announce or status != self._told:
            self._told = status
            self._post(self._desk.status_is, status, announce)

    def _close(self) -> None:
        if self._closed.done():
            return
        self._closed.set_result(None)
        self._ticker.stop()
        self._commit_delay.cancel()
        self._logged.end()
        self._offered.clear()
        self._release_watchers()
        self._compaction.end()
        for future in self._states.values():
            if not future.done():
                future.set_exception(Stopped(str(self._failure) if self._failure else ""))
        self.tell(announce=True)
        self._post(self._desk.closed, self._failure)
