"""Marks the tasks that get no node as PENDING, with the reasons and Docker's one-line message.

A task is written only if a reason's code, count or text changes. The nearest miss changes with nearly every
placement, and would cause constant writes.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from swarm_agent.core.control.scheduler import rejections
from swarm_agent.core.control.scheduler.pipeline import PlacementRequest
from swarm_agent.core.control.subnets import Exhausted
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Reason, Task


def mark(tx: Transaction, task: Task, reasons: tuple[Reason, ...]) -> None:
    """Store the reasons with the task, unless it already has them."""
    if _has_reasons(task, reasons):
        return
    status = replace(
        task.status,
        state=TaskState.PENDING,
        message="pending task scheduling",
        err=_format_error(task, reasons),
        timestamp=tx.now,
    )
    tx.put(replace(task, status=status, reasons=reasons))


def mark_unallocated(tx: Transaction, task: Task, error: Exhausted) -> None:
    """Mark a task that lacks something that no node can provide: an address, a port or a network."""
    code = rejections.ADDRESS if error.cause_code == Cause.NO_FREE_ADDRESS else rejections.ALLOCATION
    mark(tx, task, (Reason(code=code, nodes=0, text=str(error)),))


class Rejection:
    """Why the filters accept no node for a request, and for the other tasks of its group."""

    def __init__(self, tx: Transaction, request: PlacementRequest, counts: Mapping[str, int]) -> None:
        """``counts``: the number of rejected nodes, by the filter's code."""
        self._tx = tx
        self._request = request
        self._counts = counts
        self._summary = rejections.texts(tx.usage, request.preferences, counts)
        self._details: tuple[Reason, ...] | None = None

    def mark(self, task: Task) -> None:
        """Mark a task as rejected. Search for the nearest misses only if there is something to write."""
        tx, (_, _, requirements, preferences) = self._tx, self._request
        tx.memory.awaited_services.update(preferences.with_hard)
        if _has_reasons(task, self._summary):
            return
        if self._details is None:
            self._details = rejections.reasons(
                tx.usage, tx.view, requirements, preferences, self._counts, task.preset
            )
        mark(tx, task, self._details)


def _has_reasons(task: Task, reasons: tuple[Reason, ...]) -> bool:
    return (
        task.status.state == TaskState.PENDING
        and task.status.err == _format_error(task, reasons)
        and [(reason.code, reason.nodes, reason.text) for reason in task.reasons]
        == [(reason.code, reason.nodes, reason.text) for reason in reasons]
    )


def _format_error(task: Task, reasons: tuple[Reason, ...]) -> str:
    explanation = "; ".join(reason.text for reason in reasons)
    if task.preset:
        return explanation
    return f"no suitable node ({explanation})" if explanation else "no suitable node"
