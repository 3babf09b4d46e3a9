"""Turns the assignment messages of a session into complete assignments. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels.readiness import ReadyCheck
from swarm_agent.core.objects.stored.records import Revision, Task
from swarm_agent.core.rpc.messages import Assignment, Assignments, VolumeKeeping


class Assigned(msgspec.Struct, frozen=True):
    """A task to run, with its revision. ``logins`` and ``drain``: as in ``Assignment``."""

    task: Task
    revision: Revision
    logins: Mapping[str, tuple[str, ...]] = {}
    drain: int = 0
    volumes: tuple[str, ...] = ()
    copies: bool = False
    ready_check: ReadyCheck | None = None
    donor: str = ""
    is_rollback: bool = False
    keeping: VolumeKeeping | None = None


class AssignedTasks:
    """The assignments received in one session. Each revision is sent once; like the manager, this drops it when no assigned task uses it."""

    def __init__(self) -> None:
        self._expected = 1
        self._revision_of: dict[str, str] = {}  # task id -> revision id
        self._revisions: dict[str, Revision] = {}

    def take(self, message: Assignments) -> tuple[Assigned, ...]:
        """The complete assignments of a message. Raises SwarmError if an earlier message is missing; the next session starts with a full
        message."""
        if not message.full and message.sequence != self._expected:
            raise SwarmError("an assignment message is missing")
        self._expected = message.sequence + 1
        if message.full:
            self._revision_of.clear()
        for task_id in message.removed:
            self._revision_of.pop(task_id, None)
        self._revisions |= {revision.id: revision for revision in message.revisions}
        found = tuple(self._whole(message.assignments))
        used = set(self._revision_of.values())
        self._revisions = {id_: row for id_, row in self._revisions.items() if id_ in used}
        return found

    def _whole(self, assignments: Iterable[Assignment]) -> Iterable[Assigned]:
        for given in assignments:
            revision = self._revisions.get(given.task.revision_id)
            if revision is None:
                raise SwarmError(f"revision {given.task.revision_id} of task {given.task.id} is missing")
            self._revision_of[given.task.id] = revision.id
            yield Assigned(
                given.task,
                revision,
                given.logins,
                given.drain,
                given.volumes,
                given.copies,
                given.ready_check,
                given.donor,
                given.is_rollback,
                given.keeping,
            )
