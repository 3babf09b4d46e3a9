"""The status that a member reports, and the state machine that it needs from its owner."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

import msgspec

from swarm_agent.core.raft.core.conf import Member


class PeerProgress(msgspec.Struct, frozen=True):
    raft_id: int
    match: int
    flow: str  # probe, replicate or snapshot
    active: bool  # heard from within an election timeout


class RaftStatus(msgspec.Struct, frozen=True, kw_only=True):
    raft_id: int
    role: str  # follower, pre-candidate, candidate or leader; "stopped" once the member has ended
    term: int
    leader: Member | None
    commit: int
    applied: int
    last_index: int
    snapshot_index: int
    members: tuple[Member, ...]  # as of ``applied``
    peers: tuple[PeerProgress, ...]  # only the leader knows
    removed: bool  # this member was removed for good: stop it, and delete its directory before joining again
    missed_ticks: int  # late or missing ticks since the start; above 0, the loop or the host is overloaded
    failure: str  # the error that ended the member, "" if there was none
    is_confirmed: bool = True  # False while the members may still need the one that was last removed
    damaged: bool = False  # whether that is a log which lacks what was durable once


class StateMachine(Protocol):
    """The replicated state machine. It must be deterministic: no clock, randomness or environment. An exception stops the member."""

    def apply(self, index: int, term: int, data: bytes) -> object:
        """The result goes to the proposer, if that is on this member."""
        ...

    def snapshot(self) -> Iterable[bytes]:
        """A consistent view of the state at the last applied index, which yields its bytes in pieces of about 1 MiB.

        This is called on the loop, so it must be quick and copy no more than references. The pieces may be iterated more than once, and in
        another thread while ``apply`` continues.
        """
        ...

    def restore(self, index: int, pieces: Iterable[bytes]) -> None:
        """Replace the whole state. ``pieces`` are the bytes of a ``snapshot``, not necessarily split in the same places."""
        ...
