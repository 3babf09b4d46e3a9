"""Moves tasks off a running node: creates a replacement in the same slot, which then takes over (``slot``).

A drain moves all replicated tasks of a node. All replacements are created at once; ``slot`` lets each take over only when enough tasks of its service
are healthy.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from swarm_agent.control.controller import Controller, Wanted
from swarm_agent.control.memory import Memory
from swarm_agent.control.orchestrator.restart import delay, ended_at, ran_long
from swarm_agent.control.orchestrator.slot import is_current, moves_start_first
from swarm_agent.control.tasks import aim, at_work, draining, live, make, same_for_tasks
from swarm_agent.control.transaction import Key, KeyKind, Transaction
from swarm_agent.control.volumes.managed import moves_with_data
from swarm_agent.objects import defaults
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.records import Node, Service, Task
from swarm_agent.store import Change, Store, slot_index_key


class DrainController(Controller):
    """Moves tasks off draining nodes."""

    kind = KeyKind.DRAIN
    watches = (Node,)

    def __init__(self, store: Store, memory: Memory) -> None:
        super().__init__(store, memory)
        self._draining = {node.id: None for node in store.nodes.all() if draining(node)}

    def everything(self) -> Iterable[Key]:
        return [Key(KeyKind.DRAIN, node_id) for node_id in self._draining]

    @property
    def heeds_tasks(self) -> bool:
        return bool(self._draining)

    def interests(self, change: Change) -> Iterable[Wanted]:
        old, new = change.old, change.new
        self._draining.pop(change.row.id, None)
        if draining(new):
            self._draining[change.row.id] = None
        if new is not None and draining(new) and (old is None or not same_for_tasks(old, new)):
            return (Key(KeyKind.DRAIN, new.id),)
        return ()

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:  # noqa: ARG002 - its interface
        ends = (
            change.old is not None
            and at_work(change.old)
            and not (change.new is not None and at_work(change.new))
        )
        return self._beside(change.row, ends) if ends or change.row.replaces else ()

    def _beside(self, task: Task, ends: bool) -> Iterator[Wanted]:
        if task.replaces:
            replaced = self.store.tasks.get(task.replaces)
            if replaced is not None and draining(self.store.nodes.get(replaced.node_id)):
                yield Key(KeyKind.DRAIN, replaced.node_id)
        # while this task existed, another one of its slot on a draining node could not be moved
        if ends:
            for other in self.store.tasks.by("slot", slot_index_key(task.service_id, task.slot_key)):
                if draining(self.store.nodes.get(other.node_id)) and at_work(other):
                    yield Key(KeyKind.DRAIN, other.node_id)

    def again(self, subject: Key) -> Iterable[Key]:
        # the rejected writes may have included replacements of their tasks
        if subject.kind == KeyKind.SERVICE:
            return self.everything()
        return super().again(subject)

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(key.id)
        drain(p, key.id)


def drain(p: Transaction, node_id: str) -> None:
    """Create a replacement for each task on a draining node that has none."""
    node = p.view.nodes.get(node_id)
    if not draining(node):
        return
    rows = [t for t in p.view.tasks.by("node", node_id) if at_work(t)]
    p.charge(len(rows))
    leaving: list[Task] = []
    begun = False
    for task in sorted(rows, key=lambda t: (t.service_id, t.slot)):
        service = p.view.services.get(task.service_id)
        if service is None or task.preset or defaults.is_job(service.spec) or service.id in p.quarantined:
            continue
        if moves_with_data(p.view, task, node):
            continue
        leaving.append(task)
        if p.full:
            p.more(Key(KeyKind.DRAIN, node_id))
            break
        p.view.group(service.id)
        if _rests(p, task):
            _go_on_elsewhere(p, service, task)
        else:
            begun = move(p, service, task, "drain", Key(KeyKind.DRAIN, node_id)) or begun
    for task in leaving if begun else ():
        p.discount(task)  # also those whose replacements an earlier pass created, or they would count twice


def _rests(p: Transaction, task: Task) -> bool:
    """Whether a task waits for its restart delay, and no other task of its slot is running."""
    others = (t for t in p.at(task.service_id, task.slot_key) if t.id != task.id)
    return (
        task.desired_state == TaskState.READY
        and p.now < task.start_after
        and not task.replaces
        and not any(at_work(t) for t in others)
    )


def _go_on_elsewhere(p: Transaction, service: Service, task: Task) -> None:
    """Create a waiting task again for another node, with the same restart delay and failure count."""
    aim(p, task, TaskState.SHUTDOWN)
    make(
        p,
        service,
        task.slot_key,
        ready=True,
        cause="drain",
        start_after=task.start_after,
        attempt=task.attempt,
        failures=task.failures,
        revision_id=_revision(p, service, task),
    )


def _revision(p: Transaction, service: Service, task: Task) -> str:
    """The revision of a replacement: that of the task, or the current one if the two differ only in placement. (Without a node, a task of the old
    revision would count as stale and be ended at once.)"""
    return service.revision_id if is_current(p, service, task) else task.revision_id


def move(p: Transaction, service: Service, task: Task, cause: str, key: Key) -> bool:
    """Create a replacement for ``task``. Returns False if there is already one, or if it must wait after a failure; ``key`` is then reconciled again
    when it is due."""
    tasks = p.at(service.id, task.slot_key)
    if any(live(t) and t.id != task.id and not t.status.state.terminal for t in tasks):
        return False
    failed = [t for t in tasks if t.replaces == task.id and t.status.state.terminal]
    failures = 0 if ran_long(task, p.now) else task.failures
    if failed:
        last = max(failed, key=ended_at)
        failures = last.failures + 1
        rested = ended_at(last) + delay(service, task.slot_key, failures)
        if p.now < rested:
            p.wake(key, rested)
            return False
    make(
        p,
        service,
        task.slot_key,
        ready=not moves_start_first(service),
        cause=cause,
        revision_id=_revision(p, service, task),
        replaces=task.id,
        failures=failures,
    )
    return True
