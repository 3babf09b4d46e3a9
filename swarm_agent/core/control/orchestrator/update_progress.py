"""The progress of an update: what has happened in the slots that got a new task. ``update`` takes the decisions."""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.control.orchestrator.restart import ended_at
from swarm_agent.core.control.orchestrator.slot import newest
from swarm_agent.core.control.orchestrator.slot_index import SlotIndex
from swarm_agent.core.control.orchestrator.update_budget import extend_for_upgrade, get_listen_deadline
from swarm_agent.core.control.scheduler.start_order import choose_settings
from swarm_agent.core.control.tasks import is_ended_by_node, live
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task

PAUSED = ("paused", "rollback_paused")


def _get_earliest(*times: int) -> int:
    return min(filter(None, times), default=0)


def _adjust_deadline(p: Transaction, service: Service, task: Task, progress_deadline: int) -> int:
    deadline = _get_earliest(progress_deadline, get_listen_deadline(service, task))
    deadline = extend_for_upgrade(p.view, service, task, deadline, p.now)
    for rule in p.extensions.update_rules:
        deadline = rule.adjust_deadline(p, service, task, deadline)
    return deadline


class Rules:
    """The parameters of an update."""

    __slots__ = ("back", "config", "deadline", "since")

    @property
    def given(self) -> tuple[object, ...]:
        """Identifies the rules; progress that was computed under other rules is invalid."""
        return (self.since, self.config, self.deadline)

    def __init__(self, service: Service, now: int) -> None:
        status = service.update_status
        self.back = status is not None and status.state.startswith("rollback")
        self.config = choose_settings(service, back=self.back)
        self.deadline = options(service.spec.labels).progress_deadline
        # the start of a completed update counts, too, so that slots which it gave up are not tried again
        self.since = status.started_at if status is not None and status.state not in PAUSED else now


class SlotProgress:
    """The progress of one slot in the current update."""

    __slots__ = (
        "awaited", "dirty", "failed", "fresh", "kept", "number", "old", "reached_at", "stalled_at", "unsteady",
    )  # fmt: skip

    def __init__(self, number: int | str, tasks: list[Task], seen: SlotIndex, rules: Rules, now: int) -> None:
        self.number = number
        current = [t for t in tasks if seen.is_current(t)]
        self.fresh = [  # created by this update; tasks that the leader stopped itself do not matter
            t for t in current if _made_since(t, rules.since) and (live(t) or ended_by_itself(t))
        ]
        self.kept = [t for t in current if live(t)]  # current tasks of any update, which need not be replaced
        self.old = [t for t in tasks if live(t) and t not in current]
        self.reached_at = min(
            (
                t.status.started_at or t.status.finished_at
                for t in self.fresh
                if t.status.state >= TaskState.RUNNING
                and (t.status.started_at or t.status.cause != Cause.NODE_FAULT)
            ),
            default=0,
        )
        self.failed = _failed(self.fresh, rules.config.monitor)
        self.stalled_at = 0  # when the new task counts as failed if it does not run, nanoseconds; 0: never
        if self.fresh and not self.reached_at and rules.deadline:
            self.stalled_at = min((t.created_at or now) for t in self.fresh) + rules.deadline
        last = newest(self.fresh) if self.fresh else None
        if last is not None and len(self.fresh) > 1 and _is_taking_over(last):
            self.reached_at = 0  # an earlier attempt failed, but only this one stops the old task
            self.stalled_at = (last.updated_at or now) + rules.deadline if rules.deadline else 0
        # the new task is in a crash loop and waits for its restart
        self.unsteady = (
            last is not None and live(last) and last.status.state != TaskState.RUNNING and last.failures > 0
        )

        # a task of an earlier update that is about to run
        self.awaited = next((t for t in self.kept if _on_its_way(t)), None) if not self.fresh else None

        # whether the slot still needs a new task
        self.dirty = not (self.fresh or self.kept) and (bool(self.old) or not any(live(t) for t in tasks))

    def failure(self, now: int) -> Task | None:
        """The task that makes the slot count as failed: it ended, or exceeded the progress deadline."""
        return self.failed or (self.fresh[0] if 0 < self.stalled_at <= now else None)


class UnplacedSlots(NamedTuple):
    """The slots whose new task has no node, as classified by ``update_placement``."""

    failed: dict[int | str, Task]  # no node will accept the task
    waiting: set[int | str]  # a node may accept it soon
    ignored: set[int | str]  # the slot lacks a node regardless of the update


def find_stop_time(p: Transaction, new: Task) -> int:
    """Return when the old tasks of a slot have stopped, or must have; 0 if none was asked to.

    The progress deadline counts from then, because a stop grace period may exceed it.
    """
    times = [0]
    for old in p.at(new.service_id, new.slot_key):
        revision = p.usage.revision(old)
        if live(old) or not old.status.started_at or old.revision_id == new.revision_id or revision is None:
            continue
        grace = defaults.stop_grace(defaults.container(revision.template))
        times.append(ended_at(old) if old.status.state.terminal else p.changed_at(old) + grace)
    return max(times)


def _is_taking_over(task: Task) -> bool:
    return task.cause == "update" and live(task) and task.status.state < TaskState.RUNNING


def _made_since(task: Task, since: int) -> bool:
    return not task.created_at or task.created_at >= since  # tasks created in this pass have no time yet


def _on_its_way(task: Task) -> bool:
    """Whether a task may be running soon: it has a node, and no failures."""
    return live(task) and bool(task.node_id) and task.status.state < TaskState.RUNNING and not task.failures


def ended_by_itself(task: Task) -> bool:
    return task.status.state in (TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED)


def _failed(fresh: list[Task], monitor: int) -> Task | None:
    """The task that makes a slot count as failed: it failed within ``monitor`` of its start, or is the second one to fail."""
    ends = sorted(
        (
            t
            for t in fresh
            if t.status.state in (TaskState.FAILED, TaskState.REJECTED) and not is_ended_by_node(t)
        ),
        key=lambda t: (ended_at(t), t.id),
    )
    for n, task in enumerate(ends):
        if n or not task.status.started_at or ended_at(task) - task.status.started_at < monitor:
            return task
    return None


class Settled:
    """The progress of an update in settled slots (``SlotIndex.present``). Kept between passes and updated for changed slots only.

    ``awaited`` holds tasks that an earlier update of the same revision created, for example one that was paused, and that do not run yet. Their slots
    count as busy until the progress deadline, but not as failures of this update.
    """

    __slots__ = ("awaited", "pending", "rules", "running", "starts")

    def __init__(self, rules: object) -> None:
        self.rules = rules  # under which this is valid
        self.running: dict[int | str, int] = {}  # slot -> when its task started to run, nanoseconds
        # the recent ones among them, which may still delay the next slot
        self.starts: dict[int | str, int] = {}
        self.pending: dict[int | str, Task] = {}
        self.awaited: dict[int | str, Task] = {}

    def take(self, slot: int | str, task: Task | None, since: int) -> None:
        """Update a slot with its settled task; ``None`` if it has none."""
        if self.running.pop(slot, None) is not None:
            self.starts.pop(slot, None)
        else:
            self.pending.pop(slot, None)
            self.awaited.pop(slot, None)
        if task is None:
            return
        if not _made_since(task, since):
            if _on_its_way(task):
                self.awaited[slot] = task
            return
        at = (
            task.status.started_at or task.status.finished_at if task.status.state >= TaskState.RUNNING else 0
        )
        if at:
            self.running[slot] = self.starts[slot] = at
        else:
            self.pending[slot] = task

    def rested(self, before: int) -> None:
        """Forget the starts up to ``before``, which no longer delay anything."""
        for slot in [slot for slot, at in self.starts.items() if at <= before]:
            del self.starts[slot]


class Touched:
    """A summary of all slots that got a new task, as far as the next step depends on them."""

    __slots__ = (
        "_reached",
        "_settled",
        "count",
        "failed",
        "patience",
        "unreached",
        "unsteady",
    )

    def __init__(
        self,
        slots: list[SlotProgress],
        settled: Settled,
        unplaced: UnplacedSlots,
        rules: Rules,
        p: Transaction,
        service: Service,
    ) -> None:
        now = p.now
        failed = dict(unplaced.failed)
        stalls: list[int] = []
        at = [task.status.timestamp for task in failed.values()] + [0] * len(unplaced.waiting)
        pending = {*unplaced.failed, *unplaced.waiting, *unplaced.ignored}
        awaited = [*settled.awaited.values()]
        self.unsteady = False
        for s in slots:
            if s.number in pending:
                if s.failed is not None:
                    failed[s.number] = s.failed
                continue
            if not s.fresh:
                if s.awaited is not None:
                    awaited.append(s.awaited)
                continue
            reached = s.reached_at
            if 0 < s.stalled_at <= now:
                s.stalled_at = max(s.stalled_at, find_stop_time(p, s.fresh[0]) + rules.deadline)
            if s.stalled_at:
                s.stalled_at = _adjust_deadline(p, service, newest(s.fresh), s.stalled_at)
                stalls.append(s.stalled_at)
                reached = s.stalled_at if s.stalled_at <= now else 0
            at.append(reached)
            task = s.failed or (s.fresh[0] if 0 < s.stalled_at <= now else None)  # as s.failure(now)
            if task is not None:
                failed[s.number] = task
            elif s.unsteady:  # a slot that counts as failed does not delay completion
                self.unsteady = True
        self.failed = [task for _, task in sorted(failed.items())]
        stalled: list[Task] = []
        for slot, task in settled.pending.items():
            if slot in pending:
                continue
            if task.status.state >= TaskState.RUNNING:  # its start time was not reported
                at.append(0)
                continue
            stall = (task.created_at or now) + rules.deadline if rules.deadline else 0
            if 0 < stall <= now:
                stall = max(stall, find_stop_time(p, task) + rules.deadline)
            stall = _adjust_deadline(p, service, task, stall)
            if stall:
                stalls.append(stall)
            if 0 < stall <= now:
                stalled.append(task)
            at.append(stall if 0 < stall <= now else 0)
            self.unsteady = self.unsteady or task.failures > 0
        self.failed += sorted(stalled, key=lambda t: (t.created_at, t.id))
        ends = [t.created_at + rules.deadline for t in awaited] if rules.deadline else []
        stalls += ends
        at += [0] * (sum(end > now for end in ends) if rules.deadline else len(awaited))
        self.count = len(at) + len(settled.running)
        self._settled = settled
        # when each other slot started to run, or exceeded the deadline; nanoseconds
        self._reached = [r for r in at if r]
        self.unreached = len(at) - len(self._reached)
        self.patience = min((s for s in stalls if s > now), default=0)

    def resting(self, delay: int, now: int) -> list[int]:
        """For each task that started less than ``delay`` ago, when the delay ends."""
        self._settled.rested(now - delay)
        return [r + delay for r in (*self._reached, *self._settled.starts.values()) if r + delay > now]

    def latest(self) -> int:
        """When the last new task started to run, nanoseconds; 0 if none did."""
        return max(max(self._reached, default=0), max(self._settled.running.values(), default=0))
