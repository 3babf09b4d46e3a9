"""Raft's cores under random faults, without a driver, so that a step takes microseconds.

Messages are lost, repeated and reordered. A disk takes any number of steps for a write, and a crash keeps or
loses the unfinished one. Members propose, read, compact, transfer leadership and change the membership.
Each core checks its own rules (``raft_rules``), and the world checks the properties of the paper's figure 3.
"""

from __future__ import annotations

import itertools
import random
from collections import Counter

from swarm_agent.core.raft.core import (
    ConfChange,
    CoreSettings,
    EntryKind,
    HardState,
    InstallSnapshot,
    Member,
    Role,
    SnapshotMeta,
)
from swarm_agent.core.raft.core.conf import decode_change
from tests.lib.raft_cores import members
from tests.lib.raft_rules import CheckedCore, require

SETTINGS = {
    "election_ticks": 6,
    "election_ticks_max": 10,
    "lost_leader_ticks": 1,
    "max_append_bytes": 8,
    "max_in_flight": 3,
    "max_uncommitted_bytes": 60,
    "max_handed": 4,
}
MOST_MEMBERS = 6


class World:
    def __init__(self, count: int, seed: int) -> None:
        self.events: Counter[str] = Counter()
        self._rng = random.Random(seed)
        self._numbers = itertools.count(1)
        self._mail = []
        self._delivered = {}  # by type
        self._isolated = set()
        self._discarded = set()  # the removed members that have discarded their logs
        self._writes = {}  # the outstanding Ready, by member
        self._leaders = {}  # by term
        self._entries = {}  # each entry and the term before it, by index and term
        self._committed = []
        self._commit_terms = []  # for each of them, the term of the first member that knew of the commit
        self._reads = {}  # the number of committed entries at their start, by context
        self._confs = [members(*range(1, count + 1))]  # after each committed entry
        self.cores = {}
        for raft_id in range(1, count + 1):
            self._start(raft_id, HardState(1), (0, 0), ())

    def run(self, steps: int) -> None:
        actions = {
            self._deliver: 560,
            self._finish_write: 200,
            self._tick: 150,
            self._propose: 30,
            self._read: 20,
            self._repeat_old_message: 20,
            self._change_members: 12,
            self._compact: 12,
            self._crash: 6,
            self._partition: 4,
            self._transfer: 3,
            self._lose_connection: 3,
        }
        for action in self._rng.choices(list(actions), list(actions.values()), k=steps):
            action(self._rng.choice(list(self.cores.values())))

    def heal(self) -> None:
        """End all faults, and require that every member applies a new entry."""
        self._isolated.clear()
        goal = len(self._committed) + 1
        for _ in range(200):
            for core in self.cores.values():
                core.propose_noop()
                self._tick(core)
            while self._mail or self._writes:
                for raft_id in list(self._writes):
                    self._finish_write(self.cores[raft_id])
                mail, self._mail = self._mail, []
                for message in mail:
                    self._receive(message)
            if all(self.cores[member.raft_id].log.handed >= goal for member in self._confs[-1].members):
                return
        require(False, "a cluster without faults makes progress")

    # -- what a driver does --------------------------------------------------------------------------------

    def _start(self, raft_id, hard_state, base, entries):
        self.cores[raft_id] = CheckedCore(
            CoreSettings(raft_id, **SETTINGS),
            self._rng,
            hard_state=hard_state,
            snapshot=SnapshotMeta(*base, self._confs[base[0]]),
            entries=entries,
        )

    def _flush(self, core):
        effects = core.flush()
        self._check(core)
        self._mail += effects.messages
        for entry in effects.committed:
            require(entry == self._committed[entry.index - 1], "all members apply the same entries")
        for read in effects.reads:
            require(read.index >= self._reads[read.context], "a read sees every earlier commit")
            self.events["read"] += 1
        for peer in effects.snapshots:
            index = core.log.handed
            meta = SnapshotMeta(index, core.log.term(index), self._confs[index])
            self._mail.append(InstallSnapshot(core.raft_id, peer, core.term, meta))
            core.report_snapshot(peer, self._rng.choice((index, index, None)))
        if core.has_ready():
            ready = self._writes[core.raft_id] = core.ready()
            self.events["snapshot"] += ready.snapshot is not None
            self.events["truncation"] += (
                bool(ready.entries) and ready.entries[0].index <= core.disk.last_index
            )
            if not ready.must_sync:
                self._finish_write(core)

    def _finish_write(self, core):
        if (ready := self._writes.pop(core.raft_id, None)) is not None:
            self._mail += ready.messages
            core.advance()
            self._flush(core)

    def _receive(self, message):
        if message.to in self._discarded:
            return
        if (message.frm in self._isolated) == (message.to in self._isolated):
            self.cores[message.to].step(message)
            self._flush(self.cores[message.to])

    # -- random actions ------------------------------------------------------------------------------------

    def _deliver(self, _core):
        if not self._mail:
            return
        rng = self._rng
        message = self._mail.pop(0 if rng.random() < 0.7 else rng.randrange(len(self._mail)))
        if rng.random() < 0.04:
            self._mail.append(message)
        if rng.random() < 0.96:
            self._delivered.setdefault(type(message), []).append(message)
            self._receive(message)

    def _repeat_old_message(self, _core):
        if self._delivered:
            self._receive(self._rng.choice(self._rng.choice(list(self._delivered.values()))))

    def _tick(self, core):
        core.tick()
        self._flush(core)

    def _pick_leader(self, default):
        return self._rng.choice([core for core in self.cores.values() if core.leading] or [default])

    def _propose(self, core):
        core = self._pick_leader(core)
        core.propose_batch([b"%d" % next(self._numbers) for _ in range(self._rng.randint(1, 4))])
        self._flush(core)

    def _read(self, core):
        context = next(self._numbers)
        self._reads[context] = len(self._committed)
        core.read_index(context)
        self._flush(core)

    def _change_members(self, core):
        core, rng = self._pick_leader(core), self._rng
        raft_id = rng.randint(1, min(MOST_MEMBERS, len(self.cores) + 1))
        if raft_id not in self.cores:
            self._start(raft_id, HardState(), (0, 0), ())
        if raft_id != core.raft_id:
            member = Member(raft_id, f"n{raft_id}", f"a{raft_id}", learner=rng.random() < 0.4)
            core.propose_conf(ConfChange(member, remove=rng.random() < 0.15))
            self._flush(core)

    def _compact(self, core):
        if core.pending_snapshot is None:
            core.compact(core.log.handed - self._rng.randrange(3))

    def _crash(self, core):
        if core.raft_id in self._discarded:
            return
        disk, ready = core.disk, self._writes.pop(core.raft_id, None)
        if ready is not None and self._rng.random() < 0.5:
            disk = disk.write(ready)
        # A member's own snapshot is at or after the start of its log.
        index = max(disk.base[0], core.log.base_index if core.pending_snapshot is None else 0)
        base = (index, disk.find_term(index))
        self._start(core.raft_id, HardState(*disk[:3]), base, disk.list_after(index))
        self.events["crash during a write"] += ready is not None

    def _partition(self, core):
        rng = self._rng
        isolated = {self._pick_leader(core).raft_id, rng.choice((0, core.raft_id))}
        self._isolated = set() if self._isolated and rng.random() < 0.7 else isolated

    def _transfer(self, core):
        leader = self._pick_leader(core)
        self.events["transfer"] += bool(leader.transfer(self._rng.choice((0, core.raft_id))))
        self._flush(leader)

    def _lose_connection(self, _core):
        for core in self.cores.values():
            core.peer_lost(core.leader)

    # -- the properties of figure 3 ------------------------------------------------------------------------

    def _check(self, core):
        log = core.log
        previous = log.term(log.stable)
        for entry in log.unstable():
            known = self._entries.setdefault((entry.index, entry.term), (entry, previous))
            require(known == (entry, previous), "an index and a term identify an entry and all before it")
            previous = entry.term
        for entry in log.slice(len(self._committed) + 1, log.commit):
            self._committed.append(entry)
            self._commit_terms.append(core.term)
            conf = self._confs[-1]
            self._confs.append(
                conf.apply(decode_change(entry.data)) if entry.kind == EntryKind.CONF else conf
            )
            self.events["change of voters"] += self._confs[-1].voters() != conf.voters()
        if core.removed and core.raft_id not in self._discarded:
            self._discard(core.raft_id)
        if core.role is Role.LEADER:
            if core.term not in self._leaders:
                self._check_new_leader(core)
            require(self._leaders[core.term] == core.raft_id, "a term has at most one leader")

    def _discard(self, raft_id):
        self._discarded.add(raft_id)
        index = next(index for index, conf in enumerate(self._confs) if raft_id in conf.removed_ids())
        voters = self._confs[index].voters()
        informed = [voter for voter in voters if self.cores[voter].disk.commit >= index]
        require(2 * len(informed) > len(voters), "a member leaves after a majority has stored its removal")

    def _check_new_leader(self, core):
        self._leaders[core.term] = core.raft_id
        self.events["election"] += 1
        for entry, term in zip(self._committed, self._commit_terms, strict=True):
            if term < core.term and entry.index >= core.log.base_index:
                require(core.log.term(entry.index) == entry.term, "a leader has every committed entry")
