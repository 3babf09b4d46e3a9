"""The queue of keys to reconcile: keys that are due now, keys that are due later, and quarantined ones.

Generic: it only needs to hash a key, and to know which ``subject`` is quarantined when reconciling the key fails. The controllers
(``control.controller``) know what a key means. Pure: the caller passes the time, as integer nanoseconds.
"""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Generic, NamedTuple, TypeVar

K = TypeVar("K", bound=Hashable)


class Quarantine(NamedTuple):
    """Excludes something from reconciliation for a while after an internal error, so that one service cannot block all others."""

    until: int  # nanoseconds
    error: str


class WorkQueue(Generic[K]):
    """First in, first out; a key that is already due keeps its position."""

    def __init__(self, subject: Callable[[K], K], quarantined: Mapping[K, Quarantine] | None = None) -> None:
        """``subject``: returns what is quarantined when a key fails, possibly the key itself. ``quarantined``: the initial quarantine."""
        self.quarantined = dict(quarantined or {})
        self._subject = subject
        self._due: dict[K, None] = {}
        self._timers: list[tuple[int, K]] = []
        self._at: dict[K, int] = {}  # the valid timer of each key; others are outdated
        for key, left in self.quarantined.items():
            self.by(key, left.until)

    def __contains__(self, key: K) -> bool:
        """Whether the key is due."""
        return key in self._due

    def due(self) -> list[K]:
        """The keys that are due, in order."""
        return list(self._due)

    def add(self, key: K) -> None:
        """Reconcile ``key`` as soon as possible."""
        self._due[key] = None

    def by(self, key: K, at: int) -> None:
        """Reconcile ``key`` at ``at`` at the latest."""
        if self._at.get(key, at + 1) > at:
            self._set(key, at)

    def at(self, key: K, at: int) -> None:
        """Reconcile ``key`` at ``at``, overriding earlier requests."""
        if self._at.get(key) != at:
            self._set(key, at)

    def _set(self, key: K, at: int) -> None:
        self._at[key] = at
        heapq.heappush(self._timers, (at, key))

    def clear(self) -> None:
        """Forget all keys, whenever they are due."""
        self._due, self._timers, self._at = {}, [], {}

    def drop(self, unwanted: Callable[[K], bool]) -> None:
        """Remove due keys that match ``unwanted``."""
        self._due = {key: None for key in self._due if not unwanted(key)}

    def next_due(self) -> int | None:
        """When the next key is due, nanoseconds; 0 if one is due now, ``None`` if the queue is empty."""
        if self._due:
            return 0
        return self._timers[0][0] if self._timers else None

    def advance(self, now: int) -> None:
        """Make the keys due whose time has come."""
        while self._timers and self._timers[0][0] <= now:
            at, key = heapq.heappop(self._timers)
            if self._at.get(key) == at:
                del self._at[key]
                self._due[key] = None

    def released(self, now: int) -> list[K]:
        """Release the subjects whose quarantine has ended, and return them."""
        over = [key for key, left in self.quarantined.items() if left.until <= now]
        for key in over:
            del self.quarantined[key]
        return over

    def hold_back(self) -> None:
        """Remove the due keys of quarantined subjects."""
        if self.quarantined:
            self.drop(lambda key: key in self.quarantined or self._subject(key) in self.quarantined)

    def take(self, most: int) -> list[K]:
        """Remove and return up to ``most`` due keys."""
        keys = list(itertools.islice(self._due, most))
        for key in keys:
            del self._due[key]
        return keys

    def add_all(self, keys: Iterable[K]) -> None:
        """Reconcile these keys as soon as possible, in this order."""
        self._due.update(dict.fromkeys(keys))
