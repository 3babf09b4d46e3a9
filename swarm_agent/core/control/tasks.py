"""Helpers shared by all controllers: create tasks, change their states, and classify tasks and nodes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

import msgspec

from swarm_agent.core.control.left_data import judge
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects import data_mounts
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.labels import handover
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.records import Node, Revision, Service, Task, TaskStatus
from swarm_agent.core.objects.volumes import resolve_directories, resolve_mounts, resolve_path_mounts
from swarm_agent.core.store import Change, View


def goal(service: Service) -> TaskState:
    """The desired state of the service's tasks: COMPLETE for jobs, else RUNNING."""
    return TaskState.COMPLETE if defaults.is_job(service.spec) else TaskState.RUNNING


def make(
    p: Transaction,
    service: Service,
    slot_key: int | str,
    *,
    cause: str,
    ready: bool = False,
    start_after: int = 0,
    attempt: int = 0,
    failures: int = 0,
    recovered_at: int = 0,
    replaces: str = "",
    revision_id: str = "",
) -> Task:
    """Create a task without a node, by default with the service's current revision. ``ready``: the node prepares it but does not start it
    yet."""
    chosen = options(service.spec.labels)
    is_abandoned = service.job is not None and service.job.is_abandoned
    waits = ready or bool(chosen.depends_on) or chosen.backup_first or is_abandoned
    waits = waits or judge.is_unproven(service, revision_id or service.revision_id)
    task = Task(
        id=p.new_id(),
        service_id=service.id,
        service_name=service.spec.name or "",
        service_labels=service.spec.labels,
        revision_id=revision_id or service.revision_id,
        slot=slot_key if isinstance(slot_key, int) else 0,
        preset=slot_key if isinstance(slot_key, str) else "",
        desired_state=TaskState.READY if waits else goal(service),
        status=TaskStatus(state=TaskState.NEW, message="created", timestamp=p.now),
        start_after=start_after,
        attempt=attempt,
        failures=failures,
        recovered_at=recovered_at if failures else 0,
        replaces=replaces,
        iteration=service.job.iteration if service.job is not None else 0,
        cause=cause,
    )
    for amend in p.extensions.task_additions:
        task = amend(p, service, task)
    if service.spec.labels.get(handover.MIGRATION) == handover.COMPLETED:
        status = TaskStatus(state=TaskState.COMPLETE, message="completed in Docker Swarm", timestamp=p.now)
        task = msgspec.structs.replace(task, status=status)
    p.put(task)
    return task


def aim(p: Transaction, task: Task, desired: TaskState) -> Task:
    """Change a task's desired state. Once it is SHUTDOWN or later, only ``reinstatement`` lowers it. A task that never had a node has then ended at once, as no
    node will report on it."""
    if task.desired_state == desired or (
        task.desired_state >= TaskState.SHUTDOWN and desired < task.desired_state
    ):
        return task
    changed = msgspec.structs.replace(task, desired_state=desired)
    if desired >= TaskState.SHUTDOWN and not task.node_id and not task.status.state.terminal:
        return observe(
            p, changed, TaskState.SHUTDOWN, "shut down before it was assigned to a node", task.status.err
        )
    p.put(changed)
    return changed


def observe(
    p: Transaction, task: Task, state: TaskState, message: str, err: str = "", *, cause: str = ""
) -> Task:
    """Set the observed state of a task on which no node will report."""
    status = msgspec.structs.replace(
        task.status,
        state=state,
        message=message,
        message_code=cause,
        err=err,
        err_code="",
        timestamp=p.now,
        finished_at=p.now if state.terminal else 0,
    )
    changed = msgspec.structs.replace(task, status=status)
    p.put(changed)
    return changed


def moved_from(view: View, task: Task) -> Task | None:
    """The running task that ``task`` is to replace on another node; ``None`` if it replaces none."""
    replaced = view.tasks.get(task.replaces) if task.replaces else None
    return replaced if replaced is not None and live(replaced) and replaced.node_id else None


def live(task: Task) -> bool:
    """Whether the desired state is still to run, or to run to completion."""
    return task.desired_state <= TaskState.COMPLETE


def at_work(task: Task) -> bool:
    """Whether the task is live and has not ended."""
    return live(task) and not task.status.state.terminal


def is_ended_by_node(task: Task) -> bool:
    """Whether a task ended because its node changed or failed, which is no failure of its revision."""
    return task.status.cause in (Cause.CONSTRAINT, Cause.NODE_FAULT)


def moved_on(change: Change) -> bool:
    """Whether a task was created, deleted, or changed its observed state, or got its process while it starts."""
    old, new = change.old, change.new
    if old is None or new is None or old.status.state != new.status.state:
        return True
    return new.status.state == TaskState.STARTING and _has_pid(old) != _has_pid(new)


def _has_pid(task: Task) -> bool:
    return task.status.container is not None and task.status.container.pid != 0


def is_starting_with_process(task: Task) -> bool:
    """Return whether a task's container has started, but is not ready yet.

    A node reports STARTING before it calls the engine, and the pid afterwards.
    """
    return task.status.state == TaskState.STARTING and _has_pid(task)


def shifted(change: Change) -> bool:
    """As :func:`moved_on`, or the desired state has changed, which is all that changes for tasks on a lost node."""
    return moved_on(change) or change.old.desired_state != change.new.desired_state


def runs_on(change: Change) -> bool:
    """Whether a task runs as before: what has changed, such as the addresses that it reports, affects no decision."""
    old, new = change.old, change.new
    return (
        old is not None
        and new is not None
        and old.status.state is new.status.state is TaskState.RUNNING
        and old.desired_state is new.desired_state
        and old.node_id == new.node_id
        and old.revision_id == new.revision_id
        and old.replaces == new.replaces
        and old.status.container == new.status.container
        and old.status.ran_for == new.status.ran_for
    )


def same_for_tasks(old: Node, new: Node) -> bool:
    """Whether a node is unchanged in everything that matters to the scheduler and to decisions about its tasks."""
    return (
        old.status.state == new.status.state
        and old.status.fenced == new.status.fenced
        and old.spec == new.spec
        and old.role == new.role
        and old.number == new.number
        and old.description == new.description
        and old.status.addr == new.status.addr
        and old.feature_level == new.feature_level
        and (old.departure and old.departure.mode) == (new.departure and new.departure.mode)
        and (old.departure and old.departure.is_final) == (new.departure and new.departure.is_final)
    )


def lost_node(node: Node | None) -> str:
    """Why the tasks of a node are lost: "node down" or "node removed"; "" if they are not."""
    if node is None:
        return "node removed"
    return "node down" if node.status.state == NodeState.DOWN else ""


def draining(node: Node | None) -> bool:
    return node is not None and node.spec.availability == "drain"


def invalid_node(node: Node | None) -> str:
    """Why a node may not keep its tasks: "node down", "drain" or "node removed"; "" if it may."""
    return lost_node(node) or ("drain" if draining(node) else "")


def runs_under_lease(view: View, task: Task) -> bool:
    """Whether the task's node kills it when its lease expires, so that it has ended once the node is fenced."""
    revision = view.revisions.get(task.revision_id)
    return 0 < task.lease == task.status.lease or (revision is not None and revision.singleton)


def is_fenced(view: View, task: Task) -> bool:
    """Return whether the task's lease has ended it, whatever its node has last reported."""
    node = view.nodes.get(task.node_id)
    return node is not None and node.status.fenced and runs_under_lease(view, task)


def stopped(view: View, task: Task) -> bool:
    """Whether the task no longer runs, as far as the leader can know. For a leased task this must be certain: its node is fenced."""
    if task.status.state.terminal or not task.node_id:
        return True
    node = view.nodes.get(task.node_id)
    if node is None or node.status.state != NodeState.DOWN:
        return node is None
    return node.status.fenced or not runs_under_lease(view, task)


def group_by_slot(tasks: Iterable[Task]) -> dict[int | str, list[Task]]:
    slots: defaultdict[int | str, list[Task]] = defaultdict(list)
    for task in tasks:
        slots[task.slot_key].append(task)
    return slots


def get_mounts(view: View, task: Task) -> Mapping[str, Mount]:
    """Return a task's volumes, including the kept ones, and its host paths with data, by their names."""
    revision, service = view.revisions.get(task.revision_id), view.services.get(task.service_id)
    if revision is None:
        return {}
    if not (
        revision.data or (service and service.kept_paths) or defaults.container(revision.template).mounts
    ):
        return {}
    key = (get_mounts, task.id, task.revision_id, task.slot)
    return view.derive(key, lambda: _resolve_mounts(service, revision, task))


def _resolve_mounts(service: Service | None, revision: Revision, task: Task) -> dict[str, Mount]:
    # The present labels decide, because adding a host path to the backups replaces no task.
    labels = service.spec.labels if service else {}
    paths = resolve_path_mounts(labels, revision.template)
    paths |= resolve_directories(labels, revision.template, task)
    return resolve_mounts(data_mounts.complete_revision(service, revision), task) | paths


def predict_state(task: Task) -> TaskState | None:
    """Return the task's next state if its node follows the assignment without a failure; None if it stays."""
    state = task.status.state
    if state.terminal:
        return None
    if task.desired_state >= TaskState.SHUTDOWN:
        return TaskState.SHUTDOWN
    if not task.node_id:
        return None
    if state < TaskState.READY:
        return TaskState.READY
    return TaskState.RUNNING if state < TaskState.RUNNING <= task.desired_state else None
