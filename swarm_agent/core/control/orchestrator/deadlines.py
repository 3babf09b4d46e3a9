"""Decides by when a task must run. Pure.

Its time begins with the latest of these: the user's change, the task's creation, the end of its restart
delay, and the stop of the task that it replaces. The first rule that applies gives the deadline:

1. The service states a progress deadline: that one. With 0, there is none.
2. It is in an update, its slot is down, and it looks broken rather than slow: at once, when the stack's other
   tasks have run for ``PEERS_FOR`` and one interval of the health check. It looks broken if
   - its ready path has responded with 500 for ``ERRORS_FOR``, or for its ``start_period``; or
   - it has a route, is unhealthy after its ``start_period``, is no upgrade, and has no stated start timeout.
3. It has a new image and data, and is starting (``upgrades``): ``UPGRADE_DEADLINE``, which is 30 minutes.
4. It waits for its route's port: ``LISTEN_DEADLINE`` after it began to, because a pull may take much longer.
5. Otherwise ``PROGRESS_DEADLINE``, which is 10 minutes.

The times of rules 4 and 5 begin again when another service of the stack has upgraded its data.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.control.orchestrator import upgrades
from swarm_agent.core.control.orchestrator.restart import ended_at
from swarm_agent.core.control.tasks import at_work, live
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import PROGRESS_DEADLINE, START_TIMEOUT, options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View, slot_index_key

LISTEN_DEADLINE = 2 * defaults.MINUTE
ERRORS_FOR = 30 * defaults.SECOND
PEERS_FOR = 30 * defaults.SECOND  # its database may have been restarted too


class StartDeadline(NamedTuple):
    """``at``: 0 for none; one that is still to come may move. ``allowed``: the period, for messages."""

    at: int
    allowed: int

    def is_missed(self, now: int) -> bool:
        return 0 < self.at <= now


def find_deadline(view: View, service: Service, task: Task, changed_at: int, now: int) -> StartDeadline:
    """Apply the rules above. What is costly to find is only looked up once it can matter."""
    is_stated = upgrades.DEADLINE_LABEL in service.spec.labels
    is_upgrading = upgrades.is_upgrading(task) and not is_stated
    allowed = upgrades.UPGRADE_DEADLINE if is_upgrading else options(service.spec.labels).progress_deadline
    began = max(changed_at, task.created_at or now, task.start_after)
    if 0 < allowed <= now - began:
        began = max(began, _find_stop_time(view, task))
    if is_stated:
        return StartDeadline(began + allowed if allowed else 0, allowed)

    at, waits_since = began + allowed, max(changed_at, task.updated_at)
    if not is_upgrading:
        if task.awaits_port and waits_since + LISTEN_DEADLINE < at:
            at, allowed = waits_since + LISTEN_DEADLINE, LISTEN_DEADLINE
        if at <= now and (upgraded_at := upgrades.find_stack_upgrade(view, service, now)) >= task.created_at:
            at = max(at, upgraded_at + (LISTEN_DEADLINE if task.awaits_port else PROGRESS_DEADLINE))
    if broken_at := _find_broken_time(view, service, task, waits_since, now):
        at = min(at, broken_at)
    return StartDeadline(at, allowed)


def get_wait_deadline(service: Service, changed_at: int) -> StartDeadline:
    """Return by when a change must get its tasks, as when it waits for a job."""
    allowed = options(service.spec.labels).progress_deadline
    return StartDeadline(changed_at + allowed if allowed else 0, allowed)


def _list_slot(view: View, task: Task) -> list[Task]:
    return list(view.tasks.by("slot", slot_index_key(task.service_id, task.slot_key)))


def _find_stop_time(view: View, new: Task) -> int:
    """Return when the old tasks of a slot have stopped, or must have; 0 if none was asked to."""
    times = [0]
    for old in _list_slot(view, new):
        revision = view.revisions.get(old.revision_id)
        if live(old) or not old.status.started_at or old.revision_id == new.revision_id or revision is None:
            continue
        grace = defaults.stop_grace(defaults.container(revision.template))
        times.append(ended_at(old) if old.status.state.terminal else old.updated_at + grace)
    return max(times)


def _find_broken_time(view: View, service: Service, task: Task, waits_since: int, now: int) -> int:
    """Return the deadline of rule 2; 0 if that does not apply."""
    labels, status = service.spec.labels, service.update_status
    if task.status.state != TaskState.STARTING or not status or status.state not in ("updating", "paused"):
        return 0
    check = defaults.container(service.spec.task_template).healthcheck
    start_period, interval = (check.start_period or 0, check.interval or 0) if check else (0, 0)
    may_be_slow = upgrades.is_upgrade(task) or START_TIMEOUT in labels
    if task.awaits_port and decoder.decode_ready_status(task.status.message) == 500:
        at = waits_since + max(ERRORS_FOR, start_period)
    elif task.status.cause == Cause.STILL_UNHEALTHY and start_period and options(labels).routes:
        at = 0 if may_be_slow else waits_since
    else:
        at = 0
    if not at or any(other.ready for other in _list_slot(view, task)):
        return 0
    return max(at, _find_peer_start(view, service, now) + PEERS_FOR + interval)


def _find_peer_start(view: View, service: Service, now: int) -> int:
    """Return when the stack's last other task started; now, if one is starting or a job is running."""
    stack = service.spec.labels.get(STACK_LABEL)
    peers = view.services.by("stack", stack) if stack else ()
    starts = [
        task.status.started_at if task.status.state == TaskState.RUNNING and peer.job is None else now
        for peer in peers
        if peer.id != service.id
        for task in view.tasks.by("service", peer.id)
        if at_work(task) and not any(reason.code == "depends-on" for reason in task.reasons)
    ]
    return max(starts, default=0)
