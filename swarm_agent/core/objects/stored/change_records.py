"""The record of a service's latest change, which the updater, deployments and waiting clients read."""

from __future__ import annotations

from enum import StrEnum

from swarm_agent.core.objects.base import Part


class ChangeKind(StrEnum):
    CREATE = "create"
    UPDATE = "update"  # another revision: also a restart, or a rollback on request
    ROTATION = "rotation"  # a new version of a tracked secret or config, which continues the change before
    UNDO = "undo"  # the failure action has rolled back ``previous``
    ADJUST = "adjust"  # the same revision with another spec, such as more replicas or a label
    RETRY = "retry"  # the same spec: a retry, a start, or an update that resumes
    RUN = "run"
    STOP = "stop"
    FOUND = "found"  # the service had no record, because an earlier release wrote it


class ChangeState(StrEnum):
    PENDING = "pending"
    SUCCEEDED = "succeeded"
    FAILED = "failed"


class ChangeEvidence(StrEnum):
    """What shows that a change has worked."""

    NONE = ""  # no task had to run
    STEADY = "steady"  # a task has run for the monitor period
    COMPLETED = "completed"  # the tasks have exited with 0


class ServiceChange(Part, frozen=True, kw_only=True):
    """``control.service_changes`` opens it, and ``orchestrator.verdict`` decides it once.

    It is written at both feature levels. The previous release ignores it, and drops it when it writes.
    """

    number: int  # rises with each change of the service, but not always by one
    kind: str  # a ``ChangeKind``
    opened_at: int  # no deadline begins earlier
    first: (
        int  # the number of the change that brought this revision or run; those since then only continue it
    )
    since: int  # when the earliest change opened that this one continues and that was still pending
    requested_at: int = 0  # the time by which a client finds it; a draft opens it only at its commit
    # What it judges:
    revision_id: str = ""
    iteration: int = 0  # of a job
    asked_at: int = 0  # the service's latest retry, start or stop
    # The decision:
    state: str = ChangeState.PENDING.value
    decided_at: int = 0
    evidence: str = ChangeEvidence.NONE.value  # of a success
    cause: str = ""  # of a failure, like the next four: a ``Cause``
    reason: str = ""  # a ``StateReason``
    message: str = ""  # without the service's name
    task_id: str = ""
    route: str = ""  # the URL whose requests fail
    previous: ServiceChange | None = None  # the change before, as it was left, without its own ``previous``

    @property
    def is_pending(self) -> bool:
        return self.state == ChangeState.PENDING

    @property
    def has_failed(self) -> bool:
        return self.state == ChangeState.FAILED
