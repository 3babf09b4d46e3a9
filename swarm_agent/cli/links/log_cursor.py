"""Remembers how far a followed log was read, so that it continues without a gap after a reconnection.

The API has one start time for all tasks, whose lines arrive in no common order. The log is therefore
requested again from an earlier time, and what each source has delivered before is skipped.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from datetime import datetime

LAG_S = 60.0  # how far one source may be behind the others, by delay or by its clock


@dataclass
class _Position:
    stamp: str
    received_at: float
    count: int = 0  # lines with this stamp
    to_skip: int | None = None  # of those, after a reconnection; None once a new line has arrived


class LogCursor:
    """``options``: the first query. ``began``: the swarm's time then, or 0 if that query has no tail."""

    def __init__(self, options: Mapping[str, object], began: float) -> None:
        self.options = dict(options)
        self._began = began
        self._positions: dict[Hashable, _Position] = {}
        self._opened_at: float | None = None
        self._is_resumed = False

    def accept(self, source: Hashable, stamp: str, now: float) -> bool:
        """Return whether a line is new. ``stamp``: its time, in UTC with a fixed number of digits."""
        if self._opened_at is None:
            self._opened_at = now
        position = self._positions.get(source)
        if position is None:
            if self._is_resumed and parse_stamp(stamp) < self._began:
                return False  # the tail has left it out
            position = self._positions[source] = _Position(stamp, now)
        position.received_at = now
        if position.to_skip is not None:
            if stamp < position.stamp:
                return False
            if stamp == position.stamp and position.to_skip:
                position.to_skip -= 1
                return False
        position.count = position.count + 1 if stamp == position.stamp else 1
        position.stamp, position.to_skip = stamp, None
        return True

    def resume(self) -> None:
        """Change ``options`` to the query that continues the log."""
        positions = self._positions.values()
        asked = float(str(self.options.get("since", 0)))
        last = max((one.received_at for one in positions), default=0.0)
        since = 0.0
        if self._opened_at is not None and last - self._opened_at > LAG_S:  # idle sources are complete
            since = (
                min(parse_stamp(one.stamp) for one in positions if last - one.received_at <= LAG_S) - LAG_S
            )
        elif self._began and not self._is_resumed:
            since = min([self._began, *(parse_stamp(one.stamp) for one in positions)]) - 1
        if since > asked:
            self.options["since"] = f"{since:.9f}"
        self.options["tail"] = "all"
        self._opened_at, self._is_resumed = None, True
        for position in positions:
            position.to_skip = position.count


def parse_stamp(stamp: str) -> float:
    """Return seconds since 1970, or 0 for text that is no time."""
    try:
        return datetime.fromisoformat(stamp).timestamp()
    except ValueError:
        return 0.0
