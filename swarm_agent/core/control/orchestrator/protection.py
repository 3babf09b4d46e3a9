"""Decides which tasks do work that must not stop halfway. Pure.

The controllers leave such a task to finish, and ``core.api.leader.interruptions`` refuses the commands that
cannot wait. For a task that has started, the first rule decides:

1. Its node is lost, a client has forced a change since it was created, or its service has the label
   ``interruptible=true``: it is not protected.
2. Its service runs once: it is protected until it ends or reaches the job's time limit. A job with a cron
   schedule needs ``interruptible=false`` for that, and a one-off command must have no terminal.
3. Its node reports that its init container runs: it is protected until that has exited.
4. It has a new image and data, and is not ready yet (``upgrades``): it is protected until its deadline. That
   excludes a task that has made its update fail, or that follows a crash which no other upgrade explains.

Protection never delays the reaction to a failure, such as a lost node, a failed check or a time limit.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from swarm_agent.core.control.names import named_service
from swarm_agent.core.control.orchestrator import deadlines, dependencies, upgrades
from swarm_agent.core.control.orchestrator.abandonment import has_started
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.control.tasks import at_work, lost_node
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.labels.options import INTERRUPTIBLE, options
from swarm_agent.core.objects.remedies import FORCE
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View
from swarm_agent.core.store.dependency_index import NEEDS

POLL = defaults.SECOND


class ProtectedWork(NamedTuple):
    """What a task does that must not stop halfway. ``text`` completes a sentence about the task."""

    task: Task
    text: str
    is_upgrade: bool = False


def find_work(view: View, service: Service, task: Task, now: int) -> ProtectedWork | None:
    """Return the work that stopping this task would interrupt."""
    chosen = options(service.spec.labels)
    if not has_started(task) or chosen.interruptible or task.created_at <= service.interrupted_at:
        return None
    if lost_node(view.nodes.get(task.node_id)):
        return None
    if runs_once(view, service):
        is_overdue = 0 < chosen.job_timeout <= now - task.created_at
        return None if is_overdue else ProtectedWork(task, "has not completed")
    if task.status.cause == Cause.INIT_CONTAINER:
        return ProtectedWork(task, "is running its init container")
    if _is_upgrading(view, service, task, now):
        return ProtectedWork(task, "may still be upgrading its data", is_upgrade=True)
    return None


def _is_upgrading(view: View, service: Service, task: Task, now: int) -> bool:
    status = service.update_status
    if not upgrades.is_upgrading(task) or (status is not None and status.cause.task_id == task.id):
        return False
    if task.failures and upgrades.find_stack_upgrade(view, service, now) < task.created_at:
        return False
    return not deadlines.find_deadline(view, service, task, 0, now).is_missed(now)


def list_work(view: View, service: Service, now: int) -> Iterator[ProtectedWork]:
    tasks = view.tasks.by("service", service.id)
    return filter(None, (find_work(view, service, task, now) for task in tasks))


def list_dependent_work(view: View, service: Service, now: int) -> Iterator[ProtectedWork]:
    """Yield the work of the services in the same stack, or in none, that declare a dependency on this one."""
    stack = service.spec.labels.get(STACK_LABEL)
    for other in view.services.by("awaits", NEEDS + (service.spec.name or "").lower()):
        needed = (named_service(view, other, one.service) for one in options(other.spec.labels).depends_on)
        if other.spec.labels.get(STACK_LABEL) == stack and any(
            one and one.id == service.id for one in needed
        ):
            yield from list_work(view, other, now)


def list_awaited(view: View, service: Service, now: int) -> Iterator[ProtectedWork]:
    """Yield the work that keeps a service from its present spec, or from stopping."""
    job, status = service.job, service.update_status
    slots = {task.slot_key for task in view.tasks.by("service", service.id) if at_work(task)}
    has_surplus = defaults.is_replicated(service.spec) and len(slots) > defaults.replicas(service.spec)
    for work in list_work(view, service, now):
        is_current = up_to_date(view, work.task) if job is None else work.task.iteration == job.iteration
        if not is_current or has_surplus or service.stopped_at:
            yield work
    if has_surplus and not defaults.replicas(service.spec):
        yield from list_dependent_work(view, service, now)
    elif status is not None and dependencies.is_updating(service):
        found = list_dependent_work(view, service, now)
        yield from (work for work in found if work.task.created_at < status.started_at)


def must_wait(tx: Transaction, service: Service, task: Task, key: Key) -> bool:
    """Return whether a task has to be left to finish. ``key`` is then reconciled again shortly."""
    if find_work(tx.view, service, task, tx.now) is None:
        return False
    tx.wake_by(key, tx.now + POLL)
    return True


def is_needed(tx: Transaction, service: Service, key: Key, before: int = 0) -> bool:
    """Return whether protected work depends on a service. ``key`` is then reconciled again shortly.

    ``before``: count only the tasks that were created before this time.
    """
    found = list_dependent_work(tx.view, service, tx.now)
    if not any(not before or work.task.created_at < before for work in found):
        return False
    tx.wake_by(key, tx.now + POLL)
    return True


def must_stay(tx: Transaction, service: Service, task: Task, key: Key) -> bool:
    """Return whether a task may not leave its node yet, because it does protected work or serves some."""
    return must_wait(tx, service, task, key) or (task.ready and is_needed(tx, service, key))


def describe_start_delay(tx: Transaction, service: Service, task: Task) -> str:
    """Return why work must not begin yet: an update is about to stop a task that it depends on. Else ""."""
    chosen = options(service.spec.labels)
    if not chosen.depends_on or chosen.interruptible:
        return ""
    if not runs_once(tx.view, service) and (
        chosen.pre_start is None or dependencies.is_established(tx.view, service, task.revision_id)
    ):
        return ""
    for other in filter(None, (named_service(tx.view, service, one.service) for one in chosen.depends_on)):
        tasks = tx.view.tasks.by("service", other.id)
        if dependencies.is_updating(other) and any(
            one.ready and not up_to_date(tx.view, one) for one in tasks
        ):
            tx.wake_by(Key(KeyKind.SLOT, service.id, task.slot_key), tx.now + POLL)
            return f"waits for the update of service {other.spec.name}"
    return ""


def has_earlier_run(view: View, service: Service) -> bool:
    """Return whether a job's new run waits for a task of an earlier one that is left to finish."""
    if service.job is None:
        return False
    tasks = view.tasks.by("service", service.id)
    return any(task.iteration != service.job.iteration and has_started(task) for task in tasks)


def describe_work(view: View, work: ProtectedWork) -> str:
    task, node = work.task, view.nodes.get(work.task.node_id)
    host = (node and node.description.hostname) or task.node_id
    return f"task {task.id[:12]} of {task.service_name} on {host} {work.text}"


def format_permission(view: View, work: ProtectedWork) -> str:
    """Return the docker command after which the work may be interrupted."""
    service = view.services.get(work.task.service_id)
    if service is not None and service.one_off is not None:
        return f"docker service rm {work.task.service_name}"
    return f"docker service update --detach --label-add {INTERRUPTIBLE}=true {work.task.service_name}"


def describe_wait(view: View, work: ProtectedWork) -> str:
    return (
        f"{describe_work(view, work)}, so the change waits for it. To interrupt it, run "
        f"{format_permission(view, work)}, or repeat a waiting command and {FORCE}"
    )


def runs_once(view: View, service: Service) -> bool:
    """Return whether the service is work that is protected until it completes."""
    chosen, template = options(service.spec.labels), service.spec.task_template
    if service.one_off is not None:
        return not defaults.container(template).tty
    if chosen.interruptible is False:
        return service.job is not None or defaults.restart(template).condition != "any"
    if chosen.schedule is not None:
        return chosen.schedule.manual and chosen.schedule.overlap == "forbid"
    return service.job is not None or dependencies.is_awaited(view, service)
