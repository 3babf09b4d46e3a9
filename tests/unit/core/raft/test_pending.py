"""Proposals and reads end exactly once, with their own result."""

from __future__ import annotations

from swarm_agent.core.raft import OutcomeUnknown, Stopped
from swarm_agent.core.raft.pending import Proposals, Reads
from tests.lib.virtual_loop import run


def list_outcomes(calls):
    """Return each call's result, the class of its error, or None while it waits."""
    return [(type(f.exception()) if f.exception() else f.result()) if f.done() else None for _, f in calls]


def test_proposal_gets_the_result_of_its_own_entry():
    async def main():
        proposals = Proposals()
        calls = [proposals.offer() for _ in range(8)]
        tickets = tuple(ticket for ticket, _ in calls)
        assert proposals.withdraw(tickets[0])
        proposals.logged(tickets[:5], first_index=11, term=2)
        proposals.logged(tickets[5:7], first_index=16, term=3)
        assert not proposals.withdraw(tickets[1])
        for index, term in ((11, 2), (12, 2), (13, 3), (16, 2)):
            proposals.applied(index, term, f"result {index}")
        proposals.lose_older_than(3)
        assert list_outcomes(calls) == [None, "result 12", *[OutcomeUnknown] * 4, None, None]
        assert proposals
        proposals.end(offered=Stopped)
        assert list_outcomes(calls[6:]) == [OutcomeUnknown, Stopped]
        assert not proposals

    run(main())


def test_read_waits_for_its_index_and_fails_only_with_its_own_leader():
    async def main():
        reads = Reads(100)
        calls = [reads.ask() for _ in range(6)]
        for context, index in ((101, 9), (102, 7), (103, 8), (999, 1)):
            reads.confirmed(context, index)
        reads.applied(8)
        reads.fail_asked(105, OutcomeUnknown)
        assert list_outcomes(calls) == [None, 7, 8, OutcomeUnknown, OutcomeUnknown, None]
        reads.end(Stopped)
        assert list_outcomes([calls[0], calls[5]]) == [Stopped, Stopped]

    run(main())
