"""Reconciles a service as a whole, according to its mode: its slots, their number, updates and history."""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator

from swarm_agent.core.control.allocator import allocate
from swarm_agent.core.control.controller import (
    Controller,
    Later,
    PerServiceController,
    Scanned,
    Steps,
    StepsTo,
    Wanted,
)
from swarm_agent.core.control.memory import Memory
from swarm_agent.core.control.orchestrator import (
    data_hold,
    dependencies,
    global_,
    job_timeout,
    jobs,
    replicated,
    stopping,
    update,
    verdict,
)
from swarm_agent.core.control.orchestrator.monitor_period import is_confirmation
from swarm_agent.core.control.orchestrator.slot import is_current, reconcile_tasks
from swarm_agent.core.control.orchestrator.slot_index import PORTION, SlotIndex, survey
from swarm_agent.core.control.orchestrator.task_reaper import forget_removed, reap_revisions, reap_slot
from swarm_agent.core.control.orchestrator.update import going
from swarm_agent.core.control.service_changes import get_change, open_change
from swarm_agent.core.control.tasks import aim, at_work, live, make, moved_on, same_for_tasks, shifted
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Cluster, Node, Service, Task
from swarm_agent.core.store import Change, Store, slot_index_key

MAX_OPEN = 100  # slots reconciled together with their service; the others are queued one by one
LARGE = 1000  # tasks; a larger service is reconciled less often while it is being updated
# interval between these reconciliations, nanoseconds per task: they take at most a tenth of the leader's time
SPACING = 10_000
SMALL = 100  # tasks; the change of a larger service is judged less often, outside an update
VERDICT_SPACING = 500_000  # likewise
VERDICT_COST = 20  # of judging one task, in the budget of a pass
VERDICT_DELAY = defaults.SECOND // 4  # after a task's change, so that a single verdict covers many


class ServiceController(PerServiceController):
    """Reconciles services as a whole."""

    kind = KeyKind.SERVICE
    watches = (Service, Cluster)

    def everything(self) -> Iterator[Wanted]:
        for service in self.store.services.all():
            yield Key(KeyKind.SERVICE, service.id)
        for service_id in self.store.tasks.keys("service"):
            if self.store.services.get(service_id) is None:
                yield Key(KeyKind.SERVICE, service_id)

    def interests(self, change: Change) -> Iterable[Wanted]:
        if isinstance(change.row, Service):
            return (Key(KeyKind.SERVICE, change.row.id),)
        if _keeps_less(change):
            return [Key(KeyKind.SERVICE, service.id) for service in self.store.services.all()]
        return ()

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:
        if service is None or change.new is None:
            return (Key(KeyKind.SERVICE, change.row.service_id),)
        key = Key(KeyKind.SERVICE, service.id)
        has_ended = change.new.status.state.terminal  # only that lets another task of a job start
        if not (has_ended if defaults.is_job(service.spec) else going(service)):
            delay = 0 if is_confirmation(change) else VERDICT_DELAY
            return (Later(key, self.store.now + delay),) if _is_pending(service) else ()
        tasks = self.store.tasks.count("service", service.id)
        return (key if tasks <= LARGE else Later(key, self.store.now + tasks * SPACING, unless_due=True),)

    def reconcile(self, tx: Transaction, key: Key) -> Steps:
        tx.view.group(key.id)
        yield from reconcile_service(tx, key.id)
        allocate(tx, key.id)
        reap_revisions(tx, key.id)


class SlotController(Controller):
    """Reconciles single slots."""

    kind = KeyKind.SLOT
    watches = (Node, Service)

    def __init__(self, store: Store, memory: Memory) -> None:
        super().__init__(store, memory)
        self._everywhere: dict[str, None] = {}  # ids of services with a global mode
        # service id -> keys that wait until more of its tasks run
        self._for_health: defaultdict[str, dict[Key, None]] = defaultdict(dict)
        self._nodes_changed = True  # since the last pass began, whose decisions may not be committed yet
        for service in store.services.all():
            self._note(service.id, service)

    def _note(self, service_id: str, service: Service | None) -> None:
        self._everywhere.pop(service_id, None)
        if service is not None and defaults.is_global(service.spec):
            self._everywhere[service_id] = None

    def everything(self) -> Iterable[Wanted]:
        return ()  # the services queue those that need it

    def interests(self, change: Change) -> Iterable[Wanted]:
        if isinstance(change.row, Service):
            self._note(change.row.id, change.new)
            return ()
        return self._of_node(change)

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:
        if service is None:
            return ()
        task: Task = change.row
        wanted: list[Wanted] = []
        if not self._goes_on_alone(change.old, change.new):
            wanted.append(Key(KeyKind.SLOT, task.service_id, task.slot_key))
        if task.service_id in self._for_health and (shifted(change) or is_confirmation(change)):
            wanted += self._for_health.pop(task.service_id)
        return wanted

    def _goes_on_alone(self, old: Task | None, new: Task | None) -> bool:
        """Return whether a slot needs no decision: its only task stays where it is, or was just placed.

        Changes of the node are handled separately.
        """
        if (
            new is None
            or new.status.state > TaskState.RUNNING
            or new.desired_state == TaskState.READY
            or not live(new)
            or not new.node_id
            or new.preset
        ):
            return False
        if old is None or not old.node_id:
            if self._nodes_changed:  # the node may have changed since the decision
                return False
        elif old.node_id != new.node_id:
            return False
        if old is not None and old.desired_state != new.desired_state:
            return False
        return self.store.tasks.count("slot", slot_index_key(new.service_id, new.slot)) == 1

    def _of_node(self, change: Change) -> Iterator[Wanted]:
        if change.old is not None and change.new is not None and same_for_tasks(change.old, change.new):
            return
        self._nodes_changed = True
        node_id = change.row.id
        for service_id in self._everywhere:
            self.memory.look_again(service_id, node_id)
            yield Key(KeyKind.SLOT, service_id, node_id)
        for task in self.store.tasks.by("node", node_id):
            self.memory.look_again(task.service_id, task.slot_key)
            yield Key(KeyKind.SLOT, task.service_id, task.slot_key)

    def subject(self, key: Key) -> Key:
        return Key(KeyKind.SERVICE, key.id)

    def reconcile(self, tx: Transaction, key: Key) -> None:
        tx.view.group(key.id)
        reconcile_slot(tx, key.id, key.slot_key)

    def begin(self) -> None:
        self._nodes_changed = False

    def finish(self, tx: Transaction) -> None:
        for key in tx.for_health:
            self._for_health[key.id][key] = None


class PreparedTaskController(PerServiceController):
    """Checks the tasks that wait to start or to take over, because they may wait for another service."""

    kind = KeyKind.PREPARED
    watches = (Service,)

    def __init__(self, store: Store, memory: Memory) -> None:
        super().__init__(store, memory)
        self._left: dict[str, Iterator[str]] = {}  # service id -> ids of tasks that are still to be checked
        self._since: dict[str, int] = {}  # service id -> store index at which the present check was requested
        # name of a service -> ids of services that depend on it
        self._dependents: defaultdict[str, set[str]] = defaultdict(set)
        for service in store.services.all():
            self._note(None, service)

    def _note(self, old: Service | None, new: Service | None) -> None:
        if old is not None:
            for wanted in options(old.spec.labels).depends_on:
                self._dependents[wanted.service.lower()].discard(old.id)
        if new is not None:
            for wanted in options(new.spec.labels).depends_on:
                self._dependents[wanted.service.lower()].add(new.id)

    def everything(self) -> Iterable[Wanted]:
        return [self._anew(service.id) for service in self.store.services.all()]

    def _anew(self, service_id: str) -> Key:
        """Check all tasks of a service, from the beginning."""
        self._left.pop(service_id, None)
        self._since[service_id] = self.store.index
        return Key(KeyKind.PREPARED, service_id)

    @property
    def heeds_tasks(self) -> bool:
        return bool(self._dependents)

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:
        if service is None or not moved_on(change):
            return ()
        return self._dependents_of(service)

    def interests(self, change: Change) -> Iterator[Wanted]:
        self._note(change.old, change.new)
        if _asks_anew(change):
            yield self._anew(change.row.id)
        old, new = change.old, change.new
        if old is None or new is None or _get_awaited_state(old) != _get_awaited_state(new):
            yield from self._dependents_of(change.row)

    def _dependents_of(self, service: Service) -> list[Key]:
        name = (service.spec.name or "").lower()
        stack = service.spec.labels.get(STACK_LABEL, "").lower()
        short = name.removeprefix(f"{stack}_") if stack else name
        found = self._dependents.get(name, set()) | self._dependents.get(short, set())
        judged = filter(_is_pending, filter(None, map(self.store.services.get, sorted(found))))
        return [*map(self._anew, sorted(found)), *(Key(KeyKind.SERVICE, s.id) for s in judged)]

    def again(self, subject: Key) -> Iterable[Key]:
        return (self._anew(subject.id),) if subject.kind == KeyKind.SERVICE else ()

    def reconcile(self, tx: Transaction, key: Key) -> Steps:
        tx.view.group(key.id)
        if key.id not in self._left:
            self._left[key.id] = iter(self.store.tasks.ids("service", key.id))
        while task_ids := list(itertools.islice(self._left[key.id], PORTION)):
            _queue_prepared(tx, key.id, task_ids, self._since[key.id])
            yield Scanned(4 * len(task_ids))
        del self._left[key.id], self._since[key.id]


def _get_awaited_state(service: Service) -> tuple[object, ...]:
    """Return what a dependent's conditions read of a service, apart from its tasks."""
    return service.revision_id, service.job, defaults.has_no_replicas(service.spec)


def _keeps_less(change: Change) -> bool:
    """Whether the history limit has changed."""
    old, new = change.old, change.new
    return (
        old is not None
        and new is not None
        and defaults.history_limit(old.spec) != defaults.history_limit(new.spec)
    )


def _asks_anew(change: Change) -> bool:
    """Whether a changed service may affect its waiting tasks."""
    old, new = change.old, change.new
    if old is None or new is None:
        return new is None
    return bool(
        old.revision_id != new.revision_id
        or (old.retried_at, old.started_at) != (new.retried_at, new.started_at)
        or old.spec.labels != new.spec.labels
        or old.spec.update_config != new.spec.update_config
        or data_hold.is_held(old) != data_hold.is_held(new)
        or (going(old) and not going(new))  # tasks that the update would have replaced must start after all
    )


def reconcile_service(tx: Transaction, service_id: str) -> Steps:
    """Open the record of a service's change if it has none, move its tasks towards its spec, and judge it."""
    stored = tx.view.services.get(service_id)
    if stored is None:
        for task in tx.view.tasks.by("service", service_id):
            forget_removed(tx, aim(tx, task, TaskState.REMOVE))
            yield None
        return
    if (service := open_change(stored, stored, tx.now)) is not stored:
        tx.put(service)
    if service.stopped_at:
        yield from stopping.reconcile(tx, service)
    elif defaults.is_job(service.spec):
        yield from jobs.reconcile(tx, service)
    else:
        yield from _reconcile_running(tx, service)
    _judge_change(tx, service_id)


def _is_pending(service: Service) -> bool:
    return service.change is None or service.change.is_pending


def _judge_change(tx: Transaction, service_id: str) -> None:
    """Judge a pending change, unless an update has done so. This reads all tasks, so it is spaced out."""
    service = tx.view.services.get(service_id)
    if service is None or service.change is None or going(service):
        return
    if get_change(service) is not service.change or not service.change.is_pending:
        return  # a run that the schedule has just begun gets its record in the next pass
    tasks = tx.view.tasks.base.count("service", service_id)
    if not tasks and service.revision_id in tx.unplaced_revisions:  # its first tasks have no node yet
        tx.wake_by(Key(KeyKind.SERVICE, service_id), tx.now + VERDICT_DELAY)
        return
    if tasks > SMALL:
        if tx.now < (due := tx.memory.verdict_times.get(service_id, 0)):
            tx.wake_by(Key(KeyKind.SERVICE, service_id), due)
            return
        tx.memory.verdict_times[service_id] = tx.now + tasks * VERDICT_SPACING
    tx.view.meter.rows_read += tasks * VERDICT_COST
    verdict.store(tx, service, verdict.judge(tx.view, service, service.change, tx.now))


def _reconcile_running(tx: Transaction, stored: Service) -> Steps:
    """Repair the existing slots, scale, update, and delete old history, in this order."""
    stored = update.resume(tx, stored)
    stored = data_hold.review(tx, stored)
    # While a new revision is held back, the service is reconciled with the revision that still serves.
    service = dependencies.apply_fallback(tx, stored)
    index = yield from survey(tx, service)
    queued = yield from _repair_slots(tx, service, index)

    if defaults.is_global(service.spec):
        writes_before = tx.puts
        yield from global_.reconcile(tx, service, index.present)
        if tx.puts != writes_before:
            index = yield from survey(tx, service)
    else:
        yield from replicated.scale(tx, service, index)

    updated: list[int | str] = []
    if service is not stored:
        update.await_jobs(tx, stored)
    elif going(service) and dependencies.describe_failure(tx.view, service):  # no revision has run yet
        update.await_jobs(tx, service)
    else:
        updated = yield from update.advance(tx, service, index)

    skipped = index.waiting.union(queued)  # waiting slots have no history to delete
    for slot_key in dict.fromkeys([*sorted(index.open.keys() - skipped), *updated]):
        reap_slot(tx, service, tx.at(service.id, slot_key))
    yield from job_timeout.stop_overdue_tasks(tx, stored)


def _repair_slots(tx: Transaction, service: Service, index: SlotIndex) -> StepsTo[list[int | str]]:
    """Reconcile the first slots that need a decision. Queue the others one by one, and return their keys."""
    slot_keys = sorted(index.open.keys() - index.waiting)
    first, queued = slot_keys[:MAX_OPEN], slot_keys[MAX_OPEN:]
    for slot_key in first:
        reconcile_tasks(tx, service, slot_key)
        yield None
    for slot_key in queued:
        tx.more(Key(KeyKind.SLOT, service.id, slot_key))
    index.look_again(tx, service, first)
    return queued


def _queue_prepared(tx: Transaction, service_id: str, task_ids: list[str], since: int) -> None:
    """Queue each slot in which one of these tasks waits to start or to take over, as no other event may.

    A slot whose tasks have changed after the store's index ``since`` was already queued for that change.
    """
    service = tx.view.services.get(service_id)
    is_held = service is not None and dependencies.apply_fallback(tx, service) is not service
    for task in map(tx.view.tasks.get, task_ids):
        if task is None or not live(task) or task.version > since:
            continue
        if task.desired_state == TaskState.READY:
            # a task that already shows this reason needs nothing
            waits = dependencies.waits(tx, service, task) if service is not None else ""
            is_due = is_held or not (waits and any(reason.text == waits for reason in task.reasons))
        else:
            live_tasks = [other for other in tx.at(service_id, task.slot_key) if live(other)]
            is_due = len(live_tasks) > 1 and all(other.version <= since for other in live_tasks)
        if is_due:
            tx.more(Key(KeyKind.SLOT, service_id, task.slot_key))


def reconcile_slot(tx: Transaction, service_id: str, slot_key: int | str) -> None:
    """Reconcile one slot after a change of its tasks or node. An update queues the service separately."""
    stored = tx.view.services.get(service_id)
    tasks = tx.at(service_id, slot_key)
    if stored is None:
        for task in tasks:
            forget_removed(tx, aim(tx, task, TaskState.REMOVE))
        return
    if stored.stopped_at:
        stopping.reconcile_slot(tx, stored, slot_key)
        return
    service = dependencies.apply_fallback(tx, stored)
    if service is not stored:
        _withdraw(tx, service, slot_key)
        tasks = tx.at(service_id, slot_key)
    after = reconcile_tasks(tx, service, slot_key, tasks)
    if isinstance(slot_key, str) and not jobs.waits_for_its_time(service):
        global_.fill(tx, service, slot_key)
        if any(live(t) and not is_current(tx, service, t) for t in tasks):
            # the update skipped it while its node took no new tasks
            tx.more(Key(KeyKind.SERVICE, service_id))
        after = tx.at(service_id, slot_key)
    if options(service.spec.labels).job_timeout and service.spec.mode.replicated_job is None:
        tx.more(Key(KeyKind.SERVICE, service_id))  # a new task may need its own timer
    reap_slot(tx, service, after)


def _withdraw(tx: Transaction, serving: Service, slot_key: int | str) -> None:
    """Replace a slot's only task with one of the serving revision, if its own revision is held back."""
    tasks = [task for task in tx.at(serving.id, slot_key) if at_work(task)]
    if (
        len(tasks) == 1
        and tasks[0].desired_state == TaskState.READY
        and not is_current(tx, serving, tasks[0])
    ):
        aim(tx, tasks[0], TaskState.SHUTDOWN)
        make(tx, serving, slot_key, ready=True, cause="restart", start_after=tasks[0].start_after)
