"""Derives outages and losses from what the clients have recorded. All times are of one machine's clock."""

import itertools
from typing import NamedTuple

STORES = ("uploads", "db", "redis", "thumbnails")


class Write(NamedTuple):
    """An acknowledged write, with the times between which it took effect."""

    number: int
    store: str
    node: str
    began: float
    ended: float


class Response(NamedTuple):
    entry: int  # the host that the client has connected to
    received: float
    error: str  # empty if all stores have the order


def list_gaps(responses: list[Response], start: float, end: float) -> list[float]:
    """Return the periods without a complete order, in seconds."""
    times = sorted(one.received for one in responses if not one.error and start < one.received < end)
    return [later - earlier for earlier, later in itertools.pairwise([start, *times, end])]


def list_lost(writes: list[Write], stored: dict[str, set[int]]) -> list[Write]:
    return [write for write in writes if write.number not in stored[write.store]]


def measure_span(lost: list[Write]) -> float:
    """Return how many seconds of writes were lost."""
    return max(write.ended for write in lost) - min(write.began for write in lost) if lost else 0.0


def find_torn_pair(writes: list[Write], lost: list[Write]) -> tuple[Write, Write] | None:
    """Return a lost write and a later one of its node that has survived. No single instant has that state."""
    if not lost:
        return None
    first, missing = min(lost, key=lambda write: write.ended), set(lost)
    later = (write for write in writes if write.node == first.node and write.began > first.ended)
    return next(((first, write) for write in later if write not in missing), None)


def find_overlap(writes: list[Write], former: str) -> tuple[Write, Write] | None:
    """Return the former owner's last write and another node's first, unless they are in this order."""
    own = [write for write in writes if write.node == former]
    others = [write for write in writes if write.node != former]
    if not own or not others:
        return None
    last, first = max(own, key=lambda write: write.ended), min(others, key=lambda write: write.began)
    return (last, first) if first.began < last.ended else None
