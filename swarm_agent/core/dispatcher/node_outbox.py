"""Tracks what a node was sent about its tasks in this session, and computes what to send next. Pure.

It sends assignments with their revisions and the contents that they need. Each revision and content is sent once per session and kept while any task
of the node needs it; the node drops them by the same rule.
"""

from __future__ import annotations

from collections import Counter

from swarm_agent.core.dispatcher import assignments
from swarm_agent.core.dispatcher.extensions import DispatcherExtensions
from swarm_agent.core.dispatcher.hostnames import get_assigned, with_assigned_name
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.readiness import ReadyCheck
from swarm_agent.core.objects.spec.contents import content_ids
from swarm_agent.core.objects.spec.specs import DriverSpec
from swarm_agent.core.objects.stored.records import Revision, Task
from swarm_agent.core.rpc.messages import Assignment, Assignments, Contents, Piece
from swarm_agent.core.store import Store

MAX_CONTENTS = 4 << 20  # bytes of secrets and configs per message; a larger one goes alone


class NodeOutbox:
    """See the module."""

    def __init__(self, store: Store, node_id: str, extensions: DispatcherExtensions) -> None:
        self._extensions = extensions
        self._store = store
        self._node_id = node_id
        self._sequence = 0
        self._changed: dict[str, None] | None = None  # ids of tasks that may have changed; None: all
        self._sent: dict[str, tuple[int, ...]] = {}  # task id -> ``_get_orders`` as last sent
        self._checks: dict[str, ReadyCheck] = {}  # by task id, as last sent
        self._needs: dict[str, tuple[str, ...]] = {}  # task id -> ids of contents, for tasks that need any
        self._contents: set[str] = set()  # ids of the contents that the node has
        self._revision_of: dict[str, str] = {}  # task id -> revision id, for tasks that were sent
        self._uses: Counter[str] = Counter()  # revision id -> number of its tasks that were sent
        # ids of the revisions that the node has -> the log driver sent with them, and whether a task has a name
        self._revisions: dict[str, tuple[DriverSpec | None, bool]] = {}

    def changed(self, task_id: str) -> None:
        """A task may have changed."""
        if self._changed is not None:
            self._changed[task_id] = None

    def due(self) -> list[Contents | Assignments]:
        """The messages to send now, in order; they count as sent."""
        full = self._changed is None
        tasks = self._store.tasks
        looked_at = (
            dict.fromkeys(tasks.ids("node", self._node_id)) if self._changed is None else self._changed
        )
        self._changed = {}
        given: list[Assignment] = []
        removed: list[str] = []
        revisions: dict[str, Revision] = {}
        for task_id in looked_at:
            task = tasks.get(task_id)
            if task is None or task.node_id != self._node_id:
                if self._forget(task_id):
                    removed.append(task_id)
                continue
            task = assignments.told(self._store, task)
            if self._sent.get(task_id) == _get_orders(task) and not self._has_other_check(task):
                continue
            revision = self._store.revisions.get(task.revision_id)
            if revision is None:
                continue
            self._give(task, revision)
            given.append(self._assign(task))
            if completed := self._complete(task, revision):
                revisions[revision.id] = completed
        if not (full or given or removed):
            return []
        self._revisions = {id_: told for id_, told in self._revisions.items() if id_ in self._uses}
        self._sequence += 1
        message = Assignments(
            self._sequence, full, tuple(given), tuple(removed), revisions=tuple(revisions.values())
        )
        return [*self._contents_due(), message]

    def wanted(self) -> dict[str, int]:
        """The desired state of each task that the node has to have after the last message, from the store."""
        tasks = (self._store.tasks.get(id_) for id_ in self._store.tasks.ids("node", self._node_id))
        return {
            task.id: assignments.told(self._store, task).desired_state
            for task in tasks
            if task is not None and self._store.revisions.get(task.revision_id) is not None
        }

    def _complete(self, task: Task, revision: Revision) -> Revision | None:
        """Return the revision as the node needs it for this task; None if it has that already."""
        known = self._revisions.get(revision.id)
        log_driver = assignments.choose_log_driver(self._store, task)
        is_named = bool(get_assigned(task)) or (known is not None and known[1])
        if known == (log_driver, is_named):
            return None
        self._revisions[revision.id] = (log_driver, is_named)
        sent = assignments.with_log_driver(revision, log_driver)
        sent = with_assigned_name(sent) if is_named else sent
        for add in self._extensions.revision_additions:
            sent = add(self._store, sent)
        return sent

    def _assign(self, task: Task) -> Assignment:
        assignment = assignments.assignment(self._store, task, self._extensions.assignment_additions)
        self._checks.pop(task.id, None)
        if assignment.ready_check is not None:
            self._checks[task.id] = assignment.ready_check
        return assignment

    def _has_other_check(self, task: Task) -> bool:
        if task.id not in self._checks or task.status.state >= TaskState.RUNNING:
            return False
        current = assignments.assignment(self._store, task, self._extensions.assignment_additions)
        return current.ready_check != self._checks[task.id]

    def _give(self, task: Task, revision: Revision) -> None:
        if task.id not in self._revision_of:
            self._revision_of[task.id] = revision.id
            self._uses[revision.id] += 1
        self._sent[task.id] = _get_orders(task)
        if revision.contents and task.desired_state <= TaskState.COMPLETE:
            self._needs[task.id] = content_ids(revision)
        else:
            self._needs.pop(task.id, None)

    def _forget(self, task_id: str) -> bool:
        """Forget a task; returns whether it was sent."""
        self._needs.pop(task_id, None)
        self._checks.pop(task_id, None)
        revision_id = self._revision_of.pop(task_id, "")
        if revision_id:
            self._uses[revision_id] -= 1
            if not self._uses[revision_id]:
                del self._uses[revision_id]
        return self._sent.pop(task_id, None) is not None

    def _contents_due(self) -> list[Contents]:
        """The contents that the assignments need and the node does not have."""
        wanted = dict.fromkeys(id_ for ids in self._needs.values() for id_ in ids)
        fresh = [id_ for id_ in wanted if id_ not in self._contents]
        self._contents = set(wanted)
        out: list[Contents] = []
        batch: list[Piece] = []
        for piece in assignments.pieces(self._store, fresh):
            if batch and sum(len(p.data) for p in batch) + len(piece.data) > MAX_CONTENTS:
                out.append(Contents(tuple(batch)))
                batch = []
            batch.append(piece)
        if batch:
            out.append(Contents(tuple(batch)))
        return out


def _get_orders(task: Task) -> tuple[int, ...]:
    """Return the fields that a node must get again when they change."""
    return task.desired_state, task.lease, task.monitor
