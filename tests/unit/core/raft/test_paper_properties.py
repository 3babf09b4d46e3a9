"""The properties of figure 3 of "In Search of an Understandable Consensus Algorithm", each by trying many worlds: every arrangement of a
small cluster, or random losses and orders. ``test_paper`` has the single rules they follow from."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable, Mapping

import pytest

from swarm_agent.core.raft.core import (
    Append,
    AppendReply,
    ConfChange,
    Entry,
    EntryKind,
    HardState,
    Member,
    Role,
    VoteReply,
    VoteRequest,
)
from swarm_agent.core.raft.core.conf import encode_change
from tests.lib.raft_cores import CoreGroup, drain, elect, make, members, of
from tests.lib.raft_world import World

FIVE = (1, 2, 3, 4, 5)


@pytest.mark.parametrize("seed", range(16))
def test_random_faults_break_no_rule_and_no_property(seed: int) -> None:
    world = World(3 + seed % 3, seed)
    world.run(2500)
    world.heal()


def test_worlds_have_every_kind_of_event() -> None:
    events = Counter()
    for seed in range(4):
        world = World(3, seed)
        world.run(2500)
        events += world.events
    kinds = {
        "election",
        "read",
        "snapshot",
        "truncation",
        "transfer",
        "crash during a write",
        "change of voters",
    }
    assert set(events) == kinds


def winners(logs: Mapping[int, Iterable[int]], term: int) -> Iterable[int]:
    """Who is elected when it asks everybody."""
    for candidate in logs:
        group = CoreGroup(
            [make(i, members(*FIVE), term=term, terms=terms, seed=i) for i, terms in logs.items()]
        )
        group.cores[candidate].campaign()
        group.deliver()
        if group.cores[candidate].role is Role.LEADER:
            yield candidate


@pytest.mark.parametrize("others", [[1], [1, 1], [1, 1, 1], []])
def test_5_4_3_leader_completeness(others: list[int]) -> None:
    """Entry 2 of term 2 is on a majority of five, any majority; what the others hold is older. Whoever wins has entry 2."""
    for holders in itertools.combinations(FIVE, 3):
        logs = {i: [1, 2] if i in holders else others for i in FIVE}
        elected = set(winners(logs, term=2))
        assert elected == set(holders)


def test_5_4_1_a_longer_log_of_an_older_term_loses_against_a_later_term() -> None:
    logs = {1: [1, 1, 1, 1, 1], 2: [1, 3], 3: [1, 3], 4: [1, 3], 5: [1, 1]}
    assert set(winners(logs, term=3)) == {2, 3, 4}


def test_5_5_requests_may_arrive_twice_also_around_a_restart() -> None:
    """ "Raft RPCs are idempotent": a follower that crashed after it answered gets the request again."""
    core = make(term=1)
    append = Append(2, 1, 1, 0, 0, 0, (Entry(1, 1, 0, b"a"), Entry(2, 1, 0, b"b")))
    answers = []
    for _ in range(2):
        core.step(append)
        answers.append(of(AppendReply, drain(core)))
    assert answers[0] == answers[1]
    again = make(term=1, terms=[1, 1])
    again.step(append)
    assert of(AppendReply, drain(again)) == answers[0]
    assert again.log.last_index == 2

    vote = VoteRequest(3, 1, 5, 9, 4)
    replies = []
    for raft in (make(term=4), make(term=5, vote=3)):
        raft.step(vote)
        replies.append(of(VoteReply, drain(raft)))
    assert replies[0] == replies[1]
    assert all(m.granted for m in replies[0] if isinstance(m, VoteReply))


def test_t_3_8_the_term_survives_a_restart_as_the_vote_does() -> None:
    core = make(term=4)
    core.step(VoteRequest(2, 1, 7, 9, 6))
    ready = core.ready()
    assert (ready.hard_state.term, ready.hard_state.vote, ready.must_sync) == (7, 2, True)
    back = make(term=ready.hard_state.term, vote=ready.hard_state.vote)
    back.step(Append(3, 1, 6, 0, 0, 0, (Entry(1, 6, 0, b"old"),)))
    back.step(VoteRequest(3, 1, 7, 99, 6))
    assert back.log.last_index == 0
    assert [m.granted for m in of(VoteReply, drain(back)) if isinstance(m, VoteReply)] == [False]


# -- 6 and T4: the cluster changes --------------------------------------------------------------------------------------------


def test_t_4_1_majorities_of_neighbouring_memberships_always_meet() -> None:
    """What makes one change at a time safe, by trying all: add, remove, promote, demote from every membership of up to five."""
    tried = 0
    for count in range(1, 6):
        for learners in range(count):
            voters = range(1, count - learners + 1)
            before = members(*voters, learners=range(count - learners + 1, count + 1))
            for raft_id, learner, remove in itertools.product(range(1, 7), (False, True), (False, True)):
                after = before.apply(
                    ConfChange(Member(raft_id, f"n{raft_id}", f"a{raft_id}", learner), remove)
                )
                assert after.voters(), "somebody always votes"
                for old in majorities(before.voters()):
                    for new in majorities(after.voters()):
                        tried += 1
                        assert old & new
    assert tried > 1000


def majorities(voters: frozenset[int]) -> list[frozenset[int]]:
    need = len(voters) // 2 + 1
    return [frozenset(some) for some in itertools.combinations(sorted(voters), need)]


def test_t_4_1_a_new_voter_counts_only_once_its_change_is_committed() -> None:
    core = make(conf=members(1, 2, 3))
    elect(core)
    core.step(AppendReply(2, 1, core.term, 1))
    drain(core)
    core.propose_conf(ConfChange(Member(4, "n4", "a4")))
    drain(core)
    core.step(AppendReply(4, 1, core.term, 2))
    assert core.log.commit == 1, "4 is nobody yet"
    core.step(AppendReply(3, 1, core.term, 2))
    assert core.log.commit == 2
    assert core.conf_voters == {1, 2, 3, 4}


def test_t_4_2_4_a_leader_is_followed_by_members_that_do_not_know_it() -> None:
    """Its own change may not have reached them: "a server accepts AppendEntries requests from a leader that is not part of the
    server's latest configuration"."""
    core = make(1, members(1, 2, 3), term=2)
    change = Entry(1, 5, EntryKind.CONF, encode_change(ConfChange(Member(9, "n9", "a9"))))
    core.step(Append(9, 1, 5, 0, 0, 1, (change,)))
    drain(core)
    assert (core.leader, core.term, core.log.commit) == (9, 5, 1)
    assert 9 in core.conf_voters


def test_t_4_2_4_and_voted_for() -> None:
    core = make(1, members(1, 2, 3), term=2)
    core.step(VoteRequest(9, 1, 5, 0, 0))
    assert [m.granted for m in of(VoteReply, drain(core)) if isinstance(m, VoteReply)] == [True]
    assert core.hard_state == HardState(5, 9, 0)


# -- 7: compaction -----------------------------------------------------------------------------------------------------------


def test_7_what_is_compacted_is_still_checked_against_by_index_and_term() -> None:
    """A snapshot keeps index and term of the last entry it replaces, for the consistency check of the first entry after it."""
    core = make(term=2, terms=[1, 1, 2], commit=3)
    core.flush()
    core.compact(2)
    assert (core.log.base_index, core.log.base_term) == (2, 1)
    core.step(Append(2, 1, 2, 3, 2, 3, (Entry(4, 2, 0, b"x"),)))
    assert core.log.last_index == 4
    with pytest.raises(ValueError, match="cannot compact"):
        core.compact(4)


# -- 8: clients --------------------------------------------------------------------------------------------------------------


def test_8_a_follower_takes_no_proposals_and_says_who_leads() -> None:
    core = make(term=2)
    core.step(Append(3, 1, 2, 0, 0, 0))
    assert core.propose_batch([b"x"]) == 0
    assert core.propose_conf(ConfChange(Member(4, "n4", "a4"))) == 0
    assert core.leader == 3
