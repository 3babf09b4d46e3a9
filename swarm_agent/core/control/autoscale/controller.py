"""Decides a service's replica count, as Kubernetes' Horizontal Pod Autoscaler does. Pure.

Load is counted in tasks: a load of 3 keeps three tasks exactly at the target.

1. The count stays while the load is within ``TOLERANCE`` of it.
2. Unknown tasks count as idle for growing, and as at the target for shrinking.
3. Without any sample the count stays, and during an update it does not shrink.
4. It grows at once, but within ``GROWTH_S`` at most to twice the count or by four tasks.
5. It shrinks only to the highest recommendation of the last ``STABILIZATION_S``. Time that this controller
   has not observed, as before a leader change, recommends the current count.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

TOLERANCE = 0.1
GROWTH_S = 15.0
GROWTH_TASKS = 4
STABILIZATION_S = 300.0
LIMITED_S = 120.0  # a limit is reported after this long, and until this long after its end
MAX_GAP_S = 30.0  # between two observations


class MeasuredLoad(NamedTuple):
    """By one target. ``unknown``: tasks that may have load beyond ``tasks``."""

    tasks: float
    unknown: int
    figures: str


class ScalingObservation(NamedTuple):
    """``loads`` has None for a target without samples. ``ceiling``: the maximum, or less with a quota."""

    replicas: int
    floor: int
    ceiling: int
    loads: Sequence[MeasuredLoad | None]
    is_updating: bool = False


class ScalingVerdict(NamedTuple):
    """``is_limited``: whether the load has exceeded the ceiling for a while; None if that is undecided."""

    replicas: int
    reason: str = ""
    is_limited: bool | None = None


class _Recommendation(NamedTuple):
    at: float
    replicas: int
    figures: str
    exceeds: bool | None = None  # the ceiling; None without samples


def recommend(count: int, load: MeasuredLoad | None) -> int:
    if load is None:
        return count
    if load.tasks > count * (1 + TOLERANCE):
        return _round_up(load.tasks)
    if load.tasks + load.unknown < count * (1 - TOLERANCE):
        return _round_up(load.tasks + load.unknown)
    return count


class ScalingController:
    """Of one service and one set of labels. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._history: deque[_Recommendation] = deque()
        self._counts: deque[tuple[float, int]] = deque()  # of the last ``GROWTH_S``

    def decide(self, now: float, seen: ScalingObservation) -> ScalingVerdict:
        latest = self._record(now, seen)
        if latest.replicas > seen.replicas:
            base = min(count for _, count in self._counts)
            count, reason = (
                max(seen.replicas, min(latest.replicas, max(2 * base, base + GROWTH_TASKS))),
                latest.figures,
            )
        else:
            peak = max(reversed(self._history), key=lambda one: one.replicas)
            count = seen.replicas if seen.is_updating else min(seen.replicas, peak.replicas)
            reason = (
                f"{latest.figures}, and the load has not needed more replicas for {STABILIZATION_S / 60:g} "
                "minutes"
            )
        if count < seen.floor:
            count, reason = seen.floor, reason if seen.replicas >= seen.floor else "that is the minimum"
        # A quota that has become too small stops growth, but removes no task.
        count = min(count, max(seen.ceiling, seen.replicas))
        return ScalingVerdict(count, reason, self._judge_limit(now))

    def _record(self, now: float, seen: ScalingObservation) -> _Recommendation:
        history, counts = self._history, self._counts
        if not history or now - history[-1].at > MAX_GAP_S:
            history.clear()
            history.append(_Recommendation(now, seen.replicas, ""))
        load = max(seen.loads, key=lambda one: (recommend(seen.replicas, one), one.tasks if one else 0))
        count = recommend(seen.replicas, load)
        if seen.is_updating:
            count = max(count, seen.replicas)
        exceeds = None if load is None else count > seen.replicas >= seen.ceiling
        history.append(_Recommendation(now, count, load.figures if load else "", exceeds))
        counts.append((now, seen.replicas))
        while now - history[0].at > STABILIZATION_S:
            history.popleft()
        while now - counts[0][0] >= GROWTH_S:
            counts.popleft()
        return history[-1]

    def _judge_limit(self, now: float) -> bool | None:
        if now - self._history[0].at < LIMITED_S:
            return None
        recent = [
            one.exceeds for one in self._history if now - one.at < LIMITED_S and one.exceeds is not None
        ]
        if not recent:
            return None
        return True if 2 * sum(recent) > len(recent) and recent[-1] else None if any(recent) else False


def _round_up(tasks: float) -> int:
    return math.ceil(tasks - 1e-9)
