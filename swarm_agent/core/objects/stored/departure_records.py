"""The intent that a node leaves the swarm. See ``data.departures``."""

from __future__ import annotations

from typing import Final

from swarm_agent.core.objects.base import Part

ABSENT: Final = "absent"  # the host works, so its data moves
LOST: Final = "lost"  # the host is off for good


class Departure(Part, frozen=True, kw_only=True):
    """A part of the node's record. The leader derives every step from the other records."""

    mode: str
    since: int = 0
    abandoned: tuple[str, ...] = ()  # the volumes and host paths that the user has agreed to leave behind
    availability: str = ""  # what the node had before the departure drained it; "": it has not done so
    problem: str = ""  # why it does not advance
    is_last: bool = False  # absent: it took the request, so the other absent nodes are removed first
    is_final: bool = False  # lost: its data is being replaced, so the host is refused
    has_returned: bool = False  # lost: the host came back earlier, so nothing happens until a new request


class AssumedNode(Part, frozen=True, kw_only=True):
    """A host that will join before the departure begins."""

    hostname: str
    role: str = "worker"
    labels: dict[str, str] = {}


class DepartureRequest(Part, frozen=True, kw_only=True):
    """Nodes are named as the client named them."""

    action: str  # "plan", "start", "show" or "cancel"
    modes: dict[str, str] = {}  # by node
    origin: str = ""  # the id of the manager that the client talks to
    leaves_data: bool = False
    assumed: tuple[AssumedNode, ...] = ()
