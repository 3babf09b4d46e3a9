"""The hierarchy of all errors that this project raises on purpose.

``http_status`` and ``code`` are what the API returns to a client; the message says what failed and what to do next.
"""

from __future__ import annotations

from typing import Final, Literal, Self

import msgspec

from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.remedies import AnyRemedy

UNDECODABLE: Final = (msgspec.MsgspecError, UnicodeError, RecursionError)
"""What msgspec raises for bytes that are not what they should be, such as text that is not UTF-8."""


class Conflict(msgspec.Struct, frozen=True, order=True, rename="pascal"):
    """What stands in the way of a request, for clients that act on it.

    ``kind`` is, for ``missing``: secret, config, network, volume, image, file, backup target or hosts; for
    ``in_use``: port, route or certificate; otherwise data. ``holder``: the name of the other service,
    unless it is hidden.
    """

    reason: Literal["missing", "in_use", "second_writer", "empty_start"]
    kind: str
    name: str
    holder: str = ""


class SwarmError(Exception):
    """Base class."""

    http_status = 500
    code = "Unknown"  # the gRPC status name; Docker's clients match on it
    cause_code: str = ""  # a ``Cause``, for errors that a client handles specially
    general_cause: str = ""  # of a refusal that has neither that nor conflicts
    conflicts: tuple[Conflict, ...] = ()  # all causes of the error, or none
    remedies: tuple[AnyRemedy, ...] = ()  # those that the message offers

    @property
    def refusal_code(self) -> str:
        return self.cause_code or (self.conflicts[0].reason if self.conflicts else self.general_cause)

    def with_conflicts(self, *conflicts: Conflict) -> Self:
        self.conflicts = conflicts
        return self

    def with_cause(self, code: str, *remedies: AnyRemedy) -> Self:
        self.cause_code, self.remedies = code, remedies
        return self


class UserError(SwarmError):
    """The request is invalid or impossible; nothing was changed."""

    http_status = 400
    code = "InvalidArgument"
    general_cause: str = Cause.INVALID


class InvalidSpec(UserError):
    """A field of a submitted spec is invalid. ``path`` names the field; the message is Docker's."""

    def __init__(self, message: str, path: str = "") -> None:
        super().__init__(message)
        self.path = path


class AlreadyInUse(InvalidSpec):
    """The service with the id ``holder`` has a port or route of a submitted spec."""

    def __init__(self, conflict: str, path: str = "", holder: str = "", advice: str = "") -> None:
        super().__init__(f"{conflict}: {advice}" if advice else conflict, path)
        self.conflict, self.holder = conflict, holder


class FailedPrecondition(UserError):
    """The request is valid but not possible in the current state."""

    code = "FailedPrecondition"
    general_cause = Cause.NOT_POSSIBLE


class ReleaseTooOld(FailedPrecondition):
    """This manager's release, or the feature level it is held at, is too low for its cluster. Its data is untouched."""


class NotFound(UserError):
    http_status = 404
    code = "NotFound"
    general_cause = Cause.NOT_FOUND


class AlreadyExists(UserError):
    http_status = 409
    code = "AlreadyExists"
    general_cause = Cause.EXISTS


class PermissionDenied(UserError):
    http_status = 403
    code = "PermissionDenied"
    general_cause = Cause.DENIED


class NodeRemoved(PermissionDenied):
    """The caller was removed from the swarm; no manager accepts its certificate any more."""


class Unauthenticated(UserError):
    http_status = 401
    code = "Unauthenticated"


class Unimplemented(UserError):
    """A feature of Docker that this version does not support."""

    http_status = 501
    code = "Unimplemented"
    general_cause = Cause.UNSUPPORTED


class Unavailable(SwarmError):
    """Temporarily impossible; a retry may succeed."""

    http_status = 503
    code = "Unavailable"


class OutOfSequence(SwarmError):
    """A write was based on an outdated version of the record (Docker's text and status)."""

    http_status = 500
    cause_code = Cause.OUT_OF_SEQUENCE

    def __init__(self) -> None:
        super().__init__("update out of sequence")


class NoLeader(Unavailable):
    """There is no leader: too few managers are up, or an election is in progress."""

    http_status = 500
    code = "Unknown"
    cause_code = Cause.NO_LEADER

    def __init__(self) -> None:
        super().__init__(
            "The swarm does not have a leader. It's possible that too few managers are online. "
            "Make sure more than half of the managers are online."
        )


class NotLeading(NoLeader):
    """This manager just lost leadership. Nothing was done; retry with another manager."""
