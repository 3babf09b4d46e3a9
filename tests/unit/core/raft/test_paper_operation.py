"""As ``test_paper``: what the paper and the thesis say of running clusters. Membership, transfers, snapshots, reads."""

from __future__ import annotations

import pytest

from swarm_agent.core.raft.core import (
    Append,
    AppendReply,
    ConfChange,
    Core,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    InvariantViolation,
    Knock,
    ReadReply,
    RemovedNotice,
    Role,
    SnapshotMeta,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from tests.lib.raft_cores import drain, elect, group_of, make, members, of, ticks
from tests.unit.core.raft.test_paper import log_of, vote


def change(raft_id: int, *, learner: bool = False, remove: bool = False) -> ConfChange:
    return ConfChange(
        members(*(() if learner else (raft_id,)), learners=[raft_id] if learner else ()).members[0], remove
    )


def test_t_4_1_one_change_at_a_time_and_not_before_an_entry_of_the_own_term_is_committed() -> None:
    core = make()
    elect(core)
    assert core.propose_conf(change(4)) == 0
    core.step(AppendReply(2, 1, core.term, 1))
    assert core.propose_conf(change(4)) == 2
    assert core.propose_conf(change(5)) == 0
    drain(core)
    core.step(AppendReply(2, 1, core.term, 2))
    assert core.conf_voters == {1, 2, 3, 4}
    assert core.propose_conf(change(5)) == 3


def test_t_4_1_what_follows_a_change_is_counted_with_the_new_membership() -> None:
    core = make(conf=members(1, 2))
    elect(core)
    core.step(AppendReply(2, 1, core.term, 1))
    core.propose_conf(change(3))
    core.propose_batch([b"after"])
    drain(core)
    core.step(AppendReply(2, 1, core.term, 3))
    assert core.conf_voters == {1, 2, 3}
    assert core.log.commit == 3, "two of three"


def test_t_4_2_1_a_learner_neither_counts_nor_runs() -> None:
    conf = members(1, learners=[2])
    core = make(2, conf)
    assert not of(VoteRequest, ticks(core, 50))
    leader = make(1, members(1, 3, learners=[2]))
    elect(leader)
    leader.step(AppendReply(2, 1, leader.term, 1))
    assert leader.log.commit == 0


def test_learner_forgets_a_silent_leader() -> None:
    core = make(2, members(1, learners=[2]), term=1)
    for _ in range(2):
        core.step(Heartbeat(1, 2, 1, 0))
        assert core.leader == 1
        ticks(core, 50)
        assert core.leader == 0
        assert not core.read_index(1)


def test_t_4_2_2_a_leader_is_not_removed_while_it_leads() -> None:
    core = make()
    elect(core)
    core.step(AppendReply(2, 1, core.term, 1))
    for gone in (change(1, remove=True), change(1, learner=True)):
        with pytest.raises(InvariantViolation):
            core.propose_conf(gone)


def test_t_4_2_3_whoever_hears_a_leader_does_not_vote_against_it() -> None:
    core = make(term=2)
    core.step(Heartbeat(2, 1, 2, 0))
    core.step(vote(3, 9, (99, 9)))
    assert (core.term, drain(core)[1:]) == (2, [])
    core.step(vote(3, 3, (99, 9), transfer=True))
    assert core.term == 3, "unless the leader itself asked for it"


def test_a_removed_member_learns_it_when_it_asks_for_votes_or_knocks() -> None:
    core = make(term=2)
    elect(core)
    core.step(AppendReply(2, 1, core.term, 1))
    core.propose_conf(change(3, remove=True))
    drain(core)
    core.step(AppendReply(2, 1, core.term, 2))
    assert core.conf_voters == {1, 2}
    drain(core)
    core.step(AppendReply(2, 1, core.term, 3))  # the entry that confirms the removal
    term = core.term
    core.step(VoteRequest(3, 1, 50, 99, 50))
    core.step(Knock(3, 1, 50))
    notices = of(RemovedNotice, drain(core))
    assert [(m.to, m.term) for m in notices] == [(3, term), (3, term)]
    gone = make(3, term=1)
    gone.step(notices[0])
    assert gone.removed
    assert not of(VoteRequest, ticks(gone, 60))


# -- T 9.6 pre-vote, T 6.2 check-quorum ----------------------------------------------------------------------------------


def test_t_9_6_pre_votes_bind_nobody_and_change_no_term() -> None:
    core = make(term=2)
    core.step(vote(2, 3, pre=True))
    core.step(vote(3, 3, pre=True))
    assert [m.granted for m in of(VoteReply, drain(core)) if isinstance(m, VoteReply)] == [True, True]
    assert (core.term, core.vote) == (2, 0)


def test_t_9_6_a_member_that_was_cut_off_does_not_unseat_the_leader_when_it_returns() -> None:
    group = group_of(3)
    term = group.leader.term
    group.cut(3)
    group.tick(100)
    assert group.cores[3].term == term
    group.heal()
    group.tick(10)
    assert (group.leader.raft_id, group.leader.term) == (1, term)
    assert group.cores[3].leader == 1


def test_t_6_2_a_leader_without_a_majority_steps_down() -> None:
    group = group_of(3)
    group.cut(1)
    group.tick(12)
    assert group.cores[1].role is not Role.LEADER
    group.tick(30)
    assert group.leader.raft_id in {2, 3}


def test_a_lost_connection_makes_a_follower_ask_at_once_and_a_living_leader_stays() -> None:
    group = group_of(3)
    term = group.leader.term
    group.cores[2].peer_lost(1)
    group.tick(4)
    assert any(isinstance(m, VoteRequest) and m.pre and m.frm == 2 for m in group.log)
    assert (group.leader.raft_id, group.leader.term) == (1, term)
    group.tick(4)
    assert group.cores[2].leader == 1


def test_a_dead_leader_whose_connections_broke_is_replaced_within_a_few_ticks() -> None:
    """Ticks in step are the worst case: who draws the same number splits the vote, and then a timeout passes."""
    needed = []
    for seed in range(30):
        group = group_of(3, seed=seed)
        del group.cores[1]
        for core in group.cores.values():
            core.peer_lost(1)
        waited = 0
        while not group.elected:
            group.tick()
            waited += 1
        needed.append(waited)
    assert sum(n <= 4 for n in needed) >= 15
    assert max(needed) <= 50


# -- T 3.10 transfer ----------------------------------------------------------------------------------------------------


def test_t_3_10_leadership_is_handed_over_within_one_exchange() -> None:
    group = group_of(3)
    assert group.cores[1].transfer(3) == 3
    group.deliver()
    assert group.leader.raft_id == 3


def test_t_3_10_a_successor_gets_all_entries_first() -> None:
    group = group_of(3)
    group.cut(3)
    group.cores[1].propose_batch([b"x"])
    group.deliver()
    group.heal()
    group.cores[1].transfer(3)
    group.deliver()
    assert not any(isinstance(m, TimeoutNow) for m in group.log)
    group.tick(3)
    assert group.leader.raft_id == 3
    assert [e.data for e in group.cores[3].log.slice(2, 2)] == [b"x"]


def test_t_3_10_a_transfer_that_does_not_work_is_given_up() -> None:
    group = group_of(3)
    group.cut(3)
    leader = group.cores[1]
    leader.transfer(3)
    assert leader.propose_batch([b"x"]) == 0
    group.tick(12)
    assert leader.role is Role.LEADER
    assert leader.propose_batch([b"x"]) == 1


# -- 7 snapshots --------------------------------------------------------------------------------------------------------


def test_7_a_follower_behind_the_log_gets_a_snapshot_and_then_the_rest() -> None:
    group = group_of(3)
    group.cut(3)
    leader = group.cores[1]
    leader.propose_batch([b"%d" % i for i in range(10)])
    group.deliver()
    leader.compact(leader.log.handed)
    leader.propose_batch([b"more"])
    group.deliver()
    group.heal()
    group.tick(4)
    assert (1, 3) in group.snapshots
    assert leader.leading is not None
    assert leader.leading.peers[3].flow == "snapshot"
    meta = SnapshotMeta(leader.log.base_index, leader.log.base_term, leader.conf)
    group.cores[3].step(InstallSnapshot(1, 3, leader.term, meta))
    leader.report_snapshot(3, meta.index)
    group.tick(4)
    assert group.cores[3].log.last_index == leader.log.last_index == group.cores[3].log.commit


def test_7_a_failed_snapshot_is_tried_again() -> None:
    core = make(terms=[1], base=(10, 1))
    elect(core)
    core.step(AppendReply(2, 1, core.term, 11, True, 3, 1))
    assert core.flush().snapshots == (2,)
    assert core.flush().snapshots == ()
    core.report_snapshot(2, None)
    core.step(HeartbeatReply(2, 1, core.term))
    assert core.flush().snapshots == (2,)


def test_7_an_old_snapshot_changes_nothing() -> None:
    core = make(term=2, terms=[1, 1, 2], commit=2)
    core.step(InstallSnapshot(2, 1, 2, SnapshotMeta(1, 1, members(1, 2, 3))))
    assert core.pending_snapshot is None
    assert log_of(core) == [(1, 1), (2, 1), (3, 2)]
    assert of(AppendReply, drain(core)) == [AppendReply(1, 2, 2, 2)]


def test_7_a_snapshot_of_what_we_hold_only_commits_it() -> None:
    core = make(term=2, terms=[1, 1, 2])
    core.step(InstallSnapshot(2, 1, 2, SnapshotMeta(2, 1, members(1, 2, 3))))
    assert core.pending_snapshot is None
    assert (core.log.commit, core.log.last_index) == (2, 3)


def test_7_a_snapshot_replaces_a_log_that_disagrees_and_brings_the_membership() -> None:
    core = make(term=2, terms=[1, 1, 1])
    core.step(InstallSnapshot(2, 1, 3, SnapshotMeta(8, 3, members(1, 2))))
    ready = core.ready()
    assert ready.snapshot is not None
    assert ready.must_sync
    assert of(AppendReply, ready.messages) == [AppendReply(1, 2, 3, 8)]
    core.advance()
    assert (core.log.base_index, core.log.commit, set(core.conf_voters)) == (8, 8, {1, 2})


# -- 8 and T 6.4 reads --------------------------------------------------------------------------------------------------


def test_8_a_new_leader_answers_no_read_before_it_committed_an_entry_of_its_term() -> None:
    core = make(terms=[1])
    elect(core)
    core.read_index(7)
    assert not core.flush().reads
    core.step(AppendReply(2, 1, core.term, 2))
    (beat, _) = of(Heartbeat, drain(core))
    assert isinstance(beat, Heartbeat)
    core.step(HeartbeatReply(2, 1, core.term, beat.round))
    assert [(r.context, r.index) for r in core.flush().reads] == [(7, 2)]


def ready_leader() -> Core:
    core = make()
    elect(core)
    core.step(AppendReply(2, 1, core.term, 1))
    drain(core)
    return core


def test_t_6_4_a_read_needs_a_majority_that_answered_after_it_arrived() -> None:
    core = ready_leader()
    core.step(HeartbeatReply(2, 1, core.term, 0))
    core.read_index(1)
    drain(core)
    core.step(HeartbeatReply(2, 1, core.term, 0))
    assert not core.flush().reads, "an answer to an earlier heartbeat proves nothing"
    core.step(HeartbeatReply(2, 1, core.term, 1))
    assert len(core.flush().reads) == 1


def test_t_6_4_reads_share_a_round_and_later_ones_wait_for_the_next() -> None:
    core = ready_leader()
    core.read_index(1)
    core.read_index(2)
    assert len(of(Heartbeat, core.flush().messages)) == 2
    core.read_index(3)
    assert not of(Heartbeat, core.flush().messages)
    core.step(HeartbeatReply(3, 1, core.term, 1))
    assert [r.context for r in core.flush().reads] == [1, 2]
    core.step(HeartbeatReply(3, 1, core.term, 2))
    assert [r.context for r in core.flush().reads] == [3]


def test_t_6_4_a_lost_round_is_repeated_by_the_next_heartbeat() -> None:
    core = ready_leader()
    core.read_index(1)
    drain(core)
    assert {m.round for m in of(Heartbeat, ticks(core, 2)) if isinstance(m, Heartbeat)} == {1}


def test_t_6_4_followers_read_through_the_leader() -> None:
    group = group_of(3)
    follower = group.cores[2]
    follower.read_index(42)
    group.deliver()
    assert any(isinstance(m, ReadReply) and m.context == 42 and m.index == 1 for m in group.log)
    assert make().read_index(1) is False


# -- flow control -------------------------------------------------------------------------------------------------------


def test_appends_in_flight_are_bounded_and_flow_again_when_answered() -> None:
    core = make(max_in_flight=2, max_append_bytes=1)
    elect(core)
    core.step(AppendReply(2, 1, core.term, 1))
    core.step(AppendReply(3, 1, core.term, 1))
    drain(core)
    core.propose_batch([b"a", b"b", b"c", b"d"])
    sent = [m for m in of(Append, drain(core)) if m.to == 2 and isinstance(m, Append) and m.entries]
    assert [m.entries[0].index for m in sent] == [2, 3]
    core.step(AppendReply(2, 1, core.term, 2))
    sent = [m for m in of(Append, drain(core)) if m.to == 2 and isinstance(m, Append) and m.entries]
    assert [m.entries[0].index for m in sent] == [4]


def test_uncommitted_bytes_are_bounded_and_one_entry_always_fits() -> None:
    core = make(max_uncommitted_bytes=100)
    elect(core)
    assert core.propose_batch([bytes(500)]) == 1
    assert core.propose_batch([b"x"]) == 0
    drain(core)
    core.step(AppendReply(2, 1, core.term, 2))
    assert core.propose_batch([bytes(60), bytes(60)]) == 1


def test_stale_and_repeated_answers_change_nothing() -> None:
    core = ready_leader()
    core.propose_batch([b"x"])
    drain(core)
    core.step(AppendReply(2, 1, core.term, 2))
    assert core.leading is not None
    for _ in range(2):
        core.step(AppendReply(2, 1, core.term, 1))
        core.step(AppendReply(2, 1, core.term, 0, True, 0, 0))
        assert core.leading.peers[2].match == 2
    core.validate()
