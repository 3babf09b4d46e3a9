"""When a scheduled job is due: cron expressions with five fields, in a time zone.

Days match as in cron: if both day of month and day of week are restricted, either is sufficient. A local time that is skipped by a daylight
saving change is due as if the clock had not changed yet. One that occurs twice is due the first time, and
again the second time if the minute or the hour begins with ``*``.

cronsim finds the local times. The zone is applied here, because cronsim drops or moves skipped times.
"""

from __future__ import annotations

import datetime as dt
import functools
import re
import zoneinfo
from typing import NamedTuple

from cronsim import CronSim, CronSimError

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND

# Excludes cronsim's extensions (L, LW, #), which managers of older releases cannot run.
_TERM = re.compile(r"(\*|([0-9]+|[a-z]{3})(-([0-9]+|[a-z]{3}))?)(/[0-9]+)?")
_FIELDS = (
    ("minute", 0, 59),
    ("hour", 0, 23),
    ("day of month", 1, 31),
    ("month", 1, 12),
    ("day of week", 0, 7),
)
_WORDS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_MAX_CLOCK_CHANGE_S = 3 * 3600
# Fixed, so that all managers accept the same schedules. 29 February occurs in any nine years.
_CHECK_FROM = dt.datetime(2023, 12, 31, 23, 59, tzinfo=dt.UTC)
_CHECK_UNTIL = _CHECK_FROM + dt.timedelta(days=9 * 366)


class BadTimetable(InvalidSpec):
    """An invalid cron expression or time zone, or a date that never occurs."""


class Timetable(NamedTuple):
    expression: str
    is_interval: bool  # keeps running through an hour that occurs twice
    zone: zoneinfo.ZoneInfo

    @staticmethod
    @functools.lru_cache(maxsize=256)
    def parse(cron: str, timezone: str) -> Timetable:
        """Raises BadTimetable, which names the invalid field."""
        try:
            zone = zoneinfo.ZoneInfo(timezone)
        except (zoneinfo.ZoneInfoNotFoundError, ValueError, OSError) as err:
            raise BadTimetable(
                f"time zone {timezone!r} is unknown: use a name like Europe/Berlin or UTC"
            ) from err
        parts = _WORDS.get(cron.strip().lower(), cron).split()
        if len(parts) != len(_FIELDS):
            raise BadTimetable(
                f"schedule {cron!r} has {len(parts)} fields, not 5: minute, hour, day of month, month, day of week"
            )
        expression = " ".join(_normalise_field(text, index) for index, text in enumerate(parts))
        try:
            first = next(CronSim(expression, _CHECK_FROM))
        except (CronSimError, StopIteration) as err:
            raise BadTimetable(f"schedule {cron!r} is never due: no such date exists") from err
        if first > _CHECK_UNTIL:
            raise BadTimetable(f"schedule {cron!r} has gaps of more than nine years between runs")
        return Timetable(expression, parts[0].startswith("*") or parts[1].startswith("*"), zone)

    def after(self, now: int) -> int:
        """When it is next due after ``now`` (both nanoseconds since the epoch)."""
        now_s = now // SECOND
        # Near a clock change, local times before the present one may still be due.
        start = min(
            dt.datetime.fromtimestamp(now_s + shift, self.zone).replace(tzinfo=None)
            - dt.timedelta(seconds=shift)
            for shift in (-_MAX_CLOCK_CHANGE_S, 0, _MAX_CLOCK_CHANGE_S)
        )
        due: list[int] = []
        for local in CronSim(self.expression, start):
            first, second = (int(local.replace(tzinfo=self.zone, fold=fold).timestamp()) for fold in (0, 1))
            times = (first, second) if self.is_interval and second > first else (first,)
            due += [at for at in times if at > now_s]
            if due and min(due) <= min(first, second):  # no later local time can come earlier
                break
        return min(due) * SECOND

    def latest(self, since: int, now: int) -> int:
        """When it was last due in ``since`` < time <= ``now``; 0 if never. A binary search: the length of the interval hardly matters."""
        first = self.after(since)
        if first > now:
            return 0
        low, high = since, now  # invariant: due after ``low`` and up to ``now``, not after ``high``
        while high - low > MINUTE:
            middle = (low + high) // 2
            if self.after(middle) <= now:
                low = middle
            else:
                high = middle
        return self.after(low)


def _normalise_field(text: str, index: int) -> str:
    """Return a field in lower case with ASCII digits. Raises BadTimetable, which names the invalid term."""
    field = re.sub(r"\d", lambda digit: str(int(digit[0])), text.lower())
    for term in dict.fromkeys(field.split(",")):
        if not _is_valid(term, index):
            name, low, high = _FIELDS[index]
            raise BadTimetable(
                f"{name} {term!r} is invalid: use *, a value in the range {low} to {high} or an ascending "
                "range A-B, optionally with a /STEP greater than 0"
            )
    return field


def _is_valid(term: str, index: int) -> bool:
    if not _TERM.fullmatch(term):
        return False
    try:
        CronSim(" ".join(term if i == index else "*" for i in range(len(_FIELDS))), _CHECK_FROM)
    except (CronSimError, ValueError):  # ValueError: more digits than int() converts
        return False
    return True
