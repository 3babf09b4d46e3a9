"""Resumes a paused update after a retry, once the slots that had failed work.

Resuming stops the next old task, so each repetition of a broken release would otherwise cost another replica.
The first rule that applies decides:

1. A task of the new revision has failed since the retry: the update stays paused.
2. All failed slots have run for ``STEADY``, or for the update's monitor period if that is longer: it resumes.
3. They do not all run by the progress deadline: it stays paused.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.restart import ended_at, has_failed
from swarm_agent.core.control.orchestrator.retry import has_given_up
from swarm_agent.core.control.orchestrator.update_progress import Rules
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.control.tasks import group_by_slot, live
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.stored.records import Service, Task, UpdateStatus
from swarm_agent.core.store import View

STEADY = 10 * SECOND  # the first task of a crash loop runs like any other
DEFAULT_DEADLINE = 10 * MINUTE


def review_trial(p: Transaction, service: Service) -> Service:
    """Apply the rules above, and return the service as it is then."""
    status = service.update_status
    if status is None or not status.is_retried:
        return service
    rules, since = Rules(service, p.now), service.retried_at
    tasks = list(p.view.tasks.by("service", service.id))
    current = [task for task in tasks if up_to_date(p.view, task)]
    failed = [task for task in current if has_failed(task) and max(task.created_at, ended_at(task)) >= since]
    starts = [task.status.started_at if task else 0 for task in _list_trials(p.view, service, current, tasks)]
    if not failed and all(starts) and p.now >= max(starts, default=0) + max(STEADY, rules.config.monitor):
        state, word = ("rollback_started", "rollback") if rules.back else ("updating", "update")
        status = UpdateStatus(state=state, message=f"{word} in progress", started_at=p.now)
    elif not failed and (all(starts) or p.now < since + (rules.deadline or DEFAULT_DEADLINE)):
        p.wake(Key(KeyKind.SERVICE, service.id), p.now + SECOND)
        return service
    service = replace(service, update_status=replace(status, is_retried=False))
    p.put(service)
    return service


def _list_trials(view: View, service: Service, current: list[Task], every: list[Task]) -> list[Task | None]:
    """Return the running task, or None, of each slot that must work. ``current``: of the new revision.

    A slot does not count if its old task runs and no new one is being tried, or if it has neither failed nor
    found a node.
    """
    serving = {task.slot_key for task in every if _is_running(task)}
    slots = group_by_slot(every).items()
    wanted = {key for key, tasks in slots if any(map(live, tasks)) or has_given_up(view, service, tasks)}
    tried = {task.slot_key for task in current if live(task) and task.node_id}
    failed = {task.slot_key for task in current if has_failed(task)}
    running = {task.slot_key: task for task in current if _is_running(task)}
    return [running.get(slot) for slot in tried | (failed & wanted - serving)]


def _is_running(task: Task) -> bool:
    return live(task) and task.status.state == TaskState.RUNNING
