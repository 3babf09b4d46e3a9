"""The rules of Raft for one member, checked after each of its steps.

``CheckedCore`` is a ``Core`` that records what it has received and what it has written to disk. From these
records, and not from the core's own counts, it checks the rules of figure 2 of the paper, and those of the
thesis for membership, pre-votes and reads. A wrong step fails at once, even if it would take a rare sequence
of faults to turn it into two leaders or a lost entry. ``raft_checks`` compares the members with each other.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from swarm_agent.core.raft.core import (
    Append,
    AppendReply,
    ConfState,
    Core,
    Entry,
    EntryKind,
    HardState,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Knock,
    ReadReply,
    ReadRequest,
    ReadState,
    RemovedNotice,
    Role,
    SnapshotMeta,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from swarm_agent.core.raft.core.conf import decode_change


class Violation(AssertionError):
    """Raft is broken."""


def require(holds, rule):
    if not holds:
        raise Violation(rule)


class State(NamedTuple):
    """A member's term, vote and log, in memory or on disk. The entries follow ``base``."""

    term: int
    vote: int
    commit: int
    base: tuple[int, int]  # index and term
    entries: list[Entry]

    @classmethod
    def recover(cls, hard_state: HardState, snapshot: SnapshotMeta | None, entries: Sequence[Entry]):
        base = (snapshot.index, snapshot.term) if snapshot else (0, 0)
        following = [entry for entry in entries if entry.index > base[0]]
        return cls(hard_state.term, hard_state.vote, max(hard_state.commit, base[0]), base, following)

    @property
    def last_index(self):
        return self.base[0] + len(self.entries)

    def find_term(self, index):
        if index == self.base[0]:
            return self.base[1]
        return (
            self.entries[index - self.base[0] - 1].term if self.base[0] < index <= self.last_index else None
        )

    def list_after(self, index):
        return self.entries[max(0, index - self.base[0]) :]

    def overwrite(self, entries):
        """Return the entries of the log after these have replaced its end."""
        if not entries:
            return self.entries
        require(self.base[0] < entries[0].index <= self.last_index + 1, "a log has no gaps")
        return [*self.entries[: entries[0].index - self.base[0] - 1], *entries]

    def write(self, ready):
        """Return the disk after the owner has carried out ``ready``."""
        if not ready.must_sync:
            return self
        kept = State.recover(ready.hard_state, ready.snapshot, ()) if ready.snapshot else self
        hard = ready.hard_state
        return State(hard.term, hard.vote, hard.commit, kept.base, kept.overwrite(ready.entries))


def check_promise(core: Core, disk: State, message):
    """Check that the disk has what the receiver of a message will rely on."""
    is_pre_vote = isinstance(message, VoteRequest | VoteReply) and message.pre
    if is_pre_vote or isinstance(message, Knock | RemovedNotice | ReadRequest) or disk.term > message.term:
        return  # a later term on disk rules out any further step in the message's term
    require(disk.term == message.term, "a term is on disk before a message relies on it")
    match message:
        case VoteRequest() | Append() | Heartbeat():
            require(disk.vote == message.frm, "a member's own vote is on disk before it acts on it")
        case VoteReply(granted=True):
            require(disk.vote == message.to, "a vote is on disk before it is granted")
        case AppendReply(rejected=False) if message.index > disk.base[0]:
            stored = disk.find_term(message.index)
            held = core.log.term(message.index) if core.term == message.term else None
            require(stored and held in {None, stored}, "an entry is on disk before it is acknowledged")


def _check_one_change(state: State):
    changes = [entry for entry in state.list_after(state.commit) if entry.kind == EntryKind.CONF]
    require(len(changes) <= 1, "at most one change of membership is not known to be committed")


def _is_majority(members, voters):
    return 2 * len(voters & set(members)) > len(voters)


class _Leadership:
    """What a leader has received and sent in its term."""

    def __init__(self, first_index):
        self.first_index = first_index  # of its own entries
        self.acknowledged = {}  # the highest index, by member
        self.confirmed = {}  # the highest round of heartbeats, by member
        self.sent_round = 0
        self.reads = {}  # the sent round and the commit index at their arrival, by member and context


def _checked(method):
    """Make an input of the core check the rules afterwards."""

    def call(self, *arguments, **options):
        try:
            result = method(self, *arguments, **options)
            self._check_step()
        except Violation as error:
            error.add_note(f"member {self.raft_id}, term {self.term}: {method.__name__}{arguments}")
            self.violation = self.violation or error
            raise
        return result

    return call


class CheckedCore(Core):
    def __init__(self, settings, rng, *, hard_state=None, snapshot=None, entries=()):
        super().__init__(settings, rng, hard_state=hard_state, snapshot=snapshot, entries=entries)
        self.violation = None  # kept, because a driver catches every exception
        self.disk = self._next_disk = State.recover(hard_state or HardState(), snapshot, entries)
        self._applied = self.disk.base[0]
        self._members = snapshot.conf if snapshot else ConfState()
        self._before = self._read_state()
        self._role_before = self.role
        self._received = None  # in this step
        self._queued = []  # in this step
        self._checked_reads = 0
        self._grants = set()  # of term, whether it is a pre-vote, and voter
        self._leadership = None
        require(self.log.commit <= self.disk.commit, "a restart commits nothing")
        for entry in self.disk.entries[: self.log.commit - self._applied]:
            self._apply_change(entry)

    # -- inputs and outputs --------------------------------------------------------------------------------

    @_checked
    def step(self, m):
        is_member = m.frm not in self._members.removed_ids()
        if m.to == self.raft_id and is_member and m.term >= self.term:
            self._record(m)
        super().step(m)

    def _record(self, m):
        self._received = m
        if isinstance(m, VoteReply) and m.granted:
            self._grants.add((m.term, m.pre, m.frm))
        if (leadership := self._leadership) and m.term == self.term:
            match m:
                case AppendReply(rejected=False):
                    leadership.acknowledged[m.frm] = max(m.index, leadership.acknowledged.get(m.frm, 0))
                case HeartbeatReply():
                    leadership.confirmed[m.frm] = max(m.round, leadership.confirmed.get(m.frm, 0))
                case ReadRequest():
                    leadership.reads.setdefault((m.frm, m.context), (leadership.sent_round, self.log.commit))

    @_checked
    def read_index(self, context):
        if leadership := self._leadership:
            leadership.reads[self.raft_id, context] = (leadership.sent_round, self.log.commit)
        return super().read_index(context)

    @_checked
    def tick(self):
        super().tick()

    @_checked
    def campaign(self):
        super().campaign()

    @_checked
    def propose_batch(self, batch):
        return super().propose_batch(batch)

    @_checked
    def propose_conf(self, change):
        return super().propose_conf(change)

    @_checked
    def propose_noop(self):
        return super().propose_noop()

    @_checked
    def transfer(self, to=0):
        return super().transfer(to)

    @_checked
    def compact(self, index):
        super().compact(index)
        if (before := self._before).base[0] < index <= self._applied:
            base = (index, before.find_term(index))
            self._before = before._replace(base=base, entries=before.list_after(index))

    def say(self, m):
        self._queued.append(m)
        super().say(m)

    def promise(self, m):
        self._queued.append(m)
        super().promise(m)

    @_checked
    def flush(self, *, delay_commit=False):
        effects = super().flush(delay_commit=delay_commit)
        self._check_reads(effects.reads, self._members.voters())
        self._checked_reads = 0
        for message in effects.messages:
            check_promise(self, self.disk, message)
            if isinstance(message, Heartbeat) and self._leadership and message.term == self.term:
                self._leadership.sent_round = max(self._leadership.sent_round, message.round)
        for entry in effects.committed:
            self._applied += 1
            require(entry.index == self._applied, "entries are applied in order, and once")
            require(entry.index <= self.log.commit, "only committed entries are applied")
            require(self.disk.find_term(entry.index) == entry.term, "only entries on disk are applied")
        return effects

    @_checked
    def ready(self):
        ready = super().ready()
        disk = self._next_disk = self.disk.write(ready)
        require((disk.term, disk.vote) == (self.term, self.vote), "a write includes the term and the vote")
        start = max(disk.base[0], self._before.base[0])
        is_same = disk.find_term(start) == self._before.find_term(start)
        require(
            is_same and disk.list_after(start) == self._before.list_after(start), "a write includes the log"
        )
        require(disk.commit <= self.log.commit, "the commit index on disk is never too high")
        _check_one_change(disk)
        for message in ready.messages:
            check_promise(self, disk, message)
        return ready

    @_checked
    def advance(self):
        self.disk = self._next_disk
        if self.disk.base[0] > self._applied:
            self._applied = self.disk.base[0]  # the owner has restored the snapshot
        super().advance()

    # -- the rules -----------------------------------------------------------------------------------------

    def _read_state(self):
        log = self.log
        return State(self.term, self.vote, log.commit, (log.base_index, log.base_term), log._entries.copy())

    def _check_step(self):
        before, after, message = self._before, self._read_state(), self._received
        members = self._members
        if message is not None or after != before or self.role is not self._role_before:
            self._check_term(before, message)
            self._check_vote(before, message)
            self._check_role(before)
            if self._leadership:
                self._check_leader_log(before, after)
            else:
                self._check_follower_log(before, after, message)
            require(after.commit >= before.commit, "the commit index never decreases")
            require(after.commit <= after.last_index, "only entries of the log are committed")
            require(self.conf == self._members, "the membership is that of the committed entries")
            _check_one_change(after)
        if self.role is not Role.LEADER:
            self._leadership = None
        for queued in self._queued:
            self._check_message(queued, after, message, members)
        if len(self.reads) > self._checked_reads:
            self._check_reads(self.reads, members.voters())
        self._before, self._role_before, self._received, self._queued = after, self.role, None, []

    def _check_term(self, before, message):
        term = before.term
        match message:
            case None | Knock() | RemovedNotice() | VoteRequest(pre=True) | VoteReply(pre=True, granted=True):
                pass
            case VoteRequest(transfer=False) if self.term == term and not self._queued:
                pass  # a member that has a leader ignores it
            case _:
                term = message.term
        if term > before.term:
            self._leadership = None
            require(self.role is Role.FOLLOWER or self.term > term, "a higher term makes a member a follower")
        if self.term != term:
            is_election = self.term == term + 1 and self.role is Role.CANDIDATE
            require(is_election, "a term changes only to that of a message, or for an election")

    def _check_vote(self, before, message):
        earlier = before.vote if self.term == before.term else 0
        if self.vote == earlier:
            return
        require(not earlier, "a member votes once in a term")
        if self.vote == self.raft_id:
            require(self.role is Role.CANDIDATE, "only a candidate votes for itself")
        else:
            is_asked = isinstance(message, VoteRequest) and not message.pre
            require(
                is_asked and (message.frm, message.term) == (self.vote, self.term), "a vote needs a request"
            )

    def _list_voters(self, *, pre):
        return [self.raft_id, *(voter for *key, voter in self._grants if key == [self.term, pre])]

    def _check_role(self, before):
        voters = self._members.voters()
        is_new = (self.term, self.role) != (before.term, self._role_before)
        if is_new and self.role is Role.CANDIDATE:
            is_eligible = self.raft_id in voters | self._members.removed_ids()
            require(is_eligible and not self.removed, "only a voter or a leaving member is a candidate")
            require(self.term > before.term and self.vote == self.raft_id, "an election has its own term")
            is_invited = isinstance(self._received, TimeoutNow)
            require(is_invited or _is_majority(self._list_voters(pre=True), voters), "pre-votes come first")
        if is_new and self.role is Role.LEADER:
            require(self._role_before is Role.CANDIDATE, "only a candidate becomes leader")
            require(self.disk[:2] == (self.term, self.raft_id), "a leader's own vote is on disk")
            require(_is_majority(self._list_voters(pre=False), voters), "a leader has a majority of votes")
            self._leadership = _Leadership(before.last_index + 1)

    def _apply_change(self, entry):
        if entry.kind == EntryKind.CONF:
            self._members = self._members.apply(decode_change(entry.data))

    def _check_leader_log(self, before, after):
        leadership, count = self._leadership, len(before.entries)
        require((after.base, after.entries[:count]) == (before.base, before.entries), "a leader only appends")
        for index, entry in enumerate(after.entries[count:], before.last_index + 1):
            require((entry.index, entry.term) == (index, self.term), "a leader's entries have its term")
            is_allowed = entry.kind != EntryKind.CONF or before.commit >= leadership.first_index
            require(is_allowed, "a leader commits an entry of its term before it changes the membership")
        first_voters = self._members.voters()
        for entry in after.list_after(before.commit)[: after.commit - before.commit]:
            # An inherited entry is committed by the leader's first one (section 5.4.2).
            index = max(entry.index, leadership.first_index)
            holders = [member for member, last in leadership.acknowledged.items() if last >= index]
            if self.disk.find_term(index) == self.term:
                holders.append(self.raft_id)
            voters = self._members.voters() if index == entry.index else first_voters
            require(
                _is_majority(holders, voters), "a commit needs an entry of this term on a majority of disks"
            )
            self._apply_change(entry)

    def _check_follower_log(self, before, after, message):
        expected, limit = before, 0  # the log after this step, and the highest index that it may commit
        match message:
            case Append() if after.entries != before.entries or after.commit != before.commit:
                require(
                    before.find_term(message.prev_index) == message.prev_term, "an append must fit the log"
                )
                new = [entry for entry in message.entries if before.find_term(entry.index) != entry.term]
                require(not new or new[0].index > before.commit, "committed entries are never replaced")
                expected = before._replace(entries=before.overwrite(new))
                limit = min(message.commit, message.prev_index + len(message.entries))
            case Heartbeat():
                limit = message.commit
            case InstallSnapshot(meta=meta) if meta.index > before.commit:
                limit = meta.index
                if before.find_term(meta.index) != meta.term:
                    expected = before._replace(base=(meta.index, meta.term), entries=[])
                    self._members = meta.conf
        is_expected = (after.base, after.entries) == (expected.base, expected.entries)
        require(is_expected, "a follower's log changes only where it differs from the leader's")
        require(
            after.commit <= max(before.commit, limit), "a follower commits only what the leader vouches for"
        )
        for entry in after.list_after(before.commit):
            if entry.index <= after.commit:
                self._apply_change(entry)

    def _check_message(self, m, state, cause, members):
        last = (state.find_term(state.last_index), state.last_index)
        is_pre_vote = isinstance(m, VoteRequest | VoteReply) and m.pre
        require(
            m.frm == self.raft_id and (is_pre_vote or m.term == self.term), "a message has its sender's term"
        )
        match m:
            case VoteRequest():
                require((m.last_term, m.last_index) == last, "a candidate states the end of its log")
            case VoteReply(granted=True):
                require(isinstance(cause, VoteRequest), "a vote needs a request")
                require(
                    (m.to, m.term, m.pre) == (cause.frm, cause.term, cause.pre), "a vote matches its request"
                )
                require((cause.last_term, cause.last_index) >= last, "a vote needs a log that is up to date")
                require(m.pre or self.vote == m.to, "a member records its vote")
            case AppendReply(rejected=False):
                require(isinstance(cause, Append | InstallSnapshot), "an acknowledgement needs a request")
                require(
                    m.index <= max(state.commit, _find_match(state, cause)), "only a match is acknowledged"
                )
            case HeartbeatReply():
                require(
                    isinstance(cause, Heartbeat) and m.round == cause.round, "a reply confirms its own round"
                )
            case Append() | Heartbeat() | TimeoutNow() | ReadReply():
                require(self._leadership, "only a leader sends this")
                self._check_leader_message(m, state, members)

    def _check_leader_message(self, m, state, members):
        acknowledged = self._leadership.acknowledged.get(m.to, 0)
        match m:
            case Append():
                is_own = list(m.entries) == state.list_after(m.prev_index)[: len(m.entries)]
                require(
                    is_own and state.find_term(m.prev_index) == m.prev_term, "an append is part of the log"
                )
                require(m.commit == state.commit, "an append carries the commit index")
            case Heartbeat():
                require(m.commit <= min(state.commit, acknowledged), "a heartbeat commits only what matches")
            case TimeoutNow():
                require(acknowledged == state.last_index, "a successor has the whole log")
            case ReadReply():
                self._check_read(m.to, ReadState(m.context, m.index), members.voters())

    def _check_reads(self, reads, voters):
        for read in reads[self._checked_reads :]:
            if isinstance(reply := self._received, ReadReply):
                require(
                    read == ReadState(reply.context, reply.index), "a follower reads at the leader's index"
                )
            else:
                require(self._leadership, "only a leader confirms a read")
                self._check_read(self.raft_id, read, voters)
        self._checked_reads = len(reads)

    def _check_read(self, member, read, voters):
        """``voters``: those before this step, which may have committed a change."""
        leadership = self._leadership
        sent_round, commit = leadership.reads[member, read.context]
        is_current = max(commit, leadership.first_index) <= read.index <= self.log.commit
        require(is_current, "a read includes everything that was committed before it")
        later = [self.raft_id, *(peer for peer, last in leadership.confirmed.items() if last > sent_round)]
        is_confirmed = _is_majority(later, voters) or _is_majority(later, self._members.voters())
        require(is_confirmed, "a majority confirms the leader after a read has arrived")


def _find_match(state, request):
    """Return the index up to which the request shows that the log matches the leader's."""
    if isinstance(request, InstallSnapshot):
        index, term = request.meta.index, request.meta.term
    elif request.entries:
        index, term = request.entries[-1].index, request.entries[-1].term
    else:
        index, term = request.prev_index, request.prev_term
    return index if state.find_term(index) == term else 0
