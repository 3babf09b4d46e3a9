"""What a node finds when it checks itself, continuously or at the leader's request. Pure; ``diagnostics.findings.doctor`` draws the conclusions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from enum import StrEnum

from swarm_agent.core.objects.base import Part

REMEMBERED_S = 3600.0
MOST_REMEMBERED = 100
MOST_TOLD = 100  # of one code


PROXY_ERRORS = "the proxy gets no valid response from the tasks"
TASK_ERRORS = "the tasks respond with a status of 500 or more"
"""The two causes that a proxy host reports with ``ROUTE_FAILING``, in an entry for a service's id."""


class Trouble(Part, frozen=True, kw_only=True):
    """Something that is wrong on a node, or was until its agent repaired it.

    ``code``: of a finding (``diagnostics.findings.doctor``); ``entry``: what exactly is wrong, such as "route 10.240.0.0/12 on swarm0"; ``what``: a sentence.
    """

    code: str
    entry: str
    what: str
    task_id: str = ""  # of the task that does not listen on a port


class PathReport(Part, frozen=True, kw_only=True):
    """The way of containers' packets to another node and back."""

    node_id: str
    latency: float | None = None  # seconds; None: no answer
    large: bool = False  # whether packets of the full size get through


class PortReport(Part, frozen=True, kw_only=True):
    """What becomes of requests to one published port that arrive at a node.

    ``holder``: the program of the host that gets them instead of the swarm; "" if there is none. ``backends``: addresses on the node network of the tasks that
    get them. ``ipv6``: whether that holds for IPv6, too. ``answers``: why the node's own tasks behind the port, by address, accept no connection; "" if they do.
    """

    holder: str = ""
    backends: tuple[str, ...] = ()
    ipv6: bool = False
    answers: dict[str, str] = {}
    listeners: dict[str, str] = {}  # where those that accept none do listen


class ConsumerKind(StrEnum):
    SERVICE_LOGS = "service logs"
    SERVICE_FILES = "service files"
    CONTAINER_LOGS = "container logs"
    CONTAINER_FILES = "container files"
    VOLUME = "volume"
    ENGINE = "engine"
    IMAGE_STORE = "image store"
    STATE = "state"
    PATH = "path"


class DiskConsumer(Part, frozen=True, kw_only=True):
    """Something that takes much of a nearly full disk."""

    kind: str  # a ConsumerKind, or one of a newer release
    name: str
    size: int
    partial: bool = False  # there was no time to count all its files


class Examination(Part, frozen=True, kw_only=True):
    clock: int = 0  # of the node, nanoseconds since the epoch
    troubles: tuple[Trouble, ...] = ()
    paths: tuple[PathReport, ...] = ()
    state: str = ""  # of a manager: the digest of its state; "" if it was not known in time
    state_index: int = 0  # the log entry of that digest, in a report that was not requested
    port: PortReport | None = None  # of the port that was asked about
    disk_consumers: tuple[DiskConsumer, ...] = ()  # largest first
    probe: str = ""  # the JSON result of a ``PortProbeWanted``, which is then the only field


def abridged(troubles: Iterable[Trouble]) -> tuple[Trouble, ...]:
    """The first ``MOST_TOLD`` of each code, and how many more there are."""
    kept: list[Trouble] = []
    count: Counter[str] = Counter()
    for trouble in troubles:
        count[trouble.code] += 1
        if count[trouble.code] <= MOST_TOLD:
            kept.append(trouble)
    more = {code: number - MOST_TOLD for code, number in count.items() if number > MOST_TOLD}
    return (
        *kept,
        *(Trouble(code=c, entry=f"{n} more", what=f"{n} more of this kind") for c, n in more.items()),
    )


class Repairs:
    """What was wrong on this node within the last hour and was repaired, entry by entry; beyond ``MOST_REMEMBERED`` the latest. ``now``: seconds of a clock
    that only goes forward. One thread may add what another one asks for."""

    def __init__(self) -> None:
        self._seen: dict[Trouble, tuple[int, float]] = {}  # how often, and when last; the latest at the end

    def add(self, trouble: Trouble, now: float) -> None:
        times, _ = self._seen.pop(trouble, (0, now))
        self._seen[trouble] = (times + 1, now)
        if len(self._seen) > MOST_REMEMBERED:
            del self._seen[next(iter(self._seen))]

    def told(self, now: float) -> tuple[Trouble, ...]:
        seen = self._seen.copy()  # in one step
        return tuple(
            Trouble(
                code=trouble.code,
                entry=trouble.entry,
                what=f"{trouble.what} ({times} times)" if times > 1 else trouble.what,
            )
            for trouble, (times, at) in seen.items()
            if now - at < REMEMBERED_S
        )
