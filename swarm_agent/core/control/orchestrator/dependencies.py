"""Dependencies: what a service waits for before its tasks are started (label ``swarm-agent.depends-on``).

``healthy`` and ``started`` apply to every task. ``completed`` applies to a revision until it has run, again
if an update returns to it later, and to every run of a job. While it holds a revision back, the service is
reconciled with the one that serves. A service with 0 replicas meets every condition, because a wait for it
could never end. Only a run that is still in progress must end first.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator

from msgspec.structs import replace

from swarm_agent.core.control.left_data import judge
from swarm_agent.core.control.names import meant, named_service
from swarm_agent.core.control.orchestrator.restart import ended_at, restart
from swarm_agent.core.control.revisions import same_but_placement
from swarm_agent.core.control.tasks import at_work, is_fenced, is_starting_with_process, live
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.declarations import Dependency
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.change_records import ChangeKind
from swarm_agent.core.objects.stored.records import Revision, Service, Task
from swarm_agent.core.store import View

SETTLE = 10 * defaults.SECOND  # how long ``docker stack deploy`` may take to update a job after its dependent


def waits(p: Transaction, service: Service, task: Task) -> str:
    """As :func:`unmet` for the task's revision, but computed once per pass."""
    found = p.unmet.get(task.revision_id)
    if found is None:
        found = p.unmet[task.revision_id] = unmet(p.view, service, task.revision_id)
    return found


def unmet(view: View, service: Service, revision_id: str = "") -> str:
    """The first condition that a revision, by default the current one, waits for, as a message; "" if none."""
    for wanted in options(service.spec.labels).depends_on:
        why = _unmet(view, service, wanted, revision_id)
        if why and (wanted.condition != "completed" or _is_gated(view, service, revision_id)):
            return why
    return ""


def follow_unmet(view: View, service: Service) -> list[Service]:
    """Return the services that a service waits for, and those that these wait for."""
    found = [service]
    for one in found:
        unmet = (wanted for wanted in options(one.spec.labels).depends_on if _unmet(view, one, wanted))
        others = filter(None, (named_service(view, one, wanted.service) for wanted in unmet))
        found += [other for other in others if all(other.id != known.id for known in found)]
    return found[1:]


def awaits_missing(view: View, service: Service) -> bool:
    """Return whether the first condition that the current revision waits for names no service."""
    depends_on = options(service.spec.labels).depends_on
    missing = (one for one in depends_on if named_service(view, service, one.service) is None)
    return unmet(view, service) in (_unmet(view, service, one) for one in missing)


def _unmet(view: View, service: Service, wanted: Dependency, revision_id: str = "") -> str:
    other = named_service(view, service, wanted.service)
    if other is None:
        return f"waits for service {wanted.service}, which does not exist"
    tasks = list(view.tasks.by("service", other.id))
    if defaults.has_no_replicas(other.spec):
        is_running = wanted.condition == "completed" and any(map(at_work, tasks))
        return f"waits for service {other.spec.name} to complete" if is_running else ""
    if other.stopped_at and (wanted.condition != "completed" or not completed(view, other)):
        return f"waits for service {other.spec.name}, which is stopped"
    if wanted.condition == "completed":
        met = completed(view, other) and not _was_rolled_back(other, service)
        return "" if met else f"waits for service {other.spec.name} to complete"
    if wanted.condition == "healthy":
        met = any(t.status.state == TaskState.RUNNING and live(t) and not is_fenced(view, t) for t in tasks)
        return "" if met else f"waits for service {other.spec.name} to be healthy"
    begun = (TaskState.RUNNING, TaskState.COMPLETE)
    current = (t for t in tasks if t.revision_id == other.revision_id)
    met = any(t.status.state in begun or is_starting_with_process(t) for t in current)
    met = met or (any(t.ready for t in tasks) and is_established(view, service, revision_id))
    return "" if met else f"waits for service {other.spec.name} to be started"


def is_updating(service: Service) -> bool:
    return service.update_status is not None and service.update_status.is_going


def is_established(view: View, service: Service, revision_id: str) -> bool:
    """Return whether a new task only repeats what has run before, as after a crash.

    Such a task must not wait for the update of a dependency, which protected work can delay for hours.
    """
    return not (is_updating(service) or _is_gated(view, service, revision_id))


def completed(view: View, service: Service) -> bool:
    """Whether the current run of a job, or every task of a service, has completed with the current spec."""
    tasks = list_current(view, service)
    done = {t.slot_key for t in tasks if t.status.state == TaskState.COMPLETE}
    if service.spec.mode.global_job is not None:
        return bool(done) and done >= {t.slot_key for t in tasks}
    if service.spec.mode.replicated_job is not None:
        return len(done) >= defaults.job(service.spec).total
    return bool(tasks) and len(done) >= defaults.replicas(service.spec)


def list_current(view: View, service: Service) -> list[Task]:
    """Return the tasks of the current run and spec, without those of an earlier deployment of that spec."""
    iteration = service.job.iteration if service.job is not None else 0
    revisions = {revision.id for revision in _list_equivalent(view, service, service.revision_id)}
    tasks = [t for t in view.tasks.by("service", service.id) if t.iteration == iteration]
    others = sorted((t for t in tasks if t.revision_id not in revisions), key=lambda t: t.created_at)
    last_others = {t.slot_key: t for t in others}
    return [t for t in tasks if t.revision_id in revisions and not _precedes(t, last_others.get(t.slot_key))]


def _precedes(task: Task, other: Task | None) -> bool:
    """Return whether a task has ended before another one, so that a return to its revision runs it again."""
    if other is None or not task.status.state.terminal:
        return False
    return task.created_at < other.created_at and ended_at(task) <= ended_at(other)


def _list_equivalent(view: View, service: Service, revision_id: str) -> list[Revision]:
    """Return a revision and those that differ from it only in placement."""
    own = view.revisions.get(revision_id)
    return [r for r in view.revisions.by("service", service.id) if own and same_but_placement(own, r)]


# --- revisions that have never run ---------------------------------------------------------------------------
def _list_awaited(service: Service) -> list[Dependency]:
    return [wanted for wanted in options(service.spec.labels).depends_on if wanted.condition == "completed"]


def _resolve_awaited(view: View, service: Service) -> Iterator[Service]:
    return filter(None, (named_service(view, service, one.service) for one in _list_awaited(service)))


def is_awaited(view: View, service: Service) -> bool:
    """Return whether another service waits for this one to complete, in the deployed files or in the swarm.

    The latter covers what no deployment has stored, such as the services of Docker's clients.
    """
    if service.awaited:
        return True
    waiting = view.services.by("awaits", (service.spec.name or "").lower())
    return any(one.id == service.id for other in waiting for one in _resolve_awaited(view, other))


def runs_once(view: View, service: Service) -> bool:
    """Return whether a release of the service has worked only once it has completed."""
    return is_declared_once(service.spec) or (not defaults.is_job(service.spec) and is_awaited(view, service))


def is_declared_once(spec: ServiceSpec) -> bool:
    """Return whether the spec alone makes a service run once: a job without a schedule, or a time limit."""
    wanted = options(spec.labels)
    return wanted.schedule is None and (defaults.is_job(spec) or wanted.job_timeout > 0)


def _has_run(task: Task) -> bool:
    return bool(task.status.started_at) or task.status.state in (TaskState.RUNNING, TaskState.COMPLETE)


def _is_gated(view: View, service: Service, revision_id: str = "") -> bool:
    """Return whether the condition ``completed`` applies to a revision."""
    if defaults.is_job(service.spec):
        return True
    revisions = _list_equivalent(view, service, revision_id or service.revision_id)
    ids = {revision.id for revision in revisions}
    since = service.returned_at if service.returned_to in ids else 0
    if not since and any(revision.has_run for revision in revisions):
        return False
    tasks = view.tasks.by("service", service.id)
    return not any(t.revision_id in ids and t.created_at >= since and _has_run(t) for t in tasks)


def record_return(view: View, before: Service, after: Service, revision: Revision, now: int) -> Service:
    """Return the updated service, marked if its revision has run earlier but no longer serves.

    That release needs the job's present run as much as a new one does. A rollback does not call this.
    """
    if after.job is not None or not _list_awaited(after) or before.revision_id == revision.id:
        return after
    ids = {one.id for one in view.revisions.by("service", after.id) if same_but_placement(revision, one)}
    tasks = view.tasks.by("service", after.id)
    if before.revision_id in ids or any(t.revision_id in ids and live(t) and _has_run(t) for t in tasks):
        return after
    return replace(after, returned_to=revision.id, returned_at=now) if ids else after


def waive_jobs(service: Service, revision: Revision) -> tuple[Service, Revision]:
    """Return both as they are once the revision has run, so that it waits for no job to complete."""
    return replace(service, returned_to="", returned_at=0), replace(revision, has_run=True)


def is_held(view: View, service: Service, revision_id: str) -> bool:
    """Return whether a kept revision has to wait for jobs, because it has not run."""
    kept = view.revisions.get(revision_id) is not None
    return kept and bool(_list_awaited(service)) and _is_gated(view, service, revision_id)


def list_impossible(view: View, service: Service, revision_id: str) -> Iterator[str]:
    """Yield the conditions of a revision that stay unmet until a service is created or a job runs again."""
    for wanted in options(service.spec.labels).depends_on:
        other = named_service(view, service, wanted.service)
        applies = wanted.condition != "completed" or _is_gated(view, service, revision_id)
        hopeless = other is None or (wanted.condition == "completed" and has_failed_for_good(view, other))
        if applies and hopeless and (why := _unmet(view, service, wanted)):
            yield why


def record_run(p: Transaction, task: Task) -> None:
    """Store with its revision that a task has run. Call this before the task is deleted."""
    service, revision = p.view.services.get(task.service_id), p.view.revisions.get(task.revision_id)
    if service is None or revision is None or not _has_run(task):
        return
    if 0 < service.returned_at <= task.created_at and not _is_gated(p.view, service, service.returned_to):
        p.put(replace(service, returned_to="", returned_at=0))
    if not revision.has_run and _list_awaited(service):
        p.put(replace(revision, has_run=True))


def apply_fallback(p: Transaction, service: Service) -> Service:
    """Return the service with the revision that serves while the current one is held back, or else unchanged.

    A revision is held back if it would leave data behind. One that has never run is also held back while it
    waits for a job, or is paused for lack of a node.
    The result is for decisions about tasks and must not be stored.
    """
    may_wait = (_list_awaited(service) or is_unplaceable(service)) and not defaults.is_job(service.spec)
    if not (may_wait or judge.is_unproven(service, service.revision_id)):
        return service
    if service.revision_id not in p.fallbacks:
        if service.replica_data is not None and judge.describe_hold(p.view, service):
            p.fallbacks[service.revision_id] = service.replica_data.revision_id
        else:
            p.fallbacks[service.revision_id] = _find_fallback(p, service) if may_wait else ""
    revision = p.view.revisions.get(p.fallbacks[service.revision_id])
    if revision is None:
        return service
    spec = replace(service.spec, task_template=revision.template)
    return replace(service, spec=spec, revision_id=revision.id, update_status=None)


def is_unplaceable(service: Service) -> bool:
    """Return whether an update is paused because its task found no node."""
    status = service.update_status
    return status is not None and status.state == "paused" and status.cause.code == Cause.NO_NODE


def has_older_task(view: View, service: Service) -> bool:
    """Return whether a task of an earlier revision still has a node."""
    tasks = view.tasks.by("service", service.id)
    return any(live(task) and task.node_id and task.revision_id != service.revision_id for task in tasks)


def _find_fallback(p: Transaction, service: Service) -> str:
    view = p.view
    status = service.update_status
    if status is not None and status.awaits_volume and not has_older_task(view, service):
        return ""  # nothing serves, and the earlier revision lacks the volume too
    if _is_started_by_revision(view, service):
        return ""
    waiting = is_unplaceable(service) or any(
        _unmet(view, service, wanted) for wanted in _list_awaited(service)
    )
    if not (waiting or p.now < get_settle_time(view, service, p.now)) or not _is_gated(view, service):
        return ""
    tasks = list(view.tasks.by("service", service.id))
    ran = {task.revision_id for task in tasks if _has_run(task)}
    serving = Counter(task.revision_id for task in tasks if live(task))
    best = max(
        (r for r in view.revisions.by("service", service.id) if r.has_run or r.id in ran),
        key=lambda r: (serving[r.id], r.id == service.previous_revision_id, r.created_at, r.id),
        default=None,
    )
    return "" if best is None else best.id


def _is_started_by_revision(view: View, service: Service) -> bool:
    """A service that was stopped for a migration must not run its earlier revision during that."""
    revision = view.revisions.get(service.revision_id)
    if revision is None or not 0 < service.started_at <= revision.created_at:
        return False
    tasks = view.tasks.by("service", service.id)
    return not any(live(task) and task.revision_id != service.revision_id for task in tasks)


def get_settle_time(view: View, service: Service, now: int) -> int:
    """Return until when an update distrusts the result of its jobs' earlier runs; 0 if it need not.

    ``docker stack deploy`` updates one service at a time, in any order, so a job's update may still follow.
    """
    name = service.spec.labels.get(STACK_LABEL)
    began = now if service.update_status is None else service.update_status.started_at
    if not name or now >= began + SETTLE:
        return 0
    stack = view.stacks.get(name)
    # The end of a running deployment writes the stack too, and so do its results.
    ended = stack is not None and any(one.judged_at >= began for one in stack.deployments[-1:])
    if stack is not None and stack.version >= service.spec_version and not ended:
        return 0  # swarmctl deployed all services at once
    for other in _resolve_awaited(view, service):
        tasks = list_current(view, other)
        if tasks and all(task.status.state.terminal and ended_at(task) <= began for task in tasks):
            return began + SETTLE
    return 0


def describe_failure(view: View, service: Service) -> str:
    """Name a job that the current revision waits for and that has failed for good; "" if there is none."""
    for other in _resolve_awaited(view, service):
        failure = ""
        if _was_rolled_back(other, service):
            failure = "was rolled back"
        elif not completed(view, other) and (task := _find_final_failure(view, other)):
            failure = f"failed in task {task.id}: {task.status.err or task.status.message}"
        if failure and _is_gated(view, service) and not defaults.has_no_replicas(other.spec):
            return f"service {other.spec.name}, which has to complete first, {failure}"
    return ""


def awaits_retry(view: View, service: Service) -> bool:
    """Return whether a service that must complete first was just retried, and may not have its new task yet."""
    changes = (other.change for other in _resolve_awaited(view, service))
    return any(one is not None and one.is_pending and one.kind == ChangeKind.RETRY for one in changes)


def is_paused_at_gate(view: View, service: Service) -> bool:
    """Return whether an update was paused before its revision could pass the condition ``completed``."""
    paused = service.update_status is not None and service.update_status.state == "paused"
    if not paused or is_unplaceable(service) or not _list_awaited(service) or not _is_gated(view, service):
        return False
    ended = (
        t for t in list_current(view, service) if t.status.state in (TaskState.FAILED, TaskState.REJECTED)
    )
    return not any(ended)


def _was_rolled_back(other: Service, dependent: Service) -> bool:
    """Return whether ``other`` was rolled back during the dependent's update, which its old result must not release."""
    theirs, ours = other.update_status, dependent.update_status
    if theirs is None or ours is None:
        return False
    return theirs.state.startswith("rollback") and theirs.started_at >= ours.started_at


def has_failed_for_good(view: View, service: Service) -> bool:
    """Return whether a job, or a service that should complete, has failed and is not restarted any more."""
    return _find_final_failure(view, service) is not None


def _find_final_failure(view: View, service: Service) -> Task | None:
    slots: defaultdict[int | str, list[Task]] = defaultdict(list)
    for task in list_current(view, service):
        slots[task.slot_key].append(task)
    for tasks in slots.values():
        if any(map(at_work, tasks)):
            continue
        # An earlier task may have completed.
        last = max(tasks, key=lambda task: (task.created_at, task.attempt))
        failed = last.status.state in (TaskState.FAILED, TaskState.REJECTED)
        if failed and restart(service, last, tasks, 0) is None:
            return last
    return None


# --- cycles ----------------------------------------------------------------------------------------------------
def cycle(view: View, service: Service) -> list[str]:
    """The dependency cycle that ``service`` would close, as service names beginning and ending with its own; empty if there is none."""
    seen: set[str] = set()
    # a depth-first search without recursion, because a chain can be longer than Python's stack
    path = [(service, iter(options(service.spec.labels).depends_on))]
    while path:
        at, remaining = path[-1]
        if (wanted := next(remaining, None)) is None:
            path.pop()
        elif _same(service, at, wanted.service):
            return [*(one.spec.name or "" for one, _ in path), service.spec.name or ""]
        elif (other := named_service(view, at, wanted.service)) is not None and other.id not in seen:
            seen.add(other.id)
            path.append((other, iter(options(other.spec.labels).depends_on)))
    return []


def _same(service: Service, at: Service, name: str) -> bool:
    return (service.spec.name or "") in meant(at, name)
