"""Moves tasks off a running node: creates a replacement in the same slot, which then takes over (``slot``).

A drain moves all replicated tasks of a node. All replacements are created at once; ``slot`` lets each take over only when enough tasks of its service
are healthy. An impaired node loses only the tasks that ``impairment`` selects, a few at a time.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from swarm_agent.core.control import impairment
from swarm_agent.core.control.controller import Controller, Steps, Wanted
from swarm_agent.core.control.memory import Memory
from swarm_agent.core.control.orchestrator import protection
from swarm_agent.core.control.orchestrator.recovery import carry_recovery
from swarm_agent.core.control.orchestrator.restart import carry_failures, delay, ended_at
from swarm_agent.core.control.orchestrator.slot import is_current, newest
from swarm_agent.core.control.scheduler.start_order import moves_start_first
from swarm_agent.core.control.scheduler.usage import takes_tasks
from swarm_agent.core.control.tasks import aim, at_work, draining, live, make, same_for_tasks
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.store import Change, Store, slot_index_key

MAX_EVACUATIONS = 4  # replacements that start at a time for one impaired node


def _loses_tasks(node: Node | None) -> bool:
    return draining(node) or impairment.is_impaired(node) or impairment.is_expected_back(node)


class DrainController(Controller):
    """Moves tasks off draining and impaired nodes."""

    kind = KeyKind.DRAIN
    watches = (Node,)

    def __init__(self, store: Store, memory: Memory) -> None:
        super().__init__(store, memory)
        self._draining = {node.id: None for node in store.nodes.all() if _loses_tasks(node)}

    def everything(self) -> Iterable[Key]:
        return [Key(KeyKind.DRAIN, node_id) for node_id in self._draining]

    @property
    def heeds_tasks(self) -> bool:
        return bool(self._draining)

    def interests(self, change: Change) -> Iterable[Wanted]:
        old, new = change.old, change.new
        self._draining.pop(change.row.id, None)
        if _loses_tasks(new):
            self._draining[change.row.id] = None
        if new is None or (old is not None and same_for_tasks(old, new)):
            return ()
        if _loses_tasks(new):
            return (Key(KeyKind.DRAIN, new.id),)
        if not takes_tasks(new) or (old is not None and takes_tasks(old)):
            return ()
        # the tasks of impaired nodes may have had nowhere to go
        return [key for key in self.everything() if impairment.is_impaired(self.store.nodes.get(key.id))]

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
            if replaced is not None and _loses_tasks(self.store.nodes.get(replaced.node_id)):
                yield Key(KeyKind.DRAIN, replaced.node_id)
        # while this task existed, another one of its slot on a draining node could not be moved
        if ends:
            for other in self.store.tasks.by("slot", slot_index_key(task.service_id, task.slot_key)):
                if _loses_tasks(self.store.nodes.get(other.node_id)) and at_work(other):
                    yield Key(KeyKind.DRAIN, other.node_id)

    def again(self, subject: Key) -> Iterable[Key]:
        # the rejected writes may have included replacements of their tasks
        if subject.kind == KeyKind.SERVICE:
            return self.everything()
        return super().again(subject)

    def reconcile(self, p: Transaction, key: Key) -> Steps:
        p.view.group(key.id)
        _expire_reboot(p, key)
        yield from evacuate(p, key.id)
        yield from drain(p, key.id)


def _expire_reboot(p: Transaction, key: Key) -> None:
    """Treat a host that has not returned from a reboot as lost, so that its tasks stop waiting for it."""
    node = p.view.nodes.get(key.id)
    if node is None or not impairment.is_expected_back(node):
        return
    if p.now < (due := (node.status.since or p.now) + impairment.REBOOT):
        p.wake(key, due)
    else:
        p.put(replace(node, description=replace(node.description, conditions=(), trouble="")))


def evacuate(p: Transaction, node_id: str) -> Steps:
    """Reassign the unstarted tasks of an impaired node, and move or stop the others when that is due."""
    node, key = p.view.nodes.get(node_id), Key(KeyKind.DRAIN, node_id)
    shutdown = impairment.is_shutting_down(node)
    if not impairment.is_impaired(node) or not (p.usage.up or shutdown):
        return
    rows = [t for t in p.view.tasks.by("node", node_id) if at_work(t)]
    moving = sum(_is_starting_elsewhere(p, task) for task in rows)
    for task in sorted(rows, key=lambda t: (t.slot, t.service_id)):
        service = p.view.services.get(task.service_id)
        if service is None or service.id in p.quarantined or (task.preset and not shutdown):
            continue
        p.view.group(service.id)
        started = task.status.state >= TaskState.STARTING
        stays = task.preset or defaults.is_job(service.spec)
        due = None if stays else impairment.find_move_time(p.view, node, task)
        if shutdown and (due is None or not _is_last_backend(p, task)):
            _reassign(p, service, task)
        elif not started:
            if p.now < (held := impairment.find_hold_time(p.view, node, task, p.now)):
                p.wake(key, held)
            else:
                _reassign(p, service, task)
        elif due is not None and p.now < due:
            p.wake(key, due)
        elif due is not None and not task.ready and _follows_another(p, task):
            _reassign(p, service, task)  # the other one serves meanwhile
        elif due is not None and (shutdown or moving < MAX_EVACUATIONS):
            moving += move(p, service, task, impairment.CAUSE, key)
        yield None


def _is_starting_elsewhere(p: Transaction, task: Task) -> bool:
    """Whether a task's replacement is on its way. One that no node accepts holds up no other."""
    return any(
        t.replaces == task.id and at_work(t) and t.status.state not in (TaskState.PENDING, TaskState.RUNNING)
        for t in p.at(task.service_id, task.slot_key)
    )


def _is_last_backend(p: Transaction, task: Task) -> bool:
    """Whether the service needs this task until a replacement runs."""
    others = list(p.view.tasks.by("service", task.service_id))
    staying = (t for t in others if t.ready and not impairment.is_shutting_down(p.view.nodes.get(t.node_id)))
    return task.ready and bool(p.usage.up) and not any(staying)


def _list_others(p: Transaction, task: Task) -> list[Task]:
    return [t for t in p.at(task.service_id, task.slot_key) if t.id != task.id and at_work(t)]


def _follows_another(p: Transaction, task: Task) -> bool:
    others = _list_others(p, task)
    return bool(others) and newest([task, *others]) is task


def _reassign(p: Transaction, service: Service, task: Task) -> None:
    """Stop a task, and give its place in the slot to a new one. This is no restart."""
    aim(p, task, TaskState.SHUTDOWN)
    others = _list_others(p, task)
    outdated = service.job is not None and task.iteration != service.job.iteration
    if task.preset or service.one_off is not None or outdated or (others and not _follows_another(p, task)):
        return  # nothing follows it, or its successor exists
    make(
        p,
        service,
        task.slot_key,
        ready=task.desired_state == TaskState.READY or not others,
        cause=task.cause if others else impairment.CAUSE,
        start_after=task.start_after,
        attempt=task.attempt,
        failures=carry_failures(task, p.now),
        recovered_at=carry_recovery(p, task),
        replaces=task.replaces if others else "",
        revision_id=_revision(p, service, task),
    )


def drain(p: Transaction, node_id: str) -> Steps:
    """Create a replacement for each task on a draining node that has none."""
    node = p.view.nodes.get(node_id)
    if not draining(node):
        return
    rows = [t for t in p.view.tasks.by("node", node_id) if at_work(t)]
    leaving: list[tuple[Service, Task]] = []
    for task in sorted(rows, key=lambda t: (t.service_id, t.slot)):
        service = p.view.services.get(task.service_id)
        if service is None or task.preset or defaults.is_job(service.spec) or service.id in p.quarantined:
            continue
        if any(hold.delays_drain(p.view, task, node) for hold in p.extensions.task_holds):
            continue
        if not protection.must_stay(p, service, task, Key(KeyKind.DRAIN, node_id)):
            leaving.append((service, task))
    begun = False
    try:
        for service, task in leaving:
            p.view.group(service.id)
            if _rests(p, task):
                _go_on_elsewhere(p, service, task)
            else:
                begun = move(p, service, task, "drain", Key(KeyKind.DRAIN, node_id)) or begun
            yield None
    finally:  # also if the pass stops early, because it still places the replacements
        for _, task in leaving if begun else ():
            p.discount(
                task
            )  # also those whose replacements an earlier pass created, or they would count twice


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
        recovered_at=carry_recovery(p, task),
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
    failures = carry_failures(task, p.now)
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
        ready=cause != impairment.CAUSE and not moves_start_first(service),
        cause=cause,
        revision_id=_revision(p, service, task),
        replaces=task.id,
        failures=failures,
    )
    return True
