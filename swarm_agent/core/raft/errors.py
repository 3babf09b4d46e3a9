"""The errors of this package."""

from __future__ import annotations

from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition, SwarmError, Unavailable, UserError
from swarm_agent.core.raft.core.conf import Member


class NotLeader(Unavailable):
    """Nothing was done. Ask ``leader``; if it is None, wait until there is one."""

    cause_code = Cause.NO_LEADER

    def __init__(self, leader: Member | None) -> None:
        who = f"ask {leader.node_id} at {leader.addr}" if leader else "there is no leader now, try again"
        super().__init__(f"this manager is not the leader; {who}")
        self.leader = leader


class ReadTimedOut(NotLeader):
    """The read was not confirmed and applied in time. This member may still lead."""

    def __str__(self) -> str:
        return "the read timed out: managers are slow or unreachable, try again"


class OutcomeUnknown(Unavailable):
    """Leadership was lost with the entry in the log: the next leader may commit it or drop it."""

    cause_code = Cause.OUTCOME_UNKNOWN

    def __init__(self) -> None:
        super().__init__(
            "leadership was lost before the outcome was known; check the state before trying again"
        )


class Overloaded(Unavailable):
    """Too many bytes wait to be committed; nothing was done."""

    http_status = 503
    code = "ResourceExhausted"

    def __init__(self) -> None:
        super().__init__("too many uncommitted bytes; try again later")


class EntryTooLarge(UserError):
    def __init__(self, size: int, most: int) -> None:
        super().__init__(f"entry of {size} bytes is larger than the {most} bytes allowed; split the change")


class Stopped(Unavailable):
    def __init__(self, reason: str = "") -> None:
        super().__init__(f"this raft member is stopped{': ' + reason if reason else ''}")


class TransferFailed(Unavailable):
    """No other member took over leadership."""


class MembershipRefused(FailedPrecondition):
    """The membership change is impossible, or would cost the majority; nothing was done."""


class LogError(SwarmError):
    """The log on disk cannot be used. Starting anyway could forget a vote or an acknowledged write."""


class LogCorrupt(LogError):
    """Bytes that were once durable are missing or changed."""


class WrongOwner(LogError):
    """The files belong to another cluster or node."""
