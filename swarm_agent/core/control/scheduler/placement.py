"""Decides which tasks a pass places: those that it created, then waiting ones for which something may have changed.

Why a task waits says what can help it. One whose constraints no node satisfies is tried again when a node changes, not when another task ends; so a change
costs what it may help, however many tasks wait.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control.allocator import allocate
from swarm_agent.core.control.budget import MAX_COST, SEARCH_COST, PassBudget
from swarm_agent.core.control.controller import Controller, Wanted
from swarm_agent.core.control.memory import Memory
from swarm_agent.core.control.scheduler.feasibility import Requirements, demand_of, static_refusal
from swarm_agent.core.control.scheduler.pending import mark_unallocated
from swarm_agent.core.control.scheduler.rejections import ADDRESS, ALLOCATION, KNOWN_CODES
from swarm_agent.core.control.scheduler.scheduler import PlacementLimit, place
from swarm_agent.core.control.scheduler.usage import takes_tasks
from swarm_agent.core.control.subnets import Exhausted
from swarm_agent.core.control.tasks import live, same_for_tasks
from swarm_agent.core.control.transaction import RESCHEDULE, Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels import encryption
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.stored.path_records import HOST_PATH, HostPath
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import Attachment, Cluster, Network, Node, Service, Task
from swarm_agent.core.objects.volumes import MAINTENANCE_LABEL, uses_volumes
from swarm_agent.core.store import Change, Store

MAX_PLACED = 1000  # tasks per pass, including waiting ones that are tried again
TASK_ENDED = Key(KeyKind.PENDING, "task-ended")
"""A task has ended, or has to."""
OTHERS_CHANGED = Key(KeyKind.PENDING, "others-changed")
"""A service, a network or an attached container came, went or changed, or a task that others wait to be placed beside has a node."""
PATHS_CHANGED = Key(KeyKind.PENDING, "paths-changed")
"""A host path has appeared or vanished on a node."""
_HELPS: Mapping[Key, frozenset[str]] = {
    TASK_ENDED: frozenset(
        (
            "resources",
            "ports",
            "addresses",
            "max-replicas",
            "affinity",
            "moves",
            "volume",
            ADDRESS,
            ALLOCATION,
        )
    ),
    OTHERS_CHANGED: frozenset(("affinity", "addresses", ADDRESS, ALLOCATION, HOST_PATH)),
    PATHS_CHANGED: frozenset((HOST_PATH,)),
}
"""The codes of the reasons that each of these may take away. The other known ones depend on nodes alone."""


class PlacementController(Controller):
    """Places tasks at the end of each pass. Its keys stand for all waiting tasks, or for those that one kind of change may help."""

    kind = KeyKind.PENDING
    watches = (Service, Node, Network, Attachment, Cluster, StackPolicy, HostPath)

    def __init__(self, store: Store, memory: Memory) -> None:
        super().__init__(store, memory)
        self._waiting: dict[str, None] = {}  # ids of tasks without a node that must be tried again
        # ids of tasks that no node accepted, by the kind of change after which they are tried again
        self._helped_by: dict[Key, dict[str, None]] = {key: {} for key in _HELPS}
        self._unschedulable = UnschedulableTasks()

    @property
    def waiting(self) -> bool:
        """Whether the next pass has waiting tasks to try again."""
        return bool(self._waiting)

    def everything(self) -> Iterable[Wanted]:
        return (RESCHEDULE,)

    def interests(self, change: Change) -> Iterable[Wanted]:
        match change.row:
            case Service():
                return self._of_service(change)
            case Node():
                return self._handle_node(change)
            case HostPath():
                return self._if_it_helps(PATHS_CHANGED)
            case Cluster():
                return (RESCHEDULE,) if encryption.of_all(change.old) != encryption.of_all(change.new) else ()
            case Network() as network if network.spec.ingress:
                return (RESCHEDULE,)  # it may be encrypted, or not any more
            case StackPolicy():
                if change.old is not None and change.new is not None:
                    return ()
                return (RESCHEDULE,)  # the source guard is required, or not any more
            case Attachment() if change.old is None:  # takes addresses, and frees none
                return ()
            case _:
                return self._if_it_helps(OTHERS_CHANGED)

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:  # noqa: ARG002 - its interface
        """Whom it helps that a task ends, or that it has a node which others wait to be placed on. Queues the task itself if it has none."""
        old, new = change.old, change.new
        if new is not None and not new.node_id and live(new):
            self._waiting[new.id] = None
        elif old is not None and not old.node_id:
            self._is_tried(old.id, ())
        if _frees_something(old, new):
            return self._if_it_helps(TASK_ENDED)
        if change.row.node_id and change.row.service_id in self.memory.awaited_services:
            self.memory.awaited_services.remove(change.row.service_id)
            return self._if_it_helps(OTHERS_CHANGED)
        return ()

    def _handle_node(self, change: Change) -> Iterable[Wanted]:
        old, new = change.old, change.new
        if old is None or new is None:  # all pending reasons count the nodes
            self.memory.node_changed(change.row.id)
            return (RESCHEDULE,)
        if not same_for_tasks(old, new):
            self.memory.node_changed(new.id)
            self._waiting |= self._unschedulable.find_affected(old, new)
        return ()

    def _of_service(self, change: Change) -> Iterable[Wanted]:
        """Queues its own waiting tasks if they may now go elsewhere."""
        old, new = change.old, change.new
        if old is None or new is None:
            return self._if_it_helps(OTHERS_CHANGED)
        if old.revision_id != new.revision_id or old.spec != new.spec:
            own = self.store.tasks.by("service", new.id)
            self._waiting.update({task.id: None for task in own if not task.node_id})
        return self._if_it_helps(OTHERS_CHANGED) if old.endpoint != new.endpoint else ()

    def _if_it_helps(self, key: Key) -> Iterable[Wanted]:
        return (key,) if self._helped_by[key] else ()

    def _is_tried(self, task_id: str, codes: Sequence[str]) -> None:
        """Remember what may help a task that was refused for these reasons; none if it does not wait."""
        self._unschedulable.discard(task_id)
        for key, helped in self._helped_by.items():
            if _HELPS[key].isdisjoint(codes) and KNOWN_CODES.issuperset(codes):
                helped.pop(task_id, None)
            else:
                helped[task_id] = None

    def again(self, subject: Key) -> Iterable[Key]:  # noqa: ARG002 - rejected writes may have freed something
        return (RESCHEDULE,)

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group("")
        helped = self._helped_by.get(key)
        self._waiting.update(dict.fromkeys(self.store.tasks.ids("node", "")) if helped is None else helped)

    def place_tasks(self, p: Transaction, budget: PassBudget) -> None:
        """Place the tasks that this pass created or moved, then waiting ones, within the pass's limits."""
        ids = dict.fromkeys(p.unplaced)
        room = max(0, MAX_PLACED - len(ids))
        for id_ in list(itertools.islice(self._waiting, room)):
            del self._waiting[id_]
            ids[id_] = None
        budget.charge(len(ids))
        limit = _PassLimit(p, budget)
        ready: list[Task] = []
        allocated: dict[str, Exhausted | None] = {}
        for id_ in ids:
            task = p.view.tasks.get(id_)
            if task is None or task.node_id or not live(task) or task.status.state > TaskState.PENDING:
                continue
            if task.service_id in p.quarantined:
                continue
            if task.service_id not in allocated:
                allocated[task.service_id] = allocate(p, task.service_id)
            if (trouble := allocated[task.service_id]) is None:
                ready.append(task)
            elif limit.allows_write(task):
                p.view.group(task.service_id)
                mark_unallocated(p, task, trouble)
            else:
                self._waiting[id_] = None
        for task in place(p, ready, limit):
            self._waiting[task.id] = None
        requirements: dict[str, Requirements] = {}  # by revision id
        for id_ in ids:
            task = p.view.tasks.get(id_)
            self._is_tried(
                id_, () if task is None or task.node_id else [reason.code for reason in task.reasons]
            )
            if task is not None and not task.node_id and live(task) and task.service_id not in p.quarantined:
                self._record_unschedulable(p, task, requirements)

    def _record_unschedulable(
        self, p: Transaction, task: Task, requirements: dict[str, Requirements]
    ) -> None:
        revision, service = p.view.revisions.get(task.revision_id), p.view.services.get(task.service_id)
        if revision is None or service is None or task.id in self._waiting:
            return
        p.view.group(service.id)
        if revision.id not in requirements:
            requirements[revision.id] = demand_of(revision, p.view)
        dependency = NodeDependency(
            requirements[revision.id],
            defaults.constraints(service.spec.task_template),
            broad=uses_volumes(service, revision.template)
            or any(r.code in (ADDRESS, ALLOCATION, HOST_PATH) for r in task.reasons),
            opaque=any(r.code not in KNOWN_CODES for r in task.reasons),
        )
        self._unschedulable.add(task.id, dependency)


class _PassLimit(PlacementLimit):
    """Keeps placements within the budget of a pass. The first group is always tried."""

    def __init__(self, tx: Transaction, budget: PassBudget) -> None:
        self._tx = tx
        self._budget = budget
        self._has_searched = False

    def allows_write(self, task: Task) -> bool:
        return (Task, task.id) in self._tx.written or not self._budget.is_full

    def allows_search(self, group: list[Task]) -> bool:
        # New tasks get a second budget, so that they enter the log already assigned.
        budgets = 2 if any(task.id in self._tx.unplaced for task in group) else 1
        if self._has_searched and self._budget.read_cost >= budgets * MAX_COST:
            return False
        self._has_searched = True
        self._budget.charge(SEARCH_COST)
        return True


def _frees_something(old: Task | None, new: Task | None) -> bool:
    """A task that has to stop no longer counts as one of its service; one that has ended holds nothing any more."""
    if old is None or old.status.state.terminal:
        return False
    if new is None or new.status.state.terminal:
        return True
    return old.desired_state <= TaskState.COMPLETE < new.desired_state


class NodeDependency(NamedTuple):
    """``broad``: the task mounts volumes or lacks an address, so it depends on more than the filters."""

    requirements: Requirements
    service_constraints: tuple[str, ...]  # these decide which volume claims a task inherits
    broad: bool
    opaque: bool  # a feature's filter, which may read any field, has rejected a node

    def evaluate(self, node: Node) -> tuple[object, ...]:
        """Ignores usage: a full node must not hide a change that matters once a task ends."""
        if self.opaque:
            return (node,)
        if not (self.broad or takes_tasks(node)):
            return ()
        required, total = self.requirements, node.description
        return (
            static_refusal(required, node),
            required.cpu and total.nano_cpus,
            required.memory and total.memory_bytes,
            required.generic and total.generic,
            required.addressed and node.number,
            self.broad and node_matches(self.service_constraints, node),
        )


class UnschedulableTasks:
    """The ids of tasks that no node accepted.

    Groups pending tasks by what they read of a node, so that a node's change wakes only those it affects.
    """

    def __init__(self) -> None:
        self._groups: dict[NodeDependency, dict[str, None]] = {}
        self._dependencies: dict[str, NodeDependency] = {}

    def add(self, task_id: str, dependency: NodeDependency) -> None:
        self.discard(task_id)
        self._dependencies[task_id] = dependency
        self._groups.setdefault(dependency, {})[task_id] = None

    def discard(self, task_id: str) -> None:
        dependency = self._dependencies.pop(task_id, None)
        if dependency is not None:
            group = self._groups[dependency]
            del group[task_id]
            if not group:
                del self._groups[dependency]

    def find_affected(self, old: Node, new: Node) -> dict[str, None]:
        """The tasks whose placement or pending reasons may differ after this change."""
        only_labels = same_for_tasks(_strip_labels(old), _strip_labels(new))
        affected: dict[str, None] = {}
        for dependency, group in self._groups.items():
            if (dependency.broad and not only_labels) or dependency.evaluate(old) != dependency.evaluate(new):
                affected |= group
        return affected


def _strip_labels(node: Node) -> Node:
    """Remove the labels that only constraints read."""
    labels = {MAINTENANCE_LABEL: node.spec.labels.get(MAINTENANCE_LABEL, "")}
    return replace(node, spec=replace(node.spec, labels=labels))
