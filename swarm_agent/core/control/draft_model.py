"""Predicts how the swarm carries out the writes of a draft. Pure.

The controllers wake only for the draft's own writes, and only the tasks that they change follow their desired
state. So a service that fails in the swarm also fails in the draft, until the draft changes it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from swarm_agent.core.control.extensions import ControlExtensions
from swarm_agent.core.control.model import ClusterModel
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.store import Change
from swarm_agent.core.store.draft_store import DraftStore

QUIET: Final = 30 * SECOND  # without a write, after which a change counts as carried out
MAX_STEPS: Final = 2000  # after one request


class DraftModel(ClusterModel):
    """The controllers of a draft. Unless ``settle_stepwise`` runs them, they only account for its tasks."""

    def __init__(self, store: DraftStore, extensions: ControlExtensions, now: int, seed: int) -> None:
        super().__init__(store, extensions, now, seed)
        self.controllers.queue.clear()
        self._due.clear()
        self.outcome = self._predict_outcome

    def _on_commit(self, index: int, changes: Sequence[Change]) -> None:
        if not self.store.jumped:
            super()._on_commit(index, changes)
            return
        for change in changes:  # the swarm's own controllers deal with it
            self.controllers.memory.book(change)
        self.controllers.memory.forget_revisions()

    def made(self, tasks: list[Task]) -> None:
        self.report_volumes(tasks)

    def _predict_outcome(self, task: Task) -> TaskState:
        service = self.store.services.get(task.service_id)
        runs_once = service is not None and (service.job is not None or service.awaited)
        return TaskState.COMPLETE if runs_once else TaskState.RUNNING

    def settle_stepwise(self, now: int) -> Iterator[None]:
        """Carry out the latest writes, and yield after each pass and each report of the nodes."""
        self.now = written_at = max(self.now, now)
        for _ in range(MAX_STEPS):
            index, wake = self.store.index, self.controllers.next_wake()
            is_due = wake is not None and wake <= self.now
            if not is_due:
                self._report()
            elif groups := self.controllers.run(self.now):
                self.commit(groups)
            if self.store.index != index:
                written_at = self.now
            elif not is_due:
                if wake is None or wake > written_at + QUIET:
                    return
                self.now = wake
            yield
