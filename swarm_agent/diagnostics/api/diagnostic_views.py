"""The responses of ``why`` and the doctor, for the OpenAPI document."""

from __future__ import annotations

import msgspec
from msgspec import UNSET

from swarm_agent.core.api.answers import ApiAnswer, Maybe, ReasonView
from swarm_agent.diagnostics.findings.incidents import Incident
from swarm_agent.status.log_tail import CrashLogView


class LeftTaskView(ApiAnswer, frozen=True, kw_only=True):
    service: str
    slot: int | None
    task_id: str = msgspec.field(name="TaskID")
    says: str


class DrainView(ApiAnswer, frozen=True, kw_only=True):
    """``MovingVolumes``: those whose move still needs the node, even if their tasks have stopped."""

    node: str
    availability: str
    left: list[LeftTaskView]
    moving_volumes: list[str]


class PastTaskView(ApiAnswer, frozen=True, kw_only=True):
    task_id: str = msgspec.field(name="TaskID")
    cause: str
    revision: int
    image: str
    node: str
    created_at: str
    started_at: str
    finished_at: str
    state: str
    desired_state: str
    err: str
    text: str


class TaskExplainedView(ApiAnswer, frozen=True, kw_only=True):
    slot: int | None
    node: str
    task_id: str = msgspec.field(name="TaskID")
    state: str
    desired_state: str
    message: str
    err: str
    cause: str
    reasons: list[ReasonView]
    notes: list[str]


class FindingView(ApiAnswer, frozen=True, kw_only=True):
    """``degree``: how bad it is, compared with the same finding at another time. ``severity``: critical,
    warning or info. ``key``: stays the same while it lasts. ``since``: nanoseconds since the epoch.
    ``caused_by``: the key of a host's finding."""

    code: str
    node: str
    entry: str
    what: str
    means: str
    do: str
    service: str
    degree: int
    severity: str
    key: str
    since: int
    hosts: list[str]
    caused_by: str


class ExplainedView(ApiAnswer, frozen=True, kw_only=True):
    """``first_log``: of the earlier task that began the series of failures in ``log``."""

    service: str
    findings: list[FindingView]
    log: CrashLogView | None
    first_log: CrashLogView | None
    reason: str
    notes: list[str]
    tasks: list[TaskExplainedView]


class HopView(ApiAnswer, frozen=True, kw_only=True):
    """``node``: empty for the whole swarm. ``ends``: whether requests end here that should go on."""

    node: str
    says: str
    ends: bool


class MuteView(ApiAnswer, frozen=True, kw_only=True):
    """``node``, ``service``, ``entry``: of one of the findings. ``degree``: up to which they are muted."""

    code: str
    node: str
    service: str
    entry: str
    degree: int
    until: str
    because: str


class MutedView(ApiAnswer, frozen=True, kw_only=True):
    finding: FindingView
    mute: MuteView


class PathView(ApiAnswer, frozen=True, kw_only=True):
    """``latency_ms``: null if no packet came back. ``large``: whether packets of full size pass."""

    from_: str = msgspec.field(name="From")
    to: str
    latency_ms: float | None
    large: bool


class FindingsView(ApiAnswer, frozen=True, kw_only=True):
    """Worst first. ``complete``: false without a leader, and shortly after an election."""

    findings: list[FindingView]
    muted: list[MutedView]
    complete: bool


class DiagnosisView(ApiAnswer, frozen=True, kw_only=True):
    findings: list[FindingView]
    incidents: Maybe[list[Incident]] = UNSET  # the findings that have one cause, as people read them
    muted: list[MutedView]
    nodes: list[str]
    examined: int
    paths: list[PathView]
    measured: int
    fine: int
    notes: Maybe[list[str]] = msgspec.UNSET  # advice that is no finding, and does not affect the exit code
