"""The conditions of Raft's core that the paper's examples and random faults seldom reach."""

from __future__ import annotations

import random

import pytest

from swarm_agent.core.raft.core import (
    Append,
    AppendReply,
    ConfChange,
    ConfState,
    Core,
    CoreSettings,
    Divergence,
    Entry,
    EntryKind,
    EntryLog,
    HardState,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    InvariantViolation,
    Knock,
    LostEntries,
    Member,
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
from swarm_agent.core.raft.core.conf import encode_change
from swarm_agent.core.raft.core.progress import Flow, Progress
from tests.lib.raft_cores import drain, elect, make, members, of, ticks

FIXED_TIMEOUT = {"election_ticks": 12, "election_ticks_max": 12}


def make_change(raft_id, *, learner=False, remove=False):
    return ConfChange(Member(raft_id, f"n{raft_id}", f"a{raft_id}", learner), remove)


def make_entries(first, *terms):
    return tuple(Entry(index, term, 0, b"%d.%d" % (index, term)) for index, term in enumerate(terms, first))


def make_leader(conf=None, **settings):
    """Return a leader of term 2 whose first entry every member has."""
    core = make(conf=conf, **settings)
    elect(core)
    acknowledge(core, *core.leading.peers)
    return core


def acknowledge(core, *peers):
    drain(core)
    for peer in peers:
        core.step(AppendReply(peer, 1, core.term, core.log.last_index))
    return drain(core)


def make_follower(**settings):
    """Return a follower of member 2 in term 1."""
    core = make(**FIXED_TIMEOUT, **settings)
    core.step(Heartbeat(2, 1, 1, 0))
    drain(core)
    return core


def count_ticks_to_election(core):
    return next(count for count in range(1, 100) if of(VoteRequest, ticks(core, 1)))


def is_granted(core, request):
    core.step(request)
    return any(reply.granted for reply in of(VoteReply, drain(core)))


def recover(snapshot_index, entries, commit=0):
    snapshot = SnapshotMeta(snapshot_index, 1, members(1, 2, 3)) if snapshot_index else None
    options = {"hard_state": HardState(3, 0, commit), "snapshot": snapshot, "entries": entries}
    return Core(CoreSettings(1), random.Random(0), **options)


# -- recovery ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("snapshot", "entries", "base", "last"),
    [
        (0, (), (0, 0), 0),
        (0, make_entries(1, 1, 2), (0, 0), 2),
        (3, (), (3, 1), 3),
        (3, make_entries(4, 2), (3, 1), 4),
        (3, make_entries(2, 1, 1), (2, 1), 3),
        (3, make_entries(1, 1, 1, 1, 2), (1, 1), 4),
    ],
)
def test_recovery_continues_after_the_snapshot(snapshot, entries, base, last):
    log = recover(snapshot, entries).log
    assert ((log.base_index, log.base_term), log.last_index) == (base, last)
    assert log.commit == log.handed == snapshot


@pytest.mark.parametrize("entries", [make_entries(5, 1), make_entries(1, 1, 1)])
def test_recovery_refuses_a_gap_beside_the_snapshot(entries):
    with pytest.raises(ValueError, match="do not meet the snapshot at 3"):
        recover(3, entries)


def test_new_member_has_no_term_and_no_vote():
    assert Core(CoreSettings(1), random.Random(0)).hard_state == HardState(0, 0, 0)


def test_recovery_commits_no_more_than_the_log_has():
    assert recover(0, make_entries(1, 1, 1), commit=5).log.commit == 2


# -- the disk ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("message", "must_sync"),
    [
        (AppendReply(2, 1, 2, 0), True),  # only a term, and no reply
        (VoteRequest(2, 1, 1, 0, 0), True),  # only a vote
        (Append(2, 1, 1, 0, 0, 0, make_entries(1, 1)), True),
        (InstallSnapshot(2, 1, 1, SnapshotMeta(5, 1, members(1, 2, 3))), True),
        (Heartbeat(2, 1, 1, 0), False),
    ],
)
def test_each_change_is_synced_once(message, must_sync):
    core = make()
    assert not core.has_ready()
    core.step(message)
    assert core.has_ready()
    assert core.ready().must_sync is must_sync
    core.advance()
    assert not core.has_ready()


def test_only_one_write_is_outstanding():
    core = make()
    with pytest.raises(InvariantViolation, match="nothing to advance"):
        core.advance()
    core.ready()
    with pytest.raises(InvariantViolation, match="not advanced"):
        core.ready()


def test_snapshot_that_arrives_during_a_write_stays_pending():
    core, meta = make(), SnapshotMeta(5, 1, members(1, 2, 3))
    core.step(Append(2, 1, 1, 0, 0, 0, make_entries(1, 1)))
    core.ready()
    core.step(InstallSnapshot(2, 1, 1, meta))
    core.advance()
    core.step(TimeoutNow(2, 1, 1))
    for _ in range(50):
        core.tick()
    assert (core.role, core.leader, core.log.stable) == (Role.FOLLOWER, 2, 5)
    assert core.ready().snapshot == meta


def test_candidate_does_not_count_the_write_of_an_earlier_term():
    core = make(conf=members(1))
    core.campaign()
    core.ready()
    core.campaign()
    core.advance()
    assert (core.role, core.term) == (Role.CANDIDATE, 3)


def test_former_candidate_does_not_count_its_own_vote():
    core = make(conf=members(1))
    core.campaign()
    core.ready()
    core.step(Heartbeat(2, 1, 2, 0))
    core.advance()
    assert core.role is Role.FOLLOWER


def test_heartbeat_reveals_lost_entries():
    with pytest.raises(LostEntries, match="entries 2 to 2 are missing"):
        make(terms=[1]).step(Heartbeat(2, 1, 1, 2))


# -- elections ---------------------------------------------------------------------------------------------


def test_message_for_another_member_is_ignored():
    core = make()
    core.step(Append(2, 3, 5, 0, 0, 0, make_entries(1, 5)))
    assert (core.term, core.log.last_index, drain(core)) == (1, 0, [])


def test_only_a_leaders_message_names_the_leader():
    core = make()
    core.step(AppendReply(2, 1, 5, 0))
    assert (core.term, core.leader) == (5, 0)
    core.step(Knock(2, 1, 9))
    assert core.term == 5


def test_follower_of_a_leader_gives_no_vote_in_that_term():
    core = make_follower()
    assert not is_granted(core, VoteRequest(3, 1, 1, 9, 1))
    assert not is_granted(core, VoteRequest(3, 1, 1, 9, 1, pre=True))


def test_pre_vote_for_the_next_term_ignores_the_vote_of_this_one():
    assert is_granted(make(vote=2), VoteRequest(3, 1, 2, 0, 0, pre=True))


def test_lease_lasts_for_the_shortest_election_timeout():
    core = make(election_ticks=3, election_ticks_max=99)
    core.step(Heartbeat(2, 1, 1, 0))
    ticks(core, 2)
    assert not is_granted(core, VoteRequest(3, 1, 2, 0, 0, pre=True))
    ticks(core, 1)
    assert core.leader == 2
    assert is_granted(core, VoteRequest(3, 1, 2, 0, 0, pre=True))


def test_leader_ignores_a_candidate():
    core = make_leader()
    assert not is_granted(core, VoteRequest(3, 1, 9, 9, 9))
    core.campaign()
    assert core.role is Role.LEADER


@pytest.mark.parametrize("message", [Append(2, 1, 2, 0, 0, 0), Heartbeat(2, 1, 2, 0)])
def test_second_leader_in_a_term_stops_the_member(message):
    with pytest.raises(InvariantViolation, match="two leaders"):
        make_leader().step(message)


def test_older_candidate_learns_the_term_and_older_replies_get_no_response():
    core = make(term=5)
    core.step(VoteRequest(2, 1, 4, 9, 9))
    core.step(AppendReply(2, 1, 4, 0))
    assert drain(core) == [VoteReply(1, 2, 5, granted=False)]


def test_refusal_carries_the_voters_term():
    core = make(terms=[1])
    core.step(VoteRequest(2, 1, 2, 0, 0, pre=True))
    assert drain(core) == [VoteReply(1, 2, 1, granted=False, pre=True)]


@pytest.mark.parametrize(("is_granted", "is_pre_vote"), [(False, True), (False, False), (True, False)])
def test_higher_term_in_a_reply_is_adopted(is_granted, is_pre_vote):
    core = make()
    core.campaign()
    core.step(VoteReply(2, 1, 7, is_granted, is_pre_vote))
    assert (core.role, core.term) == (Role.FOLLOWER, 7)


@pytest.mark.parametrize(
    "reply",
    [
        VoteReply(2, 1, 1, granted=True, pre=True),
        VoteReply(2, 1, 1, True),
        VoteReply(2, 1, 3, True, pre=True),
    ],
)
def test_pre_candidate_counts_only_pre_votes_for_the_next_term(reply):
    core = make()
    core.campaign()
    core.step(reply)
    assert (core.role, core.term) == (Role.PRE_CANDIDATE, 1)


def test_late_pre_vote_is_no_vote():
    core = make()
    core.campaign()
    assert len(core.flush().messages) == 2  # a pre-vote does not wait for the disk
    core.step(VoteReply(2, 1, 2, granted=True, pre=True))
    drain(core)
    core.step(VoteReply(3, 1, 2, granted=True, pre=True))
    assert core.role is Role.CANDIDATE


def test_candidate_without_a_possible_majority_gives_up():
    core = make()
    core.campaign()
    core.step(VoteReply(2, 1, 1, granted=False, pre=True))
    assert core.role is Role.PRE_CANDIDATE
    core.step(VoteReply(3, 1, 1, granted=False, pre=True))
    assert core.role is Role.FOLLOWER


def test_pre_candidate_accepts_a_transfer():
    core = make()
    core.campaign()
    core.step(TimeoutNow(2, 1, 1))
    assert (core.role, core.term) == (Role.CANDIDATE, 2)


def test_learner_never_campaigns():
    core = make(conf=members(2, learners=[1]), **FIXED_TIMEOUT)
    core.campaign()
    core.step(TimeoutNow(2, 1, 1))
    assert ticks(core, 12) == [Knock(1, 2, 1)]


@pytest.mark.parametrize("conf", [members(1, 2), members(2, learners=[1])])
def test_removed_member_is_silent(conf):
    core = make(conf=conf)
    core.step(RemovedNotice(2, 1, 1))
    assert ticks(core, 50) == []


def make_removal(raft_id):
    return Entry(1, 1, EntryKind.CONF, encode_change(make_change(raft_id, remove=True)))


def is_notified(core, raft_id):
    core.step(Knock(raft_id, 1, 1))
    return bool(of(RemovedNotice, drain(core)))


def test_member_stays_until_its_committed_removal_is_confirmed():
    core = make()
    core.step(Append(2, 1, 1, 0, 0, 1, (make_removal(1),)))
    core.step(Heartbeat(2, 1, 1, 0))
    assert (core.removed, core.may_campaign) == (False, True)
    core.step(Heartbeat(2, 1, 1, 1))
    assert (core.removed, core.may_campaign) == (True, False)


def test_snapshot_does_not_confirm_a_removal():
    conf = members(1, 2, 3).apply(make_change(1, remove=True))
    restarted, restored = make(conf=conf, base=(5, 1)), make()
    restored.step(InstallSnapshot(2, 1, 1, SnapshotMeta(5, 1, conf)))
    for core in restarted, restored:
        drain(core)
        core.step(Heartbeat(2, 1, 1, 4))
        assert (core.removed, core.may_campaign) == (False, True)


def test_follower_sends_a_notice_once_a_heartbeat_has_confirmed_the_removal():
    core = make()
    core.step(Append(2, 1, 1, 0, 0, 1, (make_removal(3),)))
    assert not is_notified(core, 3)
    core.step(Heartbeat(2, 1, 1, 1))
    core.step(Heartbeat(2, 1, 1, 0))  # a late one
    assert is_notified(core, 3)


def test_heartbeats_carry_no_commit_index_until_a_removal_is_confirmed():
    core = make_leader(members(1, 2, 3, 4))
    core.propose_conf(make_change(4, remove=True))
    core.propose_batch([b"x"])  # its append has the commit index from before the removal
    acknowledge(core, 2, 3)
    assert (core.log.commit, core.log.last_index) == (3, 4)
    assert {m.commit for m in of(Heartbeat, ticks(core, 4))} == {0}
    assert not is_notified(core, 4)
    acknowledge(core, 2, 3)
    assert {m.commit for m in of(Heartbeat, ticks(core, 4))} == {4}
    assert is_notified(core, 4)


def test_messages_of_a_removed_member_change_nothing():
    core = make(conf=members(1, 2, 3).apply(make_change(3, remove=True)))
    core.step(Append(3, 1, 9, 0, 0, 0, make_entries(1, 9)))
    assert (core.term, core.log.last_index, drain(core)) == (1, 0, [])


# -- time --------------------------------------------------------------------------------------------------


def test_stretch_delays_an_election_but_not_its_repetition():
    core = make_follower()
    core.stretch = 3
    assert [count_ticks_to_election(core), count_ticks_to_election(core)] == [36, 12]


def test_lost_leader_ends_the_lease_and_is_not_stretched():
    core = make_follower(lost_leader_ticks=0)
    core.stretch = 3
    core.peer_lost(3)
    assert not is_granted(core, VoteRequest(3, 1, 2, 0, 0, pre=True))
    core.peer_lost(2)
    assert is_granted(core, VoteRequest(3, 1, 2, 0, 0, pre=True))
    assert count_ticks_to_election(core) == 1


def test_lost_connection_never_delays_an_election():
    core = make_follower(lost_leader_ticks=1000)
    core.peer_lost(2)
    assert count_ticks_to_election(core) <= 12


def test_heartbeat_restores_the_timeout_after_a_lost_connection():
    core = make_follower()
    core.peer_lost(2)
    core.step(Heartbeat(2, 1, 1, 0))
    assert count_ticks_to_election(core) == 12


def test_quiet_ticks_of_a_follower_end_before_its_election():
    assert make().quiet_ticks() == 0
    core = make_follower()
    assert core.quiet_ticks() == 10
    ticks(core, 11)
    assert core.quiet_ticks() == 0


def test_quiet_ticks_of_a_leader_end_at_a_heartbeat_or_at_the_loss_of_its_majority():
    core = make_leader(heartbeat_ticks=5)
    assert core.quiet_ticks() == 4
    assert not of(Heartbeat, ticks(core, 4))
    assert of(Heartbeat, ticks(core, 1))
    ticks(core, 5)
    assert core.quiet_ticks() == 1
    core.step(HeartbeatReply(2, 1, core.term))
    assert core.quiet_ticks() == 4
    core.transfer(2)
    assert core.quiet_ticks() == 0


def test_leader_whose_timeout_shrinks_has_no_quiet_ticks():
    core = make_leader()
    core.stretch = 2
    ticks(core, 20)
    core.stretch = 1
    assert core.quiet_ticks() == 0


def test_leader_steps_down_after_exactly_one_election_timeout():
    core = make_leader()
    ticks(core, 11)
    assert core.role is Role.LEADER
    ticks(core, 1)
    assert core.role is Role.FOLLOWER


# -- the log -----------------------------------------------------------------------------------------------


def test_append_that_overlaps_the_commit_index_is_acknowledged_up_to_it():
    core = make(term=3, base=(2, 1), terms=[1, 1], commit=3)
    core.step(Append(2, 1, 3, 0, 0, 3, make_entries(1, 1, 1, 1, 3)))
    assert drain(core) == [AppendReply(1, 2, 3, 3)]


def test_late_snapshot_below_the_compacted_log_changes_nothing():
    core = make(base=(10, 1), terms=[1, 1])
    core.step(InstallSnapshot(2, 1, 1, SnapshotMeta(5, 1, members(1, 2))))
    assert (core.log.commit, core.log.last_index, core.conf_voters) == (10, 12, {1, 2, 3})


def test_empty_entry_gets_the_next_index():
    assert make_leader().propose_noop() == 2


def test_log_refuses_to_replace_a_committed_entry():
    log = EntryLog(0, 0, make_entries(1, 1, 1), applied=1)
    with pytest.raises(Divergence):
        log.merge(0, 0, make_entries(1, 2))
    assert log.merge(1, 1, make_entries(2, 2)) == 2


def test_entries_after_the_stable_index_stay_unstable_when_later_ones_are_replaced():
    log = EntryLog()
    log.append(make_entries(1, 1, 1, 1))
    log.merge(2, 1, make_entries(3, 2))
    log.end_write()
    assert log.stable == 0


@pytest.mark.parametrize(
    ("asked", "hint"),
    [
        ((9, 9), (7, 4)),
        ((7, 2), (6, 2)),
        ((7, 1), (4, 1)),
        ((7, 0), (4, 1)),
        ((4, 3), (4, 1)),
        ((3, 3), (3, 3)),
    ],
)
def test_hint_is_the_last_entry_that_may_match(asked, hint):
    assert EntryLog(4, 1, make_entries(5, 2, 2, 4)).agreement_hint(*asked) == hint


@pytest.mark.parametrize(("limit", "count"), [(0, 1), (5, 1), (6, 2), (99, 3)])
def test_append_is_limited_in_bytes(limit, count):
    assert len(EntryLog(0, 0, make_entries(1, 1, 1, 1)).slice_bytes(1, limit)) == count


def test_committed_entries_are_handed_over_in_batches():
    core = make(terms=[1, 1, 1], commit=3, max_handed=2)
    assert [len(core.flush().committed) for _ in range(3)] == [2, 1, 0]


def test_uncommitted_bytes_count_only_this_leaders_data():
    core = make(terms=[1], max_uncommitted_bytes=10)
    elect(core)
    assert core.propose_batch([b"x"]) == 1
    acknowledge(core, 2)  # commits three inherited bytes too
    core.propose_conf(make_change(4, learner=True))
    assert core.propose_batch([bytes(4), bytes(6), b"x"]) == 2
    drain(core)
    core.step(AppendReply(2, 1, core.term, core.log.last_index - 2))
    assert core.leading.uncommitted_bytes == 10


# -- membership --------------------------------------------------------------------------------------------


def test_entries_after_a_change_need_the_new_majority():
    core = make_leader()
    core.propose_conf(make_change(4))
    core.propose_batch([b"x"])
    acknowledge(core, 2)
    assert (core.log.commit, core.log.last_index) == (2, 3)
    acknowledge(core, 4)
    assert core.log.commit == 3


def test_leader_that_commits_its_inherited_removal_leads_until_the_rest_has_confirmed_it():
    core = make()
    core.step(Append(2, 1, 1, 0, 0, 0, (make_removal(1),)))
    elect(core)
    acknowledge(core, 2)
    assert (core.role, core.log.commit) == (Role.LEADER, 1)
    acknowledge(core, 2)
    assert (core.role, core.log.commit) == (Role.LEADER, 1), "it no longer counts itself"
    core.transfer(3)
    assert not of(TimeoutNow, acknowledge(core, 3))
    assert (core.role, core.log.commit, core.removed) == (Role.FOLLOWER, 3, True)


def test_removed_leader_commits_nothing_after_it_has_stepped_down():
    core = make(conf=members(1, 2))
    core.step(Append(2, 1, 1, 0, 0, 0, (make_removal(1),)))
    elect(core)
    acknowledge(core, 2)
    assert core.propose_conf(make_change(3, learner=True)) == 4
    core.propose_batch([b"x"])
    acknowledge(core, 2)
    assert (core.removed, core.log.commit) == (True, 4)


def test_leader_may_change_its_own_address():
    assert make_leader().propose_conf(ConfChange(Member(1, "n1", "elsewhere"))) == 2


def test_removal_records_the_known_address_and_ignores_a_stranger():
    conf = members(1, 2)
    assert conf.apply(make_change(3, remove=True)) == conf
    after = conf.apply(ConfChange(Member(2, "", ""), remove=True))
    assert after == ConfState(conf.members[:1], conf.members[1:])


def test_leader_forgets_a_removed_peer_and_ignores_strangers():
    core = make_leader()
    core.propose_conf(make_change(3, remove=True))
    acknowledge(core, 2)
    core.step(AppendReply(9, 1, core.term, 1))
    core.step(HeartbeatReply(9, 1, core.term))
    core.step(ReadRequest(9, 1, core.term, 7))
    core.report_snapshot(9, 1)
    core.report_unreachable(9)
    assert (drain(core), list(core.leading.peers)) == ([], [2])
    assert (core.leading.match_of(9), core.leading.is_active(9)) == (0, False)


def test_follower_ignores_the_calls_for_a_leader():
    core = make()
    core.report_snapshot(2, 1)
    core.report_unreachable(2)
    assert (core.propose_noop(), core.transfer(2), drain(core)) == (0, 0, [])


# -- transfers and reads -----------------------------------------------------------------------------------


@pytest.mark.parametrize("target", [1, 4, 9])
def test_successor_must_be_another_voter(target):
    assert make_leader(members(1, 2, 3, learners=[4])).transfer(target) == 0


def test_default_successor_is_the_reachable_voter_with_the_longest_log():
    core = make_leader()
    core.propose_batch([b"x"])
    acknowledge(core, 3)
    assert core.leading.best_successor() == 3
    for _ in range(12):
        core.step(HeartbeatReply(2, 1, core.term))
        core.tick()
    assert core.transfer() == 2


def test_repeated_transfer_keeps_its_deadline_and_blocks_changes():
    core = make_leader()
    for _ in range(12):
        assert core.transfer(2) == 2
        assert core.propose_conf(make_change(4)) == 0
        core.step(HeartbeatReply(3, 1, core.term))
        core.tick()
    assert core.leading.transferee == 0


@pytest.mark.parametrize(("changed", "transferee"), [(2, 0), (3, 2)])
def test_transfer_ends_if_the_successor_is_demoted(changed, transferee):
    core = make_leader()
    core.propose_conf(make_change(changed, learner=True))
    core.transfer(2)
    acknowledge(core, 3)
    assert core.leading.transferee == transferee


def test_repeated_acknowledgement_does_not_repeat_a_transfer():
    core = make_leader()
    core.transfer(2)
    assert acknowledge(core, 2, 3) == []


def test_follower_reads_at_the_index_of_its_leader():
    core = make_follower()
    core.step(ReadReply(2, 1, 1, context=7, index=3))
    assert core.flush().reads == (ReadState(7, 3),)


def test_late_heartbeat_reply_does_not_withdraw_a_confirmation():
    core = make_leader(members(1, 2, 3, 4, 5))
    core.read_index(7)
    drain(core)
    for peer, number in ((2, 1), (2, 0), (3, 1)):
        core.step(HeartbeatReply(peer, 1, core.term, number))
    assert core.flush().reads == (ReadState(7, 1),)


@pytest.mark.parametrize("reason", ["", "no delay", "transfer", "change"])
def test_new_commit_index_is_delayed_unless_it_is_urgent(reason):
    core = make_leader()
    if reason == "change":
        core.propose_conf(make_change(4, learner=True))
    else:
        core.propose_batch([b"x"])
    drain(core)
    core.step(AppendReply(2, 1, core.term, 2))
    if reason == "transfer":
        core.transfer(3)
    appends = of(Append, core.flush(delay_commit=reason != "no delay").messages)
    assert [append.commit for append in appends if append.to == 2] == ([2] if reason else [])


# -- flow control ------------------------------------------------------------------------------------------


def make_progress(flow, match=3, following=8):
    progress = Progress(following, window=2, now=0)
    progress.flow, progress.match, progress.wake = flow, match, False
    return progress


@pytest.mark.parametrize(
    ("flow", "index", "agreement", "following"),
    [
        (Flow.REPLICATE, 3, 0, None),
        (Flow.REPLICATE, 6, 5, 4),
        (Flow.PROBE, 6, 5, None),
        (Flow.PROBE, 7, 5, 6),
        (Flow.PROBE, 7, 7, 7),
        (Flow.PROBE, 7, 0, 4),
    ],
)
def test_rejection_moves_the_next_index_back_unless_it_is_outdated(flow, index, agreement, following):
    progress = make_progress(flow)
    assert progress.rejected(index, agreement) is bool(following)
    assert (progress.next, progress.match) == (following or 8, 3)
    assert progress.flow is (Flow.PROBE if following else flow)


def test_heartbeat_reply_frees_one_place_in_a_full_window():
    progress = make_progress(Flow.REPLICATE)
    progress.sent(7, 0, 0)  # an empty append takes none
    progress.sent(8, 1, 0)
    progress.heard(3)
    assert (progress.paused, progress.wake) == (False, False)
    progress.sent(9, 1, 0)
    assert progress.paused
    progress.heard(9)
    assert (progress.paused, progress.wake) == (False, True)


def test_acknowledgement_frees_the_window_up_to_its_index():
    progress = make_progress(Flow.REPLICATE)
    progress.sent(8, 1, 0)
    progress.sent(9, 1, 0)
    assert not progress.accepted(3)
    assert progress.paused
    assert progress.accepted(8)
    assert (progress.paused, progress.next) == (False, 10)


@pytest.mark.parametrize(
    ("flow", "index", "following"),
    [(Flow.SNAPSHOT, 20, 21), (Flow.SNAPSHOT, 1, 4), (Flow.SNAPSHOT, None, 4), (Flow.REPLICATE, 20, 8)],
)
def test_probing_continues_after_a_snapshot(flow, index, following):
    progress = make_progress(flow)
    progress.snapshot_done(index)
    assert (progress.next, progress.paused) == (following, flow is Flow.SNAPSHOT)


def test_one_flush_sends_every_entry_once():
    core = make_leader(members(1, 2), max_append_bytes=1)
    core.propose_batch([b"a", b"b"])
    core.propose_conf(make_change(3))
    assert [append.prev_index for append in core.flush(delay_commit=True).messages] == [1, 2, 3]


def test_dropped_appends_are_sent_again():
    core = make_leader()
    core.report_unreachable(2)
    assert drain(core) == []
    core.propose_batch([b"x"])
    drain(core)
    core.report_unreachable(2)
    assert [(append.to, append.prev_index) for append in drain(core)] == [(2, 1)]


def test_snapshot_lasts_until_the_peer_reaches_the_log():
    core = make(terms=[1], base=(10, 1))
    elect(core)
    core.step(AppendReply(2, 1, core.term, 11, True, 3, 1))
    core.flush()
    core.report_unreachable(2)
    core.step(AppendReply(2, 1, core.term, 9))
    assert core.leading.peers[2].flow is Flow.SNAPSHOT
    core.step(AppendReply(2, 1, core.term, 10))
    assert core.leading.peers[2].flow is Flow.REPLICATE


def test_silent_peer_gets_no_snapshot():
    core = make_leader()
    for _ in range(12):
        core.propose_batch([b"x"])
        acknowledge(core, 2)
        core.tick()
    core.compact(core.log.handed)
    core.report_unreachable(3)
    assert core.flush().snapshots == ()
    core.step(HeartbeatReply(3, 1, core.term))
    assert core.flush().snapshots == (3,)


def test_outdated_acknowledgement_does_not_end_a_probe():
    core = make_leader()
    core.propose_batch([b"x"])
    drain(core)
    core.report_unreachable(2)
    drain(core)
    core.step(AppendReply(2, 1, core.term, 0))
    assert (core.leading.peers[2].flow, drain(core)) == (Flow.PROBE, [])
    core.step(AppendReply(2, 1, core.term, 1))
    assert core.leading.peers[2].flow is Flow.REPLICATE
