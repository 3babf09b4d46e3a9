"""Which nodes have a path that services mount."""

from __future__ import annotations

from swarm_agent.core.objects.base import Part, Record

HOST_PATH = "host-path"  # the code of a pending task's reason, and the index of services


class PathState(Part, frozen=True, kw_only=True):
    """The result of a node's check. The defaults mean that the path exists."""

    missing: int = 0  # how many of its last components do not exist
    error: str = ""  # why it could not be checked or, with ``missing``, created
    unmounted: bool = False  # it counts as missing, because it is empty and its file system is gone


class HostPath(Record, frozen=True, kw_only=True, tag="hostpath"):
    """``id`` is the path, and nodes are given by id. The record outlives the services that use the path.

    The scheduler adds to ``creating`` and sets ``per_node``. The dispatcher writes the rest.
    """

    present: tuple[str, ...] = ()  # a node that is down is neither present nor absent
    absent: dict[str, PathState] = {}
    unchecked: tuple[str, ...] = ()  # only in a plan: the nodes that have yet to join
    seen: dict[str, str] = {}  # the host names of the nodes that have ever had it
    creating: tuple[str, ...] = ()
    per_node: bool = False  # it was created for a global service
    writers: tuple[str, ...] = ()  # the stacks that have mounted it writable
    given_up: bool = False  # an operator had it created empty after a restore


class PathSurvey(Part, frozen=True, kw_only=True):
    """Which nodes have a path at present, by id."""

    present: tuple[str, ...] = ()
    unknown: tuple[str, ...] = ()  # they are down, or could not check it
    existed: bool = False  # a node had it while a service used it
