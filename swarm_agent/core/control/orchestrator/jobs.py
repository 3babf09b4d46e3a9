"""Jobs: tasks that run to completion, a total number with limited concurrency or one per node; and schedules.

Each run has an iteration number. An update, a due time of the job's schedule or a manual start begins a new run. Tasks of other iterations are
history. A run starts no task while one of an earlier run is left to finish (``protection``).
"""

from __future__ import annotations

import msgspec

from swarm_agent.core.control.controller import Scanned, Steps
from swarm_agent.core.control.orchestrator import abandonment, dependencies, global_, job_timeout, protection
from swarm_agent.core.control.orchestrator.slot import given_up, is_being_stopped, reconcile_tasks
from swarm_agent.core.control.orchestrator.slot_index import AGAIN, KEPT
from swarm_agent.core.control.orchestrator.task_reaper import forget_removed, history_limit, reap_slot
from swarm_agent.core.control.tasks import aim, at_work, invalid_node, live, make
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import JobStatus, Service, Task
from swarm_agent.core.objects.timetable import Timetable
from swarm_agent.core.store import rehearsal

CHECK_INTERVAL = 10 * SECOND
MAX_MISSED = 6


class Run:
    """The state of the slots in a job's current run. Kept in ``Memory.slots``, so that only changed slots have to be examined again."""

    __slots__ = ("begun", "busy", "changed", "complete", "earlier", "lost", "open_from", "stamp", "timed_out")

    def __init__(self, stamp: object, slot_keys: set[int | str]) -> None:
        self.stamp = stamp  # everything besides tasks and nodes that the state depends on
        self.changed = slot_keys  # keys of the slots to examine
        self.complete: set[int | str] = set()
        self.busy: set[int | str] = set()
        self.lost: set[int | str] = set()  # failed, and not restarted any more
        self.earlier: set[int | str] = set()  # a task of an earlier run is left to finish
        self.begun = False  # whether any slot has had a task
        self.timed_out: set[int | str] = set()
        self.open_from = 0  # all slots below are complete, busy or lost

    def outdated(self, part: int) -> bool:  # noqa: ARG002 - the signature of KeptSlots
        """Never: this keeps no rows in memory."""
        return False

    def note(self, service: Service, slot_key: int | str, tasks: list[Task]) -> None:
        """Update the state of a slot. ``tasks``: those of this run."""
        for kept in (self.complete, self.busy, self.lost, self.timed_out):
            kept.discard(slot_key)
        if not isinstance(slot_key, int) or slot_key >= defaults.job(service.spec).total:
            return
        self.begun = self.begun or bool(tasks)
        if any(t.status.state == TaskState.COMPLETE for t in tasks):
            self.complete.add(slot_key)
        elif any(map(job_timeout.has_timed_out, tasks)):
            self.timed_out.add(slot_key)
        elif any(live(t) for t in tasks):
            self.busy.add(slot_key)
        elif tasks and given_up(service, tasks):
            self.lost.add(slot_key)
        else:
            self.open_from = min(self.open_from, slot_key)


def reconcile(p: Transaction, service: Service) -> Steps:
    """Start a run that is due, end the tasks of older runs, and create the tasks that the current run still needs."""
    if service.one_off is not None:
        reconcile_tasks(p, service, 0)
        expire(p, service)
        return
    service = _by_the_clock(p, service)
    run = _look(p, service)
    is_kept = service.id in p.memory.slots
    for slot_key in sorted(run.changed):
        run.changed.discard(slot_key)
        run.note(service, slot_key, _reconcile_slot(p, service, slot_key, run))
        yield Scanned(2 * AGAIN) if is_kept else None
    if run.earlier:  # such a task may also be given up without ending, as on a lost node
        p.wake_by(Key(KeyKind.SERVICE, service.id), p.now + protection.POLL)
    if run.earlier or waits_for_its_time(service):
        return
    if defaults.is_global(service.spec):
        yield from global_.reconcile(p, service)
    elif not run.timed_out:
        yield from _fill(p, service, run)
    yield from job_timeout.stop_overdue(p, service)


def _look(p: Transaction, service: Service) -> Run:
    """The cached state of the current run, including the slots that have changed since; new if there is none."""
    iteration = service.job.iteration if service.job is not None else 0
    stamp = (
        iteration,
        service.revision_id,
        service.spec_version,
        history_limit(p, service),
        abandonment.is_abandoned(service),
    )
    known = p.memory.slots.get(service.id)
    if isinstance(known, Run) and known.stamp == stamp:
        return known
    rows = list(p.view.tasks.by("service", service.id))
    run = Run(stamp, {t.slot_key for t in rows})
    p.memory.slots.pop(service.id, None)
    if len(run.changed) >= KEPT:
        p.memory.slots[service.id] = run
    return run


def _reconcile_slot(p: Transaction, service: Service, slot_key: int | str, run: Run) -> list[Task]:
    """Reconcile one slot; returns its tasks of the current run, except those that are being removed."""
    tasks = p.at(service.id, slot_key)
    iteration = service.job.iteration if service.job is not None else 0
    before = p.puts
    run.earlier.discard(slot_key)
    for task in tasks:
        if task.desired_state == TaskState.REMOVE:
            forget_removed(p, task)
        elif task.iteration != iteration and at_work(task):
            if protection.must_wait(p, service, task, Key(KeyKind.SLOT, service.id, slot_key)):
                run.earlier.add(slot_key)
            else:
                forget_removed(p, aim(p, task, TaskState.REMOVE))
    _await_interrupted(p, service, slot_key, run)
    mine = [t for t in tasks if t.iteration == iteration and t.desired_state != TaskState.REMOVE]
    for task in mine if any(t.status.state == TaskState.COMPLETE for t in mine) else ():
        if at_work(task):
            aim(p, task, TaskState.SHUTDOWN)  # it replaced a task that was thought lost, but has completed
    if any(_to_decide(p, t) or abandonment.must_withdraw(service, t) for t in mine):
        reconcile_tasks(p, service, slot_key)
    if p.puts != before:
        tasks = p.at(service.id, slot_key)
    if 0 <= history_limit(p, service) < len(tasks):
        reap_slot(p, service, tasks)
        tasks = p.at(service.id, slot_key)
    return [t for t in tasks if t.iteration == iteration and t.desired_state != TaskState.REMOVE]


def _await_interrupted(p: Transaction, service: Service, slot_key: int | str, run: Run) -> None:
    """Have a run wait until an interrupted one has stopped, so that two migrations do not overlap."""
    iteration = service.job.iteration if service.job is not None else 0
    may_be_migration = iteration and dependencies.is_declared_once(service.spec)
    tasks = p.at(service.id, slot_key) if may_be_migration else ()
    if any(task.iteration != iteration and is_being_stopped(p, task) for task in tasks):
        run.earlier.add(slot_key)
        run.changed.add(slot_key)  # the wait has a deadline


def waits_for_its_time(service: Service) -> bool:
    """Whether a scheduled job has not had its first run yet."""
    return options(service.spec.labels).schedule is not None and not (service.job and service.job.iteration)


def finished(service: Service, tasks: list[Task]) -> bool:
    """Whether the current run is over. ``tasks``: all tasks of the service."""
    iteration = service.job.iteration if service.job is not None else 0
    mine = [t for t in tasks if t.iteration == iteration]
    if any((live(t) and t.status.state != TaskState.COMPLETE) or job_timeout.is_stopping(t) for t in mine):
        return False
    if defaults.is_global(service.spec) or any(map(job_timeout.has_timed_out, mine)):
        return True
    total = defaults.job(service.spec).total
    return len({t.slot for t in mine if t.slot < total}) >= total


def again(service: Service, now: int) -> Service:
    """The service with a new run started."""
    job = service.job or JobStatus()
    begun = msgspec.structs.replace(job, iteration=job.iteration + 1, last_execution=now, is_abandoned=False)
    return msgspec.structs.replace(service, job=begun)


def _to_decide(p: Transaction, task: Task) -> bool:
    if not live(task) or task.status.state == TaskState.COMPLETE:
        return job_timeout.is_stopping(task)
    if task.status.state.terminal or task.desired_state == TaskState.READY:
        return True
    return bool(task.node_id and invalid_node(p.view.nodes.get(task.node_id)))


def _fill(p: Transaction, service: Service, run: Run) -> Steps:
    """Create as many tasks as may run at once, in the lowest slots that are neither complete, busy nor lost."""
    wanted = defaults.job(service.spec)
    complete, busy, lost = run.complete, run.busy, run.lost
    room = min(wanted.max_concurrent - len(busy), wanted.total - len(complete) - len(busy) - len(lost))
    cause = "run" if run.begun else "create"
    while room > 0 and run.open_from < wanted.total:
        slot = run.open_from
        if slot not in complete and slot not in busy and slot not in lost:
            make(p, service, slot, cause=cause)
            busy.add(slot)
            room -= 1
            yield None
        run.open_from += 1


# --- the schedule ------------------------------------------------------------------------------------------------------
def _by_the_clock(p: Transaction, service: Service) -> Service:
    """Start a run that is due. If several were missed, because there was no leader, only one is made up for."""
    schedule = options(service.spec.labels).schedule
    if schedule is None or schedule.manual or rehearsal.is_active(p.view):
        return service
    job = service.job or JobStatus()
    table = Timetable.parse(schedule.cron, schedule.timezone)
    due = table.after(job.due or service.created_at or p.now)
    if due > p.now:
        p.wake(Key(KeyKind.SERVICE, service.id), due)
        return service
    due = table.latest(job.due or service.created_at or p.now, p.now)
    p.wake(Key(KeyKind.SERVICE, service.id), table.after(p.now))
    job = msgspec.structs.replace(job, due=due)
    tasks = list(p.view.tasks.by("service", service.id))
    if schedule.overlap == "forbid" and job.iteration and not finished(service, tasks):
        changed = msgspec.structs.replace(service, job=msgspec.structs.replace(job, skipped=job.skipped + 1))
    else:
        changed = again(msgspec.structs.replace(service, job=job), p.now)
    p.put(changed)
    return changed


def expire(tx: Transaction, service: Service) -> None:
    """Removes the job of a one-off task when its client has stopped renewing it.

    Like heartbeats, renewals are not stored, so each new leader grants the whole period again. The period is
    counted in checks, so that a jump of the clock ends no command.
    """
    missed, due = tx.memory.unrenewed.get(service.id, (0, tx.now + CHECK_INTERVAL))
    if tx.now >= due:
        missed, due = missed + 1, tx.now + CHECK_INTERVAL
    tx.memory.unrenewed[service.id] = (missed, due)
    if missed >= MAX_MISSED:
        tx.delete(service)
    else:
        tx.wake(Key(KeyKind.SERVICE, service.id), due)
