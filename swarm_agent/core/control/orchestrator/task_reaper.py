"""Deletes old tasks and revisions."""

from __future__ import annotations

from swarm_agent.core.control.orchestrator.dependencies import record_run
from swarm_agent.core.control.orchestrator.first_failure import find_first_failure
from swarm_agent.core.control.orchestrator.job_timeout import find_first_attempt
from swarm_agent.core.control.orchestrator.slot import newest
from swarm_agent.core.control.orchestrator.upgrades import find_last_writer
from swarm_agent.core.control.slot_volumes import find_donor
from swarm_agent.core.control.tasks import live
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task

KEPT_REVISIONS = 10  # per service, in addition to those in use


def reap_slot(p: Transaction, service: Service | None, tasks: list[Task]) -> None:
    """Delete the removed tasks of a slot that have ended, then its oldest history beyond the limit.

    Tasks that are to stop but have not ended, perhaps because their node is lost, are not history yet. The last task of a slot without a live one
    is kept, because it shows why there is none. The first failure of a series is deleted last but one, because
    its log shows why the series began. The last task that has run on data is kept, for ``upgrades``.
    """
    if len(tasks) == 1 and live(tasks[0]):
        return
    kept = [t for t in tasks if not forget_removed(p, t) and (live(t) or _has_ended(t))]
    limit = history_limit(p, service)
    if limit < 0 or len(kept) <= limit:
        return
    iteration = service.job.iteration if service is not None and service.job is not None else 0
    present = [t for t in tasks if t.iteration == iteration]
    last = newest(present) if present and not any(live(t) for t in present) else None
    donor = find_donor(p.view, service.spec.task_template, tasks) if service else None
    writer = find_last_writer(service, kept) if service else None
    needed = {task.id for task in (last, donor, writer) if task is not None}
    history = [t for t in kept if t.id not in needed and _is_history(service, t)]
    if service is not None and (first_attempt := find_first_attempt(service, tasks)):
        history = [t for t in history if t is not first_attempt]
    history.sort(key=lambda t: (t.status.timestamp, t.created_at))
    first = find_first_failure(tasks)
    history[:-1] = sorted(history[:-1], key=lambda t: t is first)
    for task in history[: len(kept) - limit]:
        record_run(p, task)
        p.delete(task)


def _has_ended(task: Task) -> bool:
    return task.status.state.terminal or not task.node_id


def _is_history(service: Service | None, task: Task) -> bool:
    """Whether a task has ended and is no longer needed: a job counts the completed tasks of its run, an update those that failed in it."""
    if not _has_ended(task):
        return False
    if service is None:
        return True
    if live(task):
        return service.job is not None and task.iteration != service.job.iteration
    status = service.update_status
    return not (
        status is not None
        and status.state in ("updating", "rollback_started")
        and task.revision_id == service.revision_id
        and task.created_at >= status.started_at
        and task.status.state in (TaskState.FAILED, TaskState.REJECTED)
        and task.failures < 2
    )


def forget_removed(p: Transaction, task: Task) -> bool:
    """Delete a task with desired state REMOVE once it can no longer be running; returns whether it was deleted."""
    if task.desired_state != TaskState.REMOVE or _outlasts_slot(p, task):
        return False
    never_ran = not task.node_id
    if never_ran or task.status.state.terminal or p.view.nodes.get(task.node_id) is None:
        record_run(p, task)
        p.delete(task)
        return True
    return False


def _outlasts_slot(p: Transaction, task: Task) -> bool:
    """Return whether a removed task stays for its log, because it had ended before a scaling to 0.

    It does not if it or its service has a volume or a writable path: its container would block
    ``docker volume rm``, and could pass for the last one that had the data.
    """
    service = p.view.services.get(task.service_id)
    if service is None or not defaults.is_replicated(service.spec) or defaults.replicas(service.spec):
        return False
    revision = p.view.revisions.get(task.revision_id)
    if revision is None or not task.node_id or not task.status.state.terminal:
        return False
    templates = (revision.template, service.spec.task_template)
    mounts = (one for template in templates for one in defaults.container(template).mounts or ())
    has_data = any(one.type == "volume" or not (one.read_only or one.type == "tmpfs") for one in mounts)
    return not has_data and task.status.timestamp < service.updated_at


def history_limit(p: Transaction, service: Service | None) -> int:
    """How many tasks a slot keeps, including the live one; negative: all."""
    policy = service.spec.task_template.restart_policy if service is not None else None
    if policy is not None and policy.max_attempts:
        return policy.max_attempts + 1
    cluster = p.view.cluster
    return defaults.history_limit(cluster.spec) if cluster is not None else defaults.TASK_HISTORY_LIMIT


def reap_revisions(p: Transaction, service_id: str) -> None:
    """Delete old revisions, except those in use, the current and previous one, and the last ten. If the service was removed, delete all that no
    task uses."""
    service = p.view.services.get(service_id)
    found = list(p.view.revisions.by("service", service_id))
    if service is not None and len(found) <= KEPT_REVISIONS:
        return
    used = {t.revision_id for t in p.view.tasks.by("service", service_id)}
    if service is not None:
        used |= {service.revision_id, service.previous_revision_id}
        used.update(
            one.revision_id
            for one in (service.replica_data, service.replica_data and service.replica_data.earlier)
            if one
        )
    revisions = sorted(found, key=lambda r: (r.version == 0, r.created_at))
    spare = [r for r in revisions if r.id not in used]
    surplus = len(spare) if service is None else max(0, len(spare) - KEPT_REVISIONS)
    for revision in spare[:surplus]:
        p.delete(revision)
