"""The state of a container, from the engine's report and the processes in its cgroup. Pure.

1. A container that the engine reports as running is RUNNING, or EXIT_MISSED once its process is known to
   have ended. An empty cgroup alone proves nothing, because the engine may use another host's kernel.
2. A container that the engine reports as ended, or does not know, is SURVIVING while its cgroup has a
   process. Without its runtime, an engine cannot deliver signals, and reports an exit nevertheless.
3. The exit of a container that was SURVIVING is never a success.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

import msgspec

from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import ContainerStatus

ABANDONED = (
    "the agent stopped the container's process, which was still running although the engine reported the "
    "container as ended"
)
UNKNOWN_EXIT_CODE = 255  # as the engine reports it


class ContainerPhase(enum.Enum):
    UNKNOWN = "unknown"  # not inspected yet
    CREATED = "created"
    RUNNING = "running"
    EXIT_MISSED = "exit missed"
    SURVIVING = "surviving"
    EXITED = "exited"
    MISSING = "missing"


class ProcessExit(NamedTuple):
    """An exit that the engine has not reported."""

    code: int | None  # None: unknown
    at: float  # in the event loop's time


class ContainerState(msgspec.Struct, frozen=True):
    """``inspection`` is the engine's response. It is empty if the engine does not know the container."""

    phase: ContainerPhase = ContainerPhase.UNKNOWN
    id: str = ""
    pid: int = 0  # of the main process
    exit_code: int = 0
    error: str = ""
    inspection: Json = {}
    missed_exit: ProcessExit | None = None
    has_survived: bool = False

    @property
    def is_alive(self) -> bool:
        """Whether the container has a process, and so may write to its mounts."""
        return self.phase in (ContainerPhase.RUNNING, ContainerPhase.SURVIVING)

    @property
    def is_over(self) -> bool:
        """Whether the engine and the kernel agree that the container has ended."""
        return self.phase in (ContainerPhase.EXITED, ContainerPhase.MISSING)

    @property
    def status(self) -> ContainerStatus:
        return ContainerStatus(container_id=self.id, pid=self.pid, exit_code=self.exit_code)

    @property
    def details(self) -> Json:
        """The engine's ``State``, which also has the health checks, with the true exit code and error."""
        return {**self.inspection.get("State", {}), "ExitCode": self.exit_code, "Error": self.error}

    @property
    def started_at(self) -> str:
        return str(self.details.get("StartedAt", ""))

    @property
    def ran_s(self) -> float | None:
        """How long the container ran according to the engine. None unless the engine has seen its exit."""
        ended = self.details.get("FinishedAt")
        if self.phase is not ContainerPhase.EXITED or not (self.started_at and ended):
            return None
        ran = datetime.fromisoformat(ended) - datetime.fromisoformat(self.started_at)
        return ran.total_seconds() if ran > timedelta() else None


def parse_report(inspection: Json | None, known_id: str) -> ContainerState:
    """Return the state according to the engine alone. ``None`` stands for a container that it lacks."""
    if inspection is None:
        return ContainerState(ContainerPhase.MISSING, known_id)
    state = inspection["State"]
    if state.get("Running"):
        phase = ContainerPhase.RUNNING
    else:
        phase = ContainerPhase.CREATED if state.get("Status") == "created" else ContainerPhase.EXITED
    code, error = state.get("ExitCode", 0), state.get("Error") or ""
    return ContainerState(phase, inspection["Id"], state.get("Pid", 0), code, error, inspection)


def needs_cgroup(report: ContainerState, previous: ContainerState) -> bool:
    """Return whether the engine reports an end that the kernel has not confirmed yet."""
    is_same_run = report.phase is ContainerPhase.MISSING or report.started_at == previous.started_at
    is_confirmed = previous.is_over and previous.id == report.id and is_same_run
    return report.is_over and bool(report.id) and not is_confirmed


def combine(report: ContainerState, pids: Sequence[int], previous: ContainerState) -> ContainerState:
    """Correct a reported end. ``pids``: the processes in the cgroup, the main one first."""
    if not report.is_over:
        return report
    if pids:
        return msgspec.structs.replace(report, phase=ContainerPhase.SURVIVING, pid=pids[0], has_survived=True)
    return _mark_survived(report) if previous.has_survived and previous.id == report.id else report


def apply_missed_exit(state: ContainerState, ended: ProcessExit) -> ContainerState:
    code = UNKNOWN_EXIT_CODE if ended.code is None else ended.code
    state = msgspec.structs.replace(
        state, phase=ContainerPhase.EXIT_MISSED, pid=0, exit_code=code, missed_exit=ended
    )
    return _mark_survived(state) if state.has_survived else state


def _mark_survived(state: ContainerState) -> ContainerState:
    code = state.exit_code or UNKNOWN_EXIT_CODE
    return msgspec.structs.replace(state, exit_code=code, error=ABANDONED, has_survived=True)


def is_another_run(before: ContainerStatus, now: ContainerState) -> bool:
    """Whether the container was restarted outside the swarm.

    Then its secrets are missing, and it was started regardless of an update's order.
    """
    is_same_container = now.phase is ContainerPhase.RUNNING and before.container_id == now.id
    return is_same_container and bool(before.pid and now.pid) and before.pid != now.pid
