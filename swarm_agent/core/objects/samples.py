"""Resource usage as nodes report it. Samples live in the leader's memory and never enter the Raft log.

CPU is in billionths of a core, sizes are bytes, and network rates are bytes per second.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from swarm_agent.core.objects.spec.specs import Limits, Reservations, Resources

SAMPLE_INTERVAL_S: Final = 10.0
HISTORY_STEP_S: Final = 60
HISTORY_POINTS: Final = 60
OOM_WINDOW_S: Final = 3600
ALL_TASKS: Final = "swarm"
"""Stands for the sum of all tasks where a history is requested by id."""


class UsageSample(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Of a task or a whole host. It is encoded by position, so new fields go last."""

    cpu: int = 0  # since the previous sample
    cpu_minute: int = 0  # average of the last minute
    memory: int = 0
    network_rx: int = 0
    network_tx: int = 0
    throttled: int = 0  # percentage of the last minute's scheduler periods that hit the CPU limit
    oom_kills: int = 0  # processes, within ``OOM_WINDOW_S``


class TrafficSample(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Requests through the reverse proxy since the previous sample. New fields go last."""

    requests: float = 0.0  # per second
    errors: float = 0.0  # per second: responses with a status of 500 or more, and missing ones
    latency_s: float = 0.0  # until the response's headers, as a mean of recent requests


def sum_traffic(samples: Iterable[TrafficSample]) -> TrafficSample:
    """Add up the samples of several proxy hosts."""
    busy = [sample for sample in samples if sample.requests]
    if not busy:
        return TrafficSample()
    requests = sum(sample.requests for sample in busy)
    latency_s = sum(sample.latency_s * sample.requests for sample in busy) / requests
    return TrafficSample(requests, sum(sample.errors for sample in busy), latency_s)


MIN_REFUSALS = 5  # fewer responses with 4xx in a row mean nothing


class RequestStreak(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A task's latest requests on one route and proxy host, since most began to fail or to succeed."""

    route_id: str
    task_id: str
    requests: int
    errors: int
    duration_s: float = 0.0  # from the first to the last
    idle_s: float = 0.0  # since the last
    serves: bool = True  # most succeed, or only the last few have failed
    follows_success: bool = False  # the task served the requests before these
    successes: int = 0  # with a status of 2xx
    refusals: int = 0  # the last requests, as far as all have a status of 4xx
    refusing_s: float = 0.0  # from the first of those to the last


class NodeSample(msgspec.Struct, frozen=True, omit_defaults=True):
    """``tasks``: by id. The disk is the file system of the engine's data directory."""

    host: UsageSample
    tasks: dict[str, UsageSample] = {}
    disk_free: int = 0
    disk_total: int = 0
    # From proxy hosts, without idle ones.
    routes: dict[str, TrafficSample] = {}  # by service id
    targets: dict[str, TrafficSample] = {}  # by the id of a task on any node
    streaks: tuple[RequestStreak, ...] = ()  # of services that have changed lately


class UsagePoint(msgspec.Struct, frozen=True, rename="pascal", gc=False):
    """One minute of history. ``age``: seconds before now; ``cpu``: cores."""

    age: int
    cpu: float
    memory: int


def get_resources(resources: Resources | None) -> tuple[Reservations, Limits]:
    return (resources and resources.reservations) or Reservations(), (
        resources and resources.limits
    ) or Limits()
